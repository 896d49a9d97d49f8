//! Creates, reads and writes `__remote_log_metadata`, as a client of the inter-broker listener.
//!
//! Each broker reads all partitions of the topic. So it knows the remote segments of a replica that it gets
//! later, and also those of deleted topics.
//!
//! A `Position` says how far one partition of the topic has been read, and a `Cursor` holds the position from
//! which a request is made.
//!
//! To know that a catalog is up to date, this broker asks the leader for the partition's end offset, and
//! reads that far. Each such question has a `Moment`, a number that counts up from 1. `Position::end` holds
//! the moment of the last question, and the end offset that the leader has told.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::catalogs::{Cursor, Moment, Position, events_in};
use super::{NO_CATALOG, RETRY_PAUSE_MIN, TierError, Tiering, warn_of_failure};
use crate::{ClusterLinks, PartitionKey, TopicIdPartition};
use kavka_client::{Address, Peer, warn_if_denied};
use kavka_concepts::ConfigResourceType;
use kavka_concepts::failed_creation::FailedCreation;
use kavka_config::KafkaConfig;
use kavka_config::tiering::is_tiered;
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::fetch_response::PartitionData;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{BrokerId, CreateTopicsRequest, FetchRequest, ListOffsetsRequest, TopicName};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};
use kavka_record::{BatchBuilder, BatchOptions, NO_PARTITION_LEADER_EPOCH};
use kavka_remote::catalog::{Catalog, RemoteLog};
use kavka_remote::events::Event;
use kavka_telemetry::warn;

/// How soon a new leader of a partition is found.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const FETCH_WAIT: Duration = Duration::from_millis(500);
const READ_PATIENCE: Duration = Duration::from_secs(10);
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 8 << 20;

/// A partition's cursor, and its current leader epoch.
type LedCursor = (Cursor, i32);

pub(super) fn topic_name() -> TopicName {
    TopicName(StrBytes::from_static_str(REMOTE_LOG_METADATA_TOPIC))
}

/// A connection to a broker at the address of its current registration.
pub(super) fn peer_of(image: &MetadataImage, links: &ClusterLinks, broker_id: i32) -> Option<Peer> {
    let endpoint = image.cluster.broker(broker_id)?.listener(&links.listener_name)?;
    let connector = links
        .connector
        .to_broker(broker_id)
        .with_client_id("kavka-tiered-storage");
    Some(connector.peer(Address::new(endpoint.host.to_string(), endpoint.port)))
}

/// Keeps one reader for each broker that leads a partition of the topic, and creates the topic once it is
/// needed.
pub(super) async fn follow(tiering: &Arc<Tiering>, links: &Arc<ClusterLinks>) {
    let mut readers = LeaderReaders::default();
    let (mut searched_offset, mut needs_topic) = (None, false);
    loop {
        readers.forget_ended();
        let image = tiering.parts.metadata.image();
        let topic = image.topics.by_name(REMOTE_LOG_METADATA_TOPIC);
        // The catalogs begin anew if the topic has another id or another number of partitions than before.
        tiering.catalogs.follow(
            topic.map(|topic| topic.id).unwrap_or_default(),
            topic.map_or(0, |topic| topic.partitions.len()),
        );
        if let Some(topic) = topic {
            readers.start_missing(tiering, links, topic);
        } else if searched_offset != Some(image.offset()) {
            // The configs of all topics are searched only once for each metadata offset.
            searched_offset = Some(image.offset());
            needs_topic = has_tiered_topic(&image);
        }
        let created = match topic.is_none() && needs_topic {
            true => create(tiering, links, &image).await,
            false => Ok(()),
        };
        note_creation(tiering, &image, created.as_ref().err());
        if let Err(error) = created {
            warn_of_failure("create its topic", &error);
            // The cap keeps a long interval from delaying the next attempt.
            tokio::time::sleep(tiering.interval().min(Duration::from_secs(5))).await;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

#[derive(Default)]
struct LeaderReaders {
    /// Each task returns the id of the broker that it has read from.
    tasks: JoinSet<i32>,
    /// The brokers that have a task.
    leaders: BTreeSet<i32>,
}

impl LeaderReaders {
    fn start_missing(&mut self, tiering: &Arc<Tiering>, links: &Arc<ClusterLinks>, topic: &TopicImage) {
        for leader in topic.partitions.values().map(|partition| partition.leader) {
            if leader >= 0 && self.leaders.insert(leader) {
                let reader = read_from(tiering.clone(), links.clone(), leader);
                self.tasks.spawn(reader);
            }
        }
    }

    fn forget_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            match ended {
                Ok(leader) => drop(self.leaders.remove(&leader)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // A reader is cancelled only when the node ends.
                Err(_) => {}
            }
        }
    }
}

fn has_tiered_topic(image: &MetadataImage) -> bool {
    image.configs.iter().any(|(resource, overrides)| {
        resource.resource_type == ConfigResourceType::Topic && is_tiered(overrides)
    })
}

/// Keeps the failure for the broker's report, or forgets the last one. `after` carries over the time at which
/// the failures in a row began.
fn note_creation(tiering: &Tiering, image: &MetadataImage, error: Option<&TierError>) {
    let mut known = tiering.troubles.failed_creation.lock();
    *known = error.map(|error| {
        let (key, factor) = replication_factor(&tiering.parts.config.load(), image);
        let settings = Vec::from_iter(factor.map(|factor| (key, i32::from(factor))));
        let cause = match error {
            TierError::Metadata(error) => error.message_or_default().to_owned(),
            error => error.to_string(),
        };
        let (brokers, now_ms) = (image.cluster.brokers.len(), tiering.parts.clock.monotonic_ms());
        FailedCreation::new(settings, brokers, &cause, now_ms).after(known.as_ref())
    });
}

fn key_prefix(config: &KafkaConfig) -> String {
    config
        .get("remote.log.metadata.manager.impl.prefix")
        .unwrap_or_default()
}

/// Returns the key that decides the topic's replication factor, and the factor unless it is malformed.
fn replication_factor(config: &KafkaConfig, image: &MetadataImage) -> (String, Option<i16>) {
    let key = format!(
        "{}remote.log.metadata.topic.replication.factor",
        key_prefix(config)
    );
    match config.original(&key) {
        Some(given) => (key, given.trim().parse().ok()),
        // Kafka's default of three replicas would fail on the single node of a newcomer.
        None if image.cluster.brokers.len() < 3 => {
            let factor = config.offsets_topic_replication_factor.min(3);
            ("offsets.topic.replication.factor".to_owned(), Some(factor))
        }
        None => (key, Some(3)),
    }
}

/// Unlike Kafka, kavka creates the topic only when the first tiered topic exists, so that a cluster without
/// one has no extra partitions.
async fn create(tiering: &Tiering, links: &ClusterLinks, image: &MetadataImage) -> Result<(), TierError> {
    let config = tiering.parts.config.load();
    let prefix = key_prefix(&config);
    let given = |key| {
        config
            .original(&format!("{prefix}remote.log.metadata.topic.{key}"))
            .map(str::trim)
    };
    let invalid = || {
        ApiError::new(
            ErrorCode::InvalidConfig,
            format!("a number of {prefix}* is malformed"),
        )
    };
    let (_, replicas) = replication_factor(&config, image);
    let replicas = replicas.ok_or_else(invalid)?;
    let partitions = given("num.partitions")
        .map_or(Ok(50), str::parse)
        .map_err(|_| invalid())?;
    let configs = [
        ("cleanup.policy", "delete"),
        ("remote.storage.enable", "false"),
        ("retention.ms", given("retention.ms").unwrap_or("-1")),
        // A limit of the broker on the size would delete the only description of live segments.
        ("retention.bytes", "-1"),
        // A controller of Apache Kafka would apply the brokers' default, and other topics would lose records.
        ("unclean.leader.election.enable", "false"),
        (
            "min.insync.replicas",
            given("min.isr").unwrap_or(if replicas > 1 { "2" } else { "1" }),
        ),
    ];
    let configs = configs.map(|(name, value)| {
        let config = CreatableTopicConfig::default().with_name(StrBytes::from_static_str(name));
        config.with_value(Some(StrBytes::from_string(value.to_owned())))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name())
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.into());
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(config.request_timeout_ms)
        .with_topics(vec![topic]);
    let response = links
        .controller
        .with_own_connection()
        .send(tiering.request_timeout(), |_| request)
        .await?;
    let Some(answer) = response.topics.first() else {
        return Ok(());
    };
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
        code => Err(ApiError::new(code, answer.error_message.as_deref().unwrap_or(code.message())).into()),
    }
}

/// Reads the partitions of the topic that `leader` leads. Returns that id when the broker leads none any
/// more, or has no address.
async fn read_from(tiering: Arc<Tiering>, links: Arc<ClusterLinks>, leader: i32) -> i32 {
    let (mut peer, mut failures) = (None::<Peer>, 0_u32);
    loop {
        let image = tiering.parts.metadata.image();
        let led = tiering.catalogs.cursors().into_iter().filter_map(|cursor| {
            let registration = image.topics.partition(cursor.topic_id, cursor.partition)?;
            (registration.leader == leader).then_some((cursor, registration.leader_epoch))
        });
        let led = Vec::from_iter(led);
        let Some(fresh) = peer_of(&image, &links, leader) else {
            return leader;
        };
        if led.is_empty() {
            return leader;
        }
        drop(image);
        // The connection is kept until the broker's address changes.
        peer.take_if(|peer| peer.address() != fresh.address());
        let mut reader = CatalogReader {
            tiering: &tiering,
            peer: peer.get_or_insert(fresh),
        };
        match reader.step(led).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                // A few failures are normal while a leader changes, so only every 20th in a row is logged.
                if failures.is_multiple_of(20) {
                    warn_of_failure("read its topic", &error);
                }
                tokio::time::sleep((RETRY_PAUSE_MIN * failures).min(FETCH_WAIT)).await;
            }
        }
    }
}

fn fetch_request(partitions: &[LedCursor]) -> FetchRequest {
    let wanted = partitions.iter().map(|(cursor, leader_epoch)| {
        FetchPartition::default()
            .with_partition(cursor.partition)
            .with_current_leader_epoch(*leader_epoch)
            .with_fetch_offset(cursor.position.offset)
            .with_last_fetched_epoch(cursor.position.last_epoch.unwrap_or(NO_PARTITION_LEADER_EPOCH))
            .with_partition_max_bytes(PARTITION_BYTES_MAX)
    });
    // The request needs no topic name, because each broker of a KRaft cluster takes topic ids.
    let topic_id = partitions.first().map(|(cursor, _)| cursor.topic_id);
    let topic = FetchTopic::default()
        .with_topic_id(topic_id.unwrap_or_default())
        .with_partitions(wanted.collect());
    FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(RESPONSE_BYTES_MAX)
        .with_topics(vec![topic])
}

/// A partition is fetched only after a leader has told its end at least once.
fn is_fetchable(cursor: &Cursor) -> bool {
    let (asked_at, _) = cursor.position.end;
    asked_at > 0
}

/// Reads from one leader into the catalogs.
struct CatalogReader<'a> {
    tiering: &'a Tiering,
    peer: &'a mut Peer,
}

impl CatalogReader<'_> {
    /// Asks for the end offsets that somebody waits for. If there are none to ask for, or the question fails,
    /// this fetches records. If several partitions fail, only one of their errors is returned.
    async fn step(&mut self, led: Vec<LedCursor>) -> Result<(), TierError> {
        let needing_end = Vec::from_iter(led.iter().copied().filter(|(cursor, _)| cursor.needs_end));
        let fetchable = Vec::from_iter(led.into_iter().filter(|(cursor, _)| is_fetchable(cursor)));
        // A new leader's high watermark may be too low. It then refuses ListOffsets (KIP-207), so the end
        // that it does tell can be trusted.
        let mut outcome = self
            .list_offsets(&needing_end, LATEST, |position, moment, end| {
                position.end = (moment, end)
            })
            .await;
        // A new end changes the position that a cursor has copied, so the fetch waits for the next step.
        let has_new_ends = !needing_end.is_empty() && outcome.is_ok();
        if fetchable.is_empty() || has_new_ends {
            return outcome;
        }
        let request = fetch_request(&fetchable);
        let timeout = self.tiering.request_timeout() + FETCH_WAIT;
        let response = self.peer.send(timeout, |_| request).await?;
        let mut out_of_range = Vec::new();
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let Some((cursor, leader_epoch)) = fetchable
                .iter()
                .find(|(cursor, _)| cursor.partition == data.partition_index)
            else {
                continue;
            };
            warn_if_denied(ApiKey::Fetch, data.error_code);
            match ErrorCode::from_code(data.error_code) {
                ErrorCode::None => {
                    let applied = self.apply(cursor, data);
                    outcome = outcome.and(applied);
                }
                ErrorCode::OffsetOutOfRange => out_of_range.push((*cursor, *leader_epoch)),
                code => outcome = Err(ApiError::from(code).into()),
            }
        }
        let reset = self.reset_offsets(out_of_range).await;
        outcome.and(reset)
    }

    /// If an offset above 0 is out of range, records that were read may be gone, and the partition is read
    /// again from 0. If 0 is out of range, the reading goes on at the log start.
    async fn reset_offsets(&mut self, mut out_of_range: Vec<LedCursor>) -> Result<(), TierError> {
        for (cursor, _) in &out_of_range {
            if cursor.position.offset > 0 {
                self.start_again(cursor);
            }
        }
        out_of_range.retain(|(cursor, _)| cursor.position.offset == 0);
        // It is normal that the log starts above 0: retention removes the events of deleted segments.
        self.list_offsets(&out_of_range, EARLIEST, |position, _, start| {
            position.offset = start
        })
        .await
    }

    fn apply(&self, cursor: &Cursor, data: PartitionData) -> Result<(), TierError> {
        if data.diverging_epoch.epoch >= 0 {
            self.start_again(cursor);
        } else if let Some(records) = data.records.filter(|records| !records.is_empty()) {
            let (events, next) = events_in(&records, cursor.position);
            if next == cursor.position {
                return Err(TierError::NotYet("a batch of __remote_log_metadata is damaged"));
            }
            self.change(cursor, |position, catalog| {
                for (offset, event) in events {
                    catalog.apply(offset, event);
                }
                *position = next;
            });
        }
        Ok(())
    }

    /// Empties the catalog after its partition has lost records. Otherwise a local segment could be deleted
    /// because of an event that no longer exists.
    fn start_again(&self, cursor: &Cursor) {
        warn!(
            "{REMOTE_LOG_METADATA_TOPIC}-{} has lost records, and is read again",
            cursor.partition
        );
        self.change(cursor, |position, catalog| {
            (*position, *catalog) = Default::default()
        });
        self.tiering.has_news.notify_one();
    }

    /// Does nothing if the partition has moved on since `cursor`. It signals a catalog that has become up to
    /// date.
    fn change(&self, cursor: &Cursor, change: impl FnOnce(&mut Position, &mut Catalog)) {
        if self.tiering.catalogs.change(cursor, change) {
            self.tiering.has_news.notify_one();
        }
    }

    /// Sends ListOffsets. `note` enters each answer in its position, with the moment of the question.
    async fn list_offsets(
        &mut self,
        asked: &[LedCursor],
        timestamp: i64,
        note: fn(&mut Position, Moment, i64),
    ) -> Result<(), TierError> {
        if asked.is_empty() {
            return Ok(());
        }
        let wanted = asked.iter().map(|(cursor, leader_epoch)| {
            let partition = ListOffsetsPartition::default().with_partition_index(cursor.partition);
            partition
                .with_current_leader_epoch(*leader_epoch)
                .with_timestamp(timestamp)
        });
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name())
            .with_partitions(wanted.collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let mut outcome = Ok(());
        for (cursor, _) in asked {
            let mut answers = response.topics.iter().flat_map(|topic| &topic.partitions);
            match answers.find(|answer| answer.partition_index == cursor.partition) {
                Some(answer) if answer.error_code == 0 && answer.offset >= 0 => {
                    self.change(cursor, |position, _| note(position, cursor.moment, answer.offset))
                }
                answer => {
                    let code =
                        answer.map_or(ErrorCode::UnknownServerError as i16, |answer| answer.error_code);
                    warn_if_denied(ApiKey::ListOffsets, code);
                    outcome = Err(ApiError::from(ErrorCode::from_code(code)).into());
                }
            }
        }
        outcome
    }
}

impl Tiering {
    /// True if the topic exists.
    pub(crate) fn has_catalog(&self) -> bool {
        self.parts
            .metadata
            .load()
            .topics
            .by_name(REMOTE_LOG_METADATA_TOPIC)
            .is_some()
    }

    /// Writes the events of one partition, and returns when the catalog has them. After a failure they may
    /// still be written, even behind the events of a later call.
    pub(super) async fn write(
        &self,
        key: PartitionKey,
        events: impl Iterator<Item = Event>,
    ) -> Result<(), TierError> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for event in events {
            let value = event.encode().ok_or(ApiError::from(ErrorCode::InvalidRecord))?;
            batch.append(self.parts.clock.now_ms(), None, Some(&value), &[]);
        }
        let count = i64::from(batch.count());
        if count == 0 {
            return Ok(());
        }
        let batch = batch
            .build()
            .map_err(|_| ApiError::from(ErrorCode::InvalidRecord))?;
        let cursor = self
            .catalogs
            .cursor_of(key)
            .ok_or(ApiError::from(ErrorCode::UnknownTopicOrPartition))?;
        let target = TopicIdPartition::new(cursor.topic_id, REMOTE_LOG_METADATA_TOPIC, cursor.partition);
        let base_offset = self.parts.producer.produce(&target, batch).await?;
        let end = base_offset + count;
        let cursor_past_batch = || {
            self.catalogs
                .cursor_of(key)
                .filter(|cursor| cursor.position.offset >= end)
        };
        let read = self
            .await_catalog(self.request_timeout(), cursor_past_batch)
            .await;
        match read {
            Some(_) => Ok(()),
            None => Err(ApiError::from(ErrorCode::RequestTimedOut).into()),
        }
    }

    /// Returns the partition's segments with all that was committed before the call.
    pub(super) async fn read_to_end(&self, key: PartitionKey) -> Result<Arc<RemoteLog>, TierError> {
        let moment = self.catalogs.refresh(key);
        let read = self.await_catalog(READ_PATIENCE, || self.catalogs.log_as_of(key, moment));
        read.await.ok_or(NO_CATALOG)
    }

    async fn await_catalog<T>(&self, patience: Duration, find: impl Fn() -> Option<T>) -> Option<T> {
        let found = async {
            loop {
                let advanced = self.catalogs.has_advanced.notified();
                if let Some(found) = find() {
                    return found;
                }
                advanced.await;
            }
        };
        tokio::time::timeout(patience, found).await.ok()
    }
}
