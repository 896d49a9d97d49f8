//! Creates, reads and writes `__remote_log_metadata`, as a client of the inter-broker listener.
//!
//! Each broker reads all of it. So a new replica needs no second reading, and deleted topics are noticed.
//!
//! The events of one of its partitions make up a *catalog* of remote segments. A `Cursor` is a copy of how
//! far that partition has been read. To know that a catalog is up to date, this broker asks the leader for
//! the partition's end, and reads that far. A `Moment` is a counter from 1 on that orders these questions,
//! and `position.end` holds the moment of the last one with its answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::catalogs::{Cursor, Moment, Position, events_in};
use super::{NO_CATALOG, RETRY_PAUSE_MIN, TierError, Tiering, warn};
use crate::client::{Address, Peer, warn_if_denied};
use crate::common::failed_creation::FailedCreation;
use crate::config::KafkaConfig;
use crate::config::tiering::is_tiered;
use crate::metadata::{ConfigResourceType, MetadataImage};
use crate::protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use crate::protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::protocol::messages::fetch_response::PartitionData;
use crate::protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::protocol::messages::{BrokerId, CreateTopicsRequest, FetchRequest, ListOffsetsRequest, TopicName};
use crate::protocol::special_timestamps::{EARLIEST, LATEST};
use crate::protocol::{ApiError, ApiKey, ErrorCode, StrBytes};
use crate::record::{BatchBuilder, BatchOptions};
use crate::remote::catalog::{Catalog, RemoteLog};
use crate::remote::events::Event;
use crate::replica::{ClusterLinks, PartitionKey, TopicIdPartition};

/// How soon a new leader of a partition is found.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
const FETCH_WAIT: Duration = Duration::from_millis(500);
const READ_PATIENCE: Duration = Duration::from_secs(10);
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 8 << 20;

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

/// Keeps one reader for each broker that leads a partition of the topic.
pub(super) async fn follow(tiering: &Arc<Tiering>, links: &Arc<ClusterLinks>) {
    let (mut readers, mut leaders) = (JoinSet::new(), BTreeSet::new());
    let (mut looked_at, mut needs_topic) = (None, false);
    loop {
        while let Some(ended) = readers.try_join_next() {
            match ended {
                Ok(leader) => drop(leaders.remove(&leader)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // A reader is cancelled only when the node ends.
                Err(_) => {}
            }
        }
        let image = tiering.parts.metadata.image();
        let topic = image.topics.by_name(REMOTE_LOG_METADATA_TOPIC);
        tiering.catalogs.follow(
            topic.map(|it| it.id).unwrap_or_default(),
            topic.map_or(0, |it| it.partitions.len()),
        );
        for leader in topic
            .iter()
            .flat_map(|it| it.partitions.values())
            .map(|it| it.leader)
        {
            if leader >= 0 && leaders.insert(leader) {
                readers.spawn(read_from(tiering.clone(), links.clone(), leader));
            }
        }
        // The configs of all topics are searched only once for each metadata offset.
        if topic.is_none() && looked_at.replace(image.offset()) != Some(image.offset()) {
            let mut topics = image
                .configs
                .iter()
                .filter(|(it, _)| it.resource_type == ConfigResourceType::Topic);
            needs_topic = topics.any(|(_, overrides)| is_tiered(overrides));
        }
        let created = match topic.is_none() && needs_topic {
            true => create(tiering, links, &image).await,
            false => Ok(()),
        };
        note_creation(tiering, &image, created.as_ref().err());
        if let Err(error) = created {
            warn("create its topic", &error);
            tokio::time::sleep(tiering.interval().min(Duration::from_secs(5))).await;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Keeps the failure for the broker's report, or forgets the last one.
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

/// Unlike Kafka, this waits for the first tiered topic, so that a cluster without one has no more partitions.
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
    let replicas = replication_factor(&config, image).1.ok_or_else(invalid)?;
    let partitions = given("num.partitions")
        .map_or(Ok(50), str::parse)
        .map_err(|_| invalid())?;
    let configs = [
        ("cleanup.policy", "delete"),
        ("remote.storage.enable", "false"),
        ("retention.ms", given("retention.ms").unwrap_or("-1")),
        // A limit of the broker on the size would delete the only description of live segments.
        ("retention.bytes", "-1"),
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
    match response
        .topics
        .first()
        .map(|topic| (ErrorCode::from_code(topic.error_code), &topic.error_message))
    {
        Some((ErrorCode::None | ErrorCode::TopicAlreadyExists, _)) | None => Ok(()),
        Some((code, message)) => {
            Err(ApiError::new(code, message.as_deref().unwrap_or(code.message())).into())
        }
    }
}

/// Returns `leader` when that broker leads no partition of the topic any more.
async fn read_from(tiering: Arc<Tiering>, links: Arc<ClusterLinks>, leader: i32) -> i32 {
    let (mut peer, mut failures) = (None::<Peer>, 0_u32);
    loop {
        let image = tiering.parts.metadata.image();
        let led = tiering.catalogs.cursors().into_iter().filter_map(|cursor| {
            let registration = image.topics.partition(cursor.topic_id, cursor.partition)?;
            (registration.leader == leader).then_some((cursor, registration.leader_epoch))
        });
        let led = Vec::from_iter(led);
        let Some(fresh) = peer_of(&image, &links, leader).filter(|_| !led.is_empty()) else {
            return leader;
        };
        drop(image);
        peer.take_if(|peer| peer.address() != fresh.address());
        match Reader(&tiering, peer.get_or_insert(fresh)).read(led).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                // A few failures are normal while a leader changes.
                if failures.is_multiple_of(20) {
                    warn("read its topic", &error);
                }
                tokio::time::sleep((RETRY_PAUSE_MIN * failures).min(FETCH_WAIT)).await;
            }
        }
    }
}

/// The tiering of this broker, and its connection to one leader.
struct Reader<'a>(&'a Tiering, &'a mut Peer);

impl Reader<'_> {
    /// One step for the partitions in `led`, which come with their leader epochs: it asks for the ends that
    /// are wanted, or else fetches. The error is that of one of the partitions.
    async fn read(&mut self, led: Vec<(Cursor, i32)>) -> Result<(), TierError> {
        let needing_end = Vec::from_iter(led.iter().copied().filter(|(cursor, _)| cursor.needs_end));
        // A partition is fetched only after its end has been asked for at least once.
        let known = Vec::from_iter(led.into_iter().filter(|(cursor, _)| cursor.position.end.0 > 0));
        // A new leader's high watermark may be too low. It then refuses ListOffsets (KIP-207), so the end
        // that it does tell can be trusted.
        let ends = self
            .offsets(&needing_end, LATEST, |position, moment, end| {
                position.end = (moment, end)
            })
            .await;
        // A new end has outdated the cursors, so the fetch waits for the next step.
        if known.is_empty() || (!needing_end.is_empty() && ends.is_ok()) {
            return ends;
        }
        let wanted = known.iter().map(|(cursor, leader_epoch)| {
            FetchPartition::default()
                .with_partition(cursor.partition)
                .with_current_leader_epoch(*leader_epoch)
                .with_fetch_offset(cursor.position.offset)
                .with_last_fetched_epoch(cursor.position.last_epoch.unwrap_or(-1))
                .with_partition_max_bytes(PARTITION_BYTES_MAX)
        });
        // Each broker of a KRaft cluster takes topic ids.
        let topic_id = known
            .first()
            .map(|(cursor, _)| cursor.topic_id)
            .unwrap_or_default();
        let request = FetchRequest::default()
            .with_max_wait_ms(FETCH_WAIT.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(RESPONSE_BYTES_MAX)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic_id(topic_id)
                    .with_partitions(wanted.collect()),
            ]);
        let timeout = self.0.request_timeout() + FETCH_WAIT;
        let response = self.1.send(timeout, |_| request).await?;
        // If an offset above 0 is out of range, records that were read may be gone, and the partition is read
        // again from 0. If 0 is out of range, the reading goes on at the log start.
        let (mut outcome, mut out_of_range) = (ends, Vec::new());
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let Some(asked) = known
                .iter()
                .find(|(cursor, _)| cursor.partition == data.partition_index)
            else {
                continue;
            };
            warn_if_denied(ApiKey::Fetch, data.error_code);
            match ErrorCode::from_code(data.error_code) {
                ErrorCode::None => outcome = outcome.and(self.apply(&asked.0, data)),
                ErrorCode::OffsetOutOfRange => out_of_range.push(*asked),
                code => outcome = Err(ApiError::from(code).into()),
            }
        }
        for (cursor, _) in out_of_range
            .iter()
            .filter(|(cursor, _)| cursor.position.offset > 0)
        {
            self.start_again(cursor);
        }
        out_of_range.retain(|(cursor, _)| cursor.position.offset == 0);
        // It is normal that the log starts above 0: retention removes the events of deleted segments.
        let starts = self.offsets(&out_of_range, EARLIEST, |position, _, start| {
            position.offset = start
        });
        outcome.and(starts.await)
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
                events
                    .into_iter()
                    .for_each(|(at, event)| catalog.apply(at, event));
                *position = next;
            });
        }
        Ok(())
    }

    /// Records that were read are gone, so no local segment may be deleted on their word.
    fn start_again(&self, cursor: &Cursor) {
        tracing::warn!(
            "{REMOTE_LOG_METADATA_TOPIC}-{} has lost records, and is read again",
            cursor.partition
        );
        self.change(cursor, |position, catalog| {
            (*position, *catalog) = Default::default()
        });
        self.0.has_news.notify_one();
    }

    /// Does nothing if the partition has moved on since `cursor`. It signals a catalog that has become up to
    /// date.
    fn change(&self, cursor: &Cursor, change: impl FnOnce(&mut Position, &mut Catalog)) {
        if self.0.catalogs.change(cursor, change) {
            self.0.has_news.notify_one();
        }
    }

    /// Sends ListOffsets. `note` enters each answer in its position, with the moment of the question.
    async fn offsets(
        &mut self,
        asked: &[(Cursor, i32)],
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
        let response = self.1.send(self.0.request_timeout(), |_| request).await?;
        let mut outcome = Ok(());
        for (cursor, _) in asked {
            let mut answers = response.topics.iter().flat_map(|topic| &topic.partitions);
            match answers.find(|answer| answer.partition_index == cursor.partition) {
                Some(it) if it.error_code == 0 && it.offset >= 0 => {
                    self.change(cursor, |position, _| note(position, cursor.moment, it.offset))
                }
                answer => {
                    let code = answer.map_or(-1, |it| it.error_code);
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
    pub(in crate::replica) fn has_catalog(&self) -> bool {
        self.parts
            .metadata
            .load()
            .topics
            .by_name(REMOTE_LOG_METADATA_TOPIC)
            .is_some()
    }

    /// Writes the events of one partition, and returns when the catalog has them. After a failure they may
    /// still be written, and even after later ones.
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
        let end = self.parts.producer.produce(&target, batch).await? + count;
        let cursor_past_batch = || {
            self.catalogs
                .cursor_of(key)
                .filter(|cursor| cursor.position.offset >= end)
        };
        let read = self
            .await_catalog(self.request_timeout(), cursor_past_batch)
            .await;
        Ok(read.map(drop).ok_or(ApiError::from(ErrorCode::RequestTimedOut))?)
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
