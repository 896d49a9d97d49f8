//! The controller's state: the metadata image and, on the active controller, the brokers' sessions.
//!
//! Pure. A decision returns a [`ControllerResult`]. Only records change the image.
//!
//! The state keeps the committed image and one image for each batch that is not committed yet. Losing the
//! leadership drops the latter. Images share their structure, so each costs only what its batch changed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::nodes::heartbeats::{BrokerIdAndEpoch, Heartbeats};
use super::partitions::log_reports::LogReports;
use super::topic_admin::colliding_names::CollidingNames;
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_concepts::{ConfigResource, ControllerRandom};
use kavka_config::{KafkaConfig, dynamic_config};
use kavka_io::clock::MonotonicMs;
use kavka_metadata::{BrokerRegistration, MetadataDelta, MetadataImage, MetadataProvenance, ReplayError};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::CommittedBatch;
use kavka_telemetry::error;

/// Kafka's limit on the records of one atomic batch.
pub(crate) const MAX_RECORDS_PER_BATCH: usize = 10_000;

#[derive(Debug, Clone)]
pub struct ControllerStateConfig {
    pub config: Arc<KafkaConfig>,
    pub cluster_id: String,
    /// The incarnation of the broker in this process, if there is one. This process holds the locks of that
    /// broker's directories, so an older incarnation of the broker must be dead.
    pub own_broker_incarnation: Option<uuid::Uuid>,
}

/// The inputs of a decision besides the state and the request.
pub struct Inputs<'a> {
    /// The time on the monotonic clock.
    pub now_ms: MonotonicMs,
    /// The offset that the first record of this decision will have.
    pub(crate) next_write_offset: i64,
    pub kraft_version: i16,
    /// Takes `(level, validate_only)`, and asks raft to raise `kraft.version` to that level.
    pub upgrade_kraft_version: &'a dyn Fn(i16, bool) -> Result<(), ApiError>,
    pub random: &'a mut dyn ControllerRandom,
}

/// The result of a decision. The response is sent when the records are committed.
#[derive(Debug, PartialEq)]
pub struct ControllerResult<T> {
    pub records: Vec<VersionedRecord>,
    /// If this is false, the records may be split into several batches.
    pub(crate) is_atomic: bool,
    pub response: T,
    pub(crate) effects: Vec<ControllerEffect>,
}

impl<T> ControllerResult<T> {
    pub fn atomic(records: Vec<VersionedRecord>, response: T) -> Self {
        Self {
            records,
            is_atomic: true,
            response,
            effects: Vec::new(),
        }
    }

    /// The records may be split into several batches.
    pub fn of(records: Vec<VersionedRecord>, response: T) -> Self {
        Self {
            is_atomic: false,
            ..Self::atomic(records, response)
        }
    }

    pub(crate) fn with_effects(mut self, effects: Vec<ControllerEffect>) -> Self {
        self.effects = effects;
        self
    }

    /// Separates what is written from what is answered.
    pub fn split(self) -> (ControllerResult<()>, T) {
        let written = ControllerResult {
            records: self.records,
            is_atomic: self.is_atomic,
            response: (),
            effects: self.effects,
        };
        (written, self.response)
    }

    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> ControllerResult<U> {
        ControllerResult {
            records: self.records,
            is_atomic: self.is_atomic,
            response: convert(self.response),
            effects: self.effects,
        }
    }

    pub(crate) fn without_records(mut self) -> Self {
        self.records.clear();
        self
    }
}

/// A change of the heartbeat state. It is applied once raft has accepted the decision's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ControllerEffect {
    Register {
        broker_id: i32,
        fenced: bool,
        is_new_incarnation: bool,
    },
    /// Notes what a heartbeat has reported, and whether its broker is now fenced.
    Touch {
        broker_id: i32,
        fenced: bool,
        metadata_offset: i64,
    },
    ControlledShutdown {
        broker_id: i32,
    },
    Fence {
        broker_id: i32,
    },
    EndSession(BrokerIdAndEpoch),
    Remove {
        broker_id: i32,
    },
}

/// Everything that follows from the records up to one offset. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Replayed {
    image: Arc<MetadataImage>,
    /// The offset of each broker's RegisterBroker record.
    register_offsets: Arc<BTreeMap<i32, i64>>,
    /// Finds topics whose names differ only in `.` and `_`, which Kafka does not allow side by side.
    colliding_names: CollidingNames,
    /// The node's configuration with the image's dynamic configs applied.
    effective_config: Arc<KafkaConfig>,
    transaction: Option<Arc<OpenMetadataTransaction>>,
}

#[derive(Debug)]
struct OpenMetadataTransaction {
    start_offset: i64,
    /// The state to which an abort returns.
    before: Replayed,
}

#[derive(Debug)]
pub struct ControllerState {
    pub(super) config: ControllerStateConfig,
    latest: Replayed,
    latest_offset: i64,
    committed: Replayed,
    committed_offset: i64,
    /// The state after each batch that is not committed yet, oldest first.
    uncommitted: VecDeque<Replayed>,
    /// `None` on a standby.
    pub(super) heartbeats: Option<Heartbeats>,
    /// When this controller last became active.
    pub(super) activated_ms: MonotonicMs,
    /// What brokers have reported of their logs of partitions without a leader, so that the best is elected.
    pub(super) log_reports: LogReports,
}

impl ControllerState {
    pub fn new(config: ControllerStateConfig) -> Self {
        let empty = Replayed {
            image: Arc::default(),
            register_offsets: Arc::default(),
            colliding_names: CollidingNames::default(),
            effective_config: config.config.clone(),
            transaction: None,
        };
        Self {
            config,
            latest: empty.clone(),
            latest_offset: -1,
            committed: empty,
            committed_offset: -1,
            uncommitted: VecDeque::new(),
            heartbeats: None,
            activated_ms: MonotonicMs::START,
            log_reports: LogReports::default(),
        }
    }

    /// The image that decisions are based on. It includes records that are not committed yet.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.latest.image
    }

    pub fn committed_image(&self) -> &Arc<MetadataImage> {
        &self.committed.image
    }

    /// The image that remains if an open metadata transaction is aborted.
    pub(super) fn image_before_transaction(&self) -> &MetadataImage {
        match &self.latest.transaction {
            Some(transaction) => &transaction.before.image,
            None => &self.latest.image,
        }
    }

    pub(crate) fn colliding_names(&self) -> &CollidingNames {
        &self.latest.colliding_names
    }

    /// The last offset that was replayed.
    pub fn latest_offset(&self) -> i64 {
        self.latest_offset
    }

    pub(crate) fn has_uncommitted_records(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    pub fn committed_offset(&self) -> i64 {
        self.committed_offset
    }

    /// The first offset of the open metadata transaction, if there is one.
    pub(crate) fn transaction_start_offset(&self) -> Option<i64> {
        self.latest
            .transaction
            .as_ref()
            .map(|transaction| transaction.start_offset)
    }

    pub(crate) fn register_broker_record_offset(&self, broker_id: i32) -> Option<i64> {
        self.latest.register_offsets.get(&broker_id).copied()
    }

    pub fn metadata_version(&self) -> MetadataVersion {
        self.image().features.metadata_version_or_minimum()
    }

    pub fn node_id(&self) -> i32 {
        self.config.config.node_id
    }

    /// The configuration that the node was started with.
    pub(crate) fn static_config(&self) -> &KafkaConfig {
        &self.config.config
    }

    pub(crate) fn effective_config(&self) -> &Arc<KafkaConfig> {
        &self.latest.effective_config
    }

    pub fn is_active(&self) -> bool {
        self.heartbeats.is_some()
    }

    /// Makes this controller active. Every unfenced broker gets a full session timeout to report.
    pub(crate) fn activate(&mut self, now_ms: MonotonicMs) {
        let session_timeout_ms = i64::from(self.config.config.broker_session_timeout_ms);
        let mut heartbeats = Heartbeats::new(session_timeout_ms);
        for broker in self.latest.image.cluster.brokers.values() {
            heartbeats.register(broker.id, broker.fenced);
            if !broker.fenced {
                heartbeats.inherit_session((broker.id, broker.epoch), now_ms);
            }
        }
        self.heartbeats = Some(heartbeats);
        self.activated_ms = now_ms;
    }

    /// Makes this controller a standby and drops the records that are not committed.
    pub(crate) fn deactivate(&mut self) {
        self.heartbeats = None;
        self.log_reports = LogReports::default();
        self.uncommitted.clear();
        self.latest = self.committed.clone();
        self.latest_offset = self.committed_offset;
    }

    /// Computes the state after a batch without changing anything. A batch may go to raft only after this has
    /// succeeded: a committed record that cannot be applied would stop every controller at every start.
    pub fn prepare(&self, base_offset: i64, records: &[VersionedRecord]) -> Result<Replayed, ReplayError> {
        let last_offset = base_offset + records.len() as i64 - 1;
        let records = records.iter().map(|(record, _version)| record);
        self.replay((base_offset..).zip(records), last_offset)
    }

    /// Moves on to a prepared state, whose batch raft has accepted.
    pub fn advance(&mut self, prepared: Replayed) {
        self.latest_offset = prepared.image.offset();
        self.uncommitted.push_back(prepared.clone());
        self.latest = prepared;
    }

    /// Notes that everything up to and including `offset` is committed.
    pub fn commit(&mut self, offset: i64) {
        let count = self
            .uncommitted
            .partition_point(|state| state.image.offset() <= offset);
        let newest_committed = self.uncommitted.drain(..count).next_back();
        if let Some(state) = newest_committed {
            self.committed = state;
        }
        self.committed_offset = self.committed_offset.max(offset);
        // The offset may be that of a control record of raft, which is never replayed.
        self.latest_offset = self.latest_offset.max(offset);
    }

    /// Applies committed batches on a standby.
    pub(crate) fn replay_committed(&mut self, batches: &[CommittedBatch]) -> Result<(), ReplayError> {
        if let Some(last) = batches.last() {
            let records = batches
                .iter()
                .flat_map(|batch| (batch.base_offset..).zip(&batch.records));
            let replayed = self.replay(records, last.last_offset)?;
            self.advance(replayed);
            self.commit(last.last_offset);
        }
        Ok(())
    }

    /// Replaces the whole state by a snapshot's image.
    pub(crate) fn load_snapshot(&mut self, image: MetadataImage) {
        let offset = image.offset();
        self.uncommitted.clear();
        self.advance(Replayed {
            // A snapshot does not keep the offsets of its records, so its own end stands in for them.
            register_offsets: Arc::new(image.cluster.brokers.keys().map(|id| (*id, offset)).collect()),
            colliding_names: CollidingNames::of(&image),
            effective_config: self.effective_config_of(&image),
            image: Arc::new(image),
            transaction: None,
        });
        self.commit(offset);
    }

    /// Computes the state after `records`, each of which comes with its offset. The records are collected in
    /// a delta, which is applied to the image at the end, and also where a transaction begins.
    fn replay<'a>(
        &self,
        records: impl Iterator<Item = (i64, &'a MetadataRecord)>,
        last_offset: i64,
    ) -> Result<Replayed, ReplayError> {
        let delta_from =
            |state: &Replayed| MetadataDelta::new(state.image.clone()).without_partition_changes();
        let mut next = self.latest.clone();
        let mut delta = delta_from(&next);
        for (offset, record) in records {
            delta.replay(record)?;
            match record {
                MetadataRecord::BeginTransaction(_) => {
                    if next.transaction.is_some() {
                        return Err(ReplayError::Transaction("begin inside of another transaction"));
                    }
                    // An abort returns to the state at the offset before this record, so that state is kept.
                    self.apply_delta(&mut next, &delta, offset - 1);
                    next.transaction = Some(Arc::new(OpenMetadataTransaction {
                        start_offset: offset,
                        before: next.clone(),
                    }));
                    delta = delta_from(&next);
                }
                MetadataRecord::EndTransaction(_) => {
                    if next.transaction.is_none() {
                        return Err(ReplayError::Transaction("end without a begin"));
                    }
                    next.transaction = None;
                }
                MetadataRecord::AbortTransaction(_) => {
                    let transaction = next
                        .transaction
                        .ok_or(ReplayError::Transaction("abort without a begin"))?;
                    next = transaction.before.clone();
                    delta = delta_from(&next);
                }
                MetadataRecord::RegisterBroker(record) => {
                    Arc::make_mut(&mut next.register_offsets).insert(record.broker_id, offset);
                }
                MetadataRecord::UnregisterBroker(record) => {
                    Arc::make_mut(&mut next.register_offsets).remove(&record.broker_id);
                }
                _ => {}
            }
        }
        self.apply_delta(&mut next, &delta, last_offset);
        Ok(next)
    }

    fn apply_delta(&self, state: &mut Replayed, delta: &MetadataDelta, offset: i64) {
        state.colliding_names.update(delta);
        state.image = Arc::new(delta.apply(MetadataProvenance {
            last_contained_offset: offset,
            ..state.image.provenance
        }));
        let applying = [
            ConfigResource::broker_default(),
            ConfigResource::broker(self.node_id()),
        ];
        if applying.iter().any(|it| delta.changed_configs().contains(it)) {
            state.effective_config = self.effective_config_of(&state.image);
        }
    }

    fn effective_config_of(&self, image: &MetadataImage) -> Arc<KafkaConfig> {
        let settings = |resource| image.configs.get(&resource).cloned().unwrap_or_default();
        let cluster = settings(ConfigResource::broker_default());
        let own = settings(ConfigResource::broker(self.node_id()));
        let effective = dynamic_config::effective(&self.config.config, &cluster, &own);
        // `left_out` has the dynamic configs that could not be applied. On a combined node the broker logs
        // them.
        if !self.config.config.is_broker() {
            for left_out in &effective.left_out {
                error!("a stored configuration is not in force: {left_out}");
            }
        }
        Arc::new(effective.config)
    }

    /// `end_offset` is the last offset that has been written, including the decision's own records.
    pub(crate) fn apply_effects(&mut self, effects: Vec<ControllerEffect>, end_offset: i64) {
        let Some(heartbeats) = &mut self.heartbeats else {
            return;
        };
        for effect in effects {
            match effect {
                ControllerEffect::Register {
                    broker_id,
                    fenced,
                    is_new_incarnation,
                } => {
                    if is_new_incarnation {
                        heartbeats.remove(broker_id);
                    }
                    heartbeats.register(broker_id, fenced);
                }
                ControllerEffect::Touch {
                    broker_id,
                    fenced,
                    metadata_offset,
                } => {
                    // A fenced broker may have lost power, and with it records that it has reported.
                    if fenced {
                        self.log_reports.forget_broker(broker_id);
                    }
                    heartbeats.touch(broker_id, fenced, metadata_offset);
                }
                ControllerEffect::ControlledShutdown { broker_id } => {
                    heartbeats.maybe_set_controlled_shutdown_offset(broker_id, end_offset);
                }
                ControllerEffect::Fence { broker_id } => {
                    self.log_reports.forget_broker(broker_id);
                    heartbeats.fence(broker_id);
                }
                ControllerEffect::EndSession(broker) => heartbeats.end_session(broker),
                ControllerEffect::Remove { broker_id } => heartbeats.remove(broker_id),
            }
        }
    }

    pub(super) fn check_broker_epoch(
        &self,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Result<&BrokerRegistration, ApiError> {
        let Some(registration) = self.image().cluster.broker(broker_id) else {
            return Err(ApiError::new(
                ErrorCode::StaleBrokerEpoch,
                format!("No broker registration found for broker id {broker_id}"),
            ));
        };
        if registration.epoch != broker_epoch {
            return Err(ApiError::new(
                ErrorCode::StaleBrokerEpoch,
                format!(
                    "Expected broker epoch {}, but got broker epoch {broker_epoch}",
                    registration.epoch
                ),
            ));
        }
        Ok(registration)
    }
}

pub(super) fn check_batch_size(records: &[VersionedRecord]) -> Result<(), ApiError> {
    if records.len() > MAX_RECORDS_PER_BATCH {
        return Err(batch_too_large());
    }
    Ok(())
}

pub(super) fn batch_too_large() -> ApiError {
    ApiError::new(
        ErrorCode::PolicyViolation,
        "Unable to perform excessively large batch operation.",
    )
}

#[cfg(test)]
#[path = "state_test.rs"]
mod state_test;
