//! The table of this broker's share sessions and share partitions.
//!
//! A share partition is made by the first fetch that names it. It is given up when its leader epoch ends,
//! when a write is refused, and when the group's last session here ends. The last case is needed because a
//! group without members can be reset or deleted. That changes only the stored state, so a share partition
//! that stayed in memory would go stale.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::delivery::INFLATED_BYTES_MAX;
use super::give_up_log::GiveUpLog;
use super::keeper;
use super::log_reader::error_code;
use super::metrics::Meters;
use super::sessions::{Session, Sessions};
use super::settings::{BrokerSettings, GroupSettings};
use super::share_partition::{Confirmation, SharePartition};
use super::troubles::RecentLosses;
use super::window::Acknowledgement;
use kavka_client::ControllerChannel;
use kavka_concepts::ConfigResourceType;
use kavka_config::CurrentConfig;
use kavka_coordinator::share::{SharePartitionKey, SharePersister, serves_share_groups};
use kavka_io::clock::Clock;
use kavka_metadata::{MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_replica::broker_producer::BrokerProducer;
use kavka_replica::{PartitionKey, ReplicaError, ReplicaManager, TopicIdPartition};

pub struct SharePartitionParts {
    pub config: Arc<CurrentConfig>,
    pub metadata: MetadataCache,
    pub clock: Arc<dyn Clock>,
    pub replicas: Arc<ReplicaManager>,
    pub persister: SharePersister,
    pub producer: BrokerProducer,
    /// Creates dead-letter topics.
    pub controller: ControllerChannel,
    pub executor: Handle,
}

#[derive(Default)]
pub(super) struct Table {
    pub sessions: Sessions,
    /// An entry stays until its keeper has ended, or until a new share partition of the same key replaces it.
    pub partitions: BTreeMap<SharePartitionKey, Arc<SharePartition>>,
}

impl Table {
    pub(super) fn partitions_of<'a>(
        &'a self,
        group_id: &'a StrBytes,
    ) -> impl Iterator<Item = &'a Arc<SharePartition>> {
        let from_group = self.partitions.range(key_of(group_id, (Uuid::nil(), i32::MIN))..);
        let of_group = from_group.take_while(move |(key, _)| key.group_id == *group_id);
        of_group.map(|(_, partition)| partition)
    }
}

fn key_of(group_id: &StrBytes, (topic_id, partition): PartitionKey) -> SharePartitionKey {
    SharePartitionKey {
        group_id: group_id.clone(),
        topic_id,
        partition,
    }
}

pub struct SharePartitionService {
    pub(super) parts: SharePartitionParts,
    defaults: BrokerSettings,
    /// It is taken before the lock of a share partition.
    pub(super) table: Mutex<Table>,
    /// Numbers the fetches that wait, in the order of their arrival.
    pub(super) waits: AtomicU64,
    /// Numbers the deliveries.
    pub(super) deliveries: AtomicU64,
    session_ended: Notify,
    /// True once this process has served a reset of any group's offsets. In a cluster of one broker, all
    /// resets pass here, so false proves that there was none since the start.
    pub(super) has_served_reset: AtomicBool,
    /// Logs the records that a group no longer tries to deliver.
    pub(super) give_up_log: GiveUpLog,
    pub(super) recent_losses: Mutex<RecentLosses>,
    /// The bytes that all share partitions together may keep of inflated batches.
    pub(super) inflated_bytes: Arc<Semaphore>,
    pub(super) meters: Meters,
}

impl SharePartitionService {
    pub fn new(parts: SharePartitionParts) -> Arc<Self> {
        Arc::new(Self {
            defaults: BrokerSettings::new(parts.config.file()),
            parts,
            table: Mutex::default(),
            waits: AtomicU64::new(0),
            deliveries: AtomicU64::new(0),
            session_ended: Notify::new(),
            has_served_reset: AtomicBool::new(false),
            give_up_log: GiveUpLog::new(),
            recent_losses: Mutex::default(),
            inflated_bytes: Arc::new(Semaphore::new(INFLATED_BYTES_MAX)),
            meters: Meters::default(),
        })
    }

    pub fn settings_of(&self, group_id: &str) -> GroupSettings {
        self.defaults.of_group(&self.parts.metadata.load(), group_id)
    }

    /// This broker is about to reset the offsets of a group.
    pub fn note_reset(&self) {
        self.has_served_reset.store(true, Ordering::Release);
    }

    /// `member` is the group id and the member id. At the limit of sessions, this waits for a place until the
    /// deadline.
    pub async fn open_session(
        &self,
        member: &(StrBytes, StrBytes),
        connection_id: u64,
        deadline: Instant,
    ) -> Result<Arc<Session>, ErrorCode> {
        loop {
            let ended = self.session_ended.notified();
            let opened = self.try_open_session(member, connection_id);
            if opened.is_ok() || Instant::now() >= deadline {
                return opened;
            }
            let _ = timeout_at(deadline, ended).await;
        }
    }

    fn try_open_session(
        &self,
        member: &(StrBytes, StrBytes),
        connection_id: u64,
    ) -> Result<Arc<Session>, ErrorCode> {
        let table = &mut *self.table.lock();
        let (group_id, member_id) = member;
        let sessions_max = self.defaults.sessions_max;
        let session = table
            .sessions
            .open((group_id, member_id), connection_id, sessions_max)?;
        // The session of a member whose host has died can keep the windows of an empty group alive, whose
        // offsets may have been reset since. So each keeper compares its window with the stored state.
        for partition in table.partitions_of(group_id) {
            partition.state.lock().must_verify = true;
            partition.wake_keeper.notify_one();
        }
        Ok(session)
    }

    pub fn resume_session(
        &self,
        member: &(StrBytes, StrBytes),
        epoch: i32,
    ) -> Result<Arc<Session>, ErrorCode> {
        self.table.lock().sessions.resume(member, epoch)
    }

    /// Ends the session and releases the member's records.
    pub fn close_session(&self, session: &Session) {
        let rules = self.settings_of(&session.group_id).rules;
        let mut table = self.table.lock();
        if !table.sessions.remove(session) {
            return;
        }
        // After the group's last session, `release_all` also gives the share partition up.
        let was_last = !table.sessions.has_group(&session.group_id);
        for partition in table.partitions_of(&session.group_id) {
            partition.release_all(session.holder, &rules, was_last);
        }
        self.session_ended.notify_waiters();
    }

    pub fn on_connection_closed(&self, connection_id: u64) {
        let sessions = self.table.lock().sessions.of_connection(connection_id);
        self.meters.evictions.add(sessions.len());
        sessions.iter().for_each(|session| self.close_session(session));
    }

    /// The acknowledgements take effect at once, and the result tells when they are stored.
    pub fn acknowledge(
        &self,
        session: &Session,
        settings: &GroupSettings,
        key: PartitionKey,
        acknowledgements: Vec<Acknowledgement>,
    ) -> Confirmation {
        let key = key_of(&session.group_id, key);
        let Some(partition) = self.table.lock().partitions.get(&key).cloned() else {
            return Confirmation::refused(ErrorCode::UnknownTopicOrPartition);
        };
        let now_ms = self.parts.clock.monotonic_ms();
        partition.acknowledge(session.holder, acknowledgements, &settings.rules, now_ms)
    }

    /// Finds the share partition of the session's group, or starts to load it.
    pub(super) fn share_partition(
        self: &Arc<Self>,
        session: &Session,
        id: &TopicIdPartition,
    ) -> Result<Arc<SharePartition>, ErrorCode> {
        let key = key_of(&session.group_id, id.key());
        let known = self.table.lock().partitions.get(&key).cloned();
        // `leader_offsets` fails, and closes the share partition, if its leader epoch is over.
        if let Some(known) = known.filter(|known| known.leader_offsets().is_ok() && known.is_open()) {
            return Ok(known);
        }
        let replicas = &self.parts.replicas;
        let partition = replicas.partition_of_topic(id, ReplicaError::InconsistentTopicId);
        let partition = partition.map_err(|error| error_code(&error))?;
        let leader_epoch = partition.leader_epoch();
        // This only checks that the broker leads the partition.
        partition.leader_offsets().map_err(|error| error_code(&error))?;
        let mut table = self.table.lock();
        if let Some(made_meanwhile) = table.partitions.get(&key).filter(|known| known.is_open()) {
            return Ok(made_meanwhile.clone());
        }
        // Nothing would ever give up a share partition of a group without sessions.
        if !table.sessions.has_group(&key.group_id) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let sibling = table.partitions_of(&key.group_id).next();
        let group_meters = sibling
            .map(|sibling| sibling.group_meters.clone())
            .unwrap_or_default();
        let made = Arc::new(SharePartition::new(
            key.clone(),
            partition,
            leader_epoch,
            group_meters,
        ));
        let predecessor = table.partitions.insert(key, made.clone());
        drop(table);
        keeper::start(self.clone(), made.clone(), predecessor);
        Ok(made)
    }

    /// Removes the share partition from the table, unless a new one has replaced it.
    pub(super) fn forget(&self, partition: &Arc<SharePartition>) {
        let partitions = &mut self.table.lock().partitions;
        let listed = partitions.get(&partition.key);
        if listed.is_some_and(|listed| Arc::ptr_eq(listed, partition)) {
            partitions.remove(&partition.key);
        }
    }

    /// Ends all sessions, and with them the fetches that wait.
    pub fn close_all(&self) {
        let sessions = self.table.lock().sessions.all();
        sessions.iter().for_each(|session| self.close_session(session));
        for partition in self.table.lock().partitions.values() {
            partition.close(ErrorCode::NotLeaderOrFollower);
        }
    }
}

impl MetadataPublisher for SharePartitionService {
    fn name(&self) -> &'static str {
        "share partitions"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if delta.features_changed() && !serves_share_groups(image) {
            self.close_all();
        }
        // More record locks or another isolation level can make records available to the fetches that wait.
        let changed = delta.changed_configs().iter();
        for group in changed.filter(|resource| resource.resource_type == ConfigResourceType::Group) {
            let group_id = StrBytes::from_string(group.name.to_string());
            for partition in self.table.lock().partitions_of(&group_id) {
                partition.state.lock().wake_longest_waiter();
            }
        }
    }
}
