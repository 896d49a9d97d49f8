//! Writes a dead letter for each record that is stored as "archiving", and then archives it (KIP-1191).
//!
//! A record stays in that state for as long as its letter may still be written, also while the topic is
//! missing or not set up for dead letters. Apache Kafka archives it without a letter then. A letter is given
//! up only if the group no longer names a topic. After a failure or a fail-over a letter may be written
//! twice.
//!
//! A letter may carry a copy of the original record's key and value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::service::SharePartitionService;
use super::share_partition::SharePartition;
use super::window::{Cause, DeadLetter};
use kavka_concepts::node_report::DeadLetterObstacle;
use kavka_config::{KafkaConfig, TAKES_DEAD_LETTERS};
use kavka_io::backoff::Backoff;
use kavka_log::FetchIsolation;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{CreateTopicsRequest, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_record::effort::{Allowance, Effort, EffortMeter};
use kavka_record::reader::RecordReader;
use kavka_record::{BatchBuilder, BatchOptions, HeaderRef, RecordError, check_crc};
use kavka_replica::TopicIdPartition;
use kavka_telemetry::{info, warn};

const LETTERS_IN_BATCH_MAX: usize = 1000;
/// A batch grows beyond this size only for a single large record.
const BATCH_BYTES: usize = 1024 * 1024;
const BACKOFF: Backoff = Backoff::new(50, 2000);
/// While letters cannot be written, the log first says so after this many failed attempts.
const ATTEMPTS_BEFORE_WARNING: u32 = 6;
/// The warning is repeated after this many more.
const ATTEMPTS_BETWEEN_WARNINGS: u32 = 30;

/// The keys and values of the original records, by offset.
type Copies = BTreeMap<i64, (Option<Bytes>, Option<Bytes>)>;

/// Why an attempt to write letters has failed, for the log and for the broker's report.
pub(super) struct FailedAttempt {
    error: ApiError,
    pub(super) obstacle: DeadLetterObstacle,
}

impl From<ApiError> for FailedAttempt {
    fn from(error: ApiError) -> Self {
        let cause = error.message_or_default().trim_end_matches('.').to_owned();
        Self {
            error,
            obstacle: DeadLetterObstacle::Other(cause),
        }
    }
}

fn unfit(topic: &str, why: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, format!("Topic {topic} {why}."))
}

/// Passes if the topic takes dead letters, or if it is missing and the broker may create it.
pub(super) fn check_topic(
    config: &KafkaConfig,
    image: &MetadataImage,
    name: &str,
) -> Result<(), FailedAttempt> {
    let prefix: String = config
        .get("errors.deadletterqueue.topic.name.prefix")
        .unwrap_or_default();
    if !name.starts_with(&prefix) || name.starts_with("__") {
        return Err(unfit(name, &format!("must begin with '{prefix}' and not with '__'")).into());
    }
    let overrides = image.configs.topic_overrides(name);
    let is_enabled = overrides
        .get(TAKES_DEAD_LETTERS)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let may_create: bool = config
        .get("errors.deadletterqueue.auto.create.topics.enable")
        .unwrap_or_default();
    let (error, obstacle) = match image.topics.by_name(name) {
        None if !may_create => (unfit(name, "does not exist"), DeadLetterObstacle::TopicMissing),
        Some(_) if !is_enabled => (
            unfit(name, &format!("needs {TAKES_DEAD_LETTERS}=true")),
            DeadLetterObstacle::TopicNotEnabled,
        ),
        _ => return Ok(()),
    };
    Err(FailedAttempt { error, obstacle })
}

/// The task that writes the letters of `source` until none is left.
pub(super) async fn write_all(service: Arc<SharePartitionService>, source: Arc<SharePartition>) {
    let writer = LetterWriter { service, source };
    let (group, partition) = (
        &*writer.source.key.group_id,
        writer.source.partition.topic_partition(),
    );
    let (mut failures, mut logged_cause) = (0, None);
    while let Some(letters) = writer.next_letters() {
        let written = writer.write_some(&letters).await;
        writer.note_obstacle(written.as_ref().err());
        match written {
            Ok(count) => {
                failures = 0;
                if logged_cause.take().is_some() {
                    info!(group, %partition, "dead letters no longer wait");
                }
                if let Some(window) = writer.source.state.lock().open_window() {
                    window.archive(&letters[..count]);
                }
                writer.source.wake_keeper.notify_one();
            }
            Err(FailedAttempt { error, .. }) => {
                // Once a cause is logged, a different one is logged at once, because an operator who has
                // mended the first looks for the next.
                let is_new_cause = logged_cause.as_ref().is_some_and(|logged| *logged != error);
                let is_warning_due = failures % ATTEMPTS_BETWEEN_WARNINGS == ATTEMPTS_BEFORE_WARNING;
                if is_new_cause || is_warning_due {
                    warn!(group, %partition, %error, "dead letters wait, and so may the group");
                    logged_cause = Some(error);
                }
                tokio::time::sleep(BACKOFF.delay(failures)).await;
                failures = failures.wrapping_add(1);
            }
        }
    }
}

/// True if the same batch would be refused again.
fn is_about_content(error: &ApiError) -> bool {
    use ErrorCode::{InvalidRecord, MessageTooLarge, RecordListTooLarge};
    matches!(error.code, InvalidRecord | MessageTooLarge | RecordListTooLarge)
}

struct LetterWriter {
    service: Arc<SharePartitionService>,
    source: Arc<SharePartition>,
}

impl LetterWriter {
    /// Returns `None` when the window is closed or no letter is left. In the latter case it tells the keeper
    /// that this writer ends.
    fn next_letters(&self) -> Option<Vec<DeadLetter>> {
        let mut state = self.source.state.lock();
        let letters = Vec::from_iter(state.open_window()?.dead_letters().take(LETTERS_IN_BATCH_MAX));
        if letters.is_empty() {
            (state.is_writing_letters, state.letter_obstacle) = (false, None);
            self.source.wake_keeper.notify_one();
            return None;
        }
        Some(letters)
    }

    /// Keeps the latest obstacle for the broker's report, with the time of the first failure in a row. A
    /// success clears both.
    fn note_obstacle(&self, failed: Option<&FailedAttempt>) {
        let now_ms = self.service.parts.clock.monotonic_ms();
        let known = &mut self.source.state.lock().letter_obstacle;
        let since_ms = known.as_ref().map_or(now_ms, |(since_ms, _)| *since_ms);
        *known = failed.map(|failed| (since_ms, failed.obstacle.clone()));
    }

    /// Returns how many of the first letters are written or given up.
    async fn write_some(&self, letters: &[DeadLetter]) -> Result<usize, FailedAttempt> {
        let settings = self.service.settings_of(&self.source.key.group_id);
        let Some(topic) = settings.dead_letter_topic() else {
            return Ok(self.give_up(letters));
        };
        let image = self.service.parts.metadata.image();
        let (target, size_max) = self.find_target(&image, topic).await?;
        let (copies, covered) = match settings.copies_records_to_letters() {
            true => self
                .copy_records(letters, size_max)
                .await
                .map_err(ApiError::from)?,
            false => (Copies::new(), letters.len()),
        };
        let letters = &letters[..covered];
        let mut written = self.produce(&target, letters, &copies, size_max).await;
        // One record may spoil a batch. So the first letter is tried alone, and then without its copy.
        let first = &letters[..1];
        if written.as_ref().is_err_and(is_about_content) {
            written = self.produce(&target, first, &copies, size_max).await;
        }
        if written.as_ref().is_err_and(is_about_content) {
            written = self.produce(&target, first, &Copies::new(), size_max).await;
        }
        Ok(written.map_err(|error| match is_about_content(&error) {
            true => unfit(
                topic,
                "refuses a letter; it must not be compacted, nor its max.message.bytes tiny",
            ),
            false => error,
        })?)
    }

    /// Logs and counts the letters that will never be written, and returns their number.
    fn give_up(&self, letters: &[DeadLetter]) -> usize {
        let (group, partition) = (
            &*self.source.key.group_id,
            self.source.partition.topic_partition(),
        );
        let (first_offset, count) = (letters[0].offset, letters.len());
        warn!(
            group, %partition, first_offset, count,
            "dead letters are given up, because the group has no topic for them any more"
        );
        self.service.meters.dropped_letters.add(count);
        count
    }

    /// Returns the partition for the letters, and the size of the largest batch that it takes. If the topic
    /// is missing, this asks for its creation and fails, so that a later attempt finds it.
    async fn find_target(
        &self,
        image: &MetadataImage,
        name: &str,
    ) -> Result<(TopicIdPartition, usize), FailedAttempt> {
        let config = self.service.parts.config.load();
        check_topic(&config, image, name)?;
        let Some(topic) = image.topics.by_name(name) else {
            self.create_topic(name, config.request_timeout_ms).await?;
            return Err(unfit(name, "is being created").into());
        };
        let overrides = image.configs.topic_overrides(name);
        let own = |key| overrides.get(key).map(|text: &String| text.trim());
        let size_max = own("max.message.bytes").and_then(|text| text.parse().ok());
        let size_max = size_max.unwrap_or(config.log_config.max_message_bytes.max(0) as usize);
        let index = self.source.key.partition % topic.partitions.len().max(1) as i32;
        Ok((
            TopicIdPartition::new(topic.id, topic.name.clone(), index),
            size_max,
        ))
    }

    /// The topic gets the cluster's default numbers of partitions and replicas, for which -1 stands.
    async fn create_topic(&self, name: &str, timeout_ms: i32) -> Result<(), ApiError> {
        let config = |(name, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(name))
                .with_value(Some(StrBytes::from_static_str(value)))
        };
        let configs = [
            (TAKES_DEAD_LETTERS, "true"),
            ("message.timestamp.type", "CreateTime"),
        ];
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(configs.map(config).to_vec());
        let request = CreateTopicsRequest::default()
            .with_timeout_ms(timeout_ms)
            .with_topics(vec![topic]);
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        let response = self.service.parts.controller.send(timeout, |_| request).await?;
        response.topics.iter().try_for_each(|topic| {
            let message = topic.error_message.as_ref().map(ToString::to_string);
            ApiError::check(topic.error_code).map_err(|error| ApiError { message, ..error })
        })
    }

    /// Returns the copies, and for how many of the first letters they were looked for.
    async fn copy_records(
        &self,
        letters: &[DeadLetter],
        size_max: usize,
    ) -> Result<(Copies, usize), ErrorCode> {
        let (source, offsets) = (
            self.source.clone(),
            Vec::from_iter(letters.iter().map(|letter| letter.offset)),
        );
        let log_dir = source.partition.log().parent_dir();
        // Inflating batches can be long work. So `run_long` runs `copy` off the workers, with a limited
        // effort first, and without a limit if that was not enough. It returns `None` if the node shuts down.
        let copy = move |effort: Effort| {
            effort.attempt(|allowance| read_copies(&source, &offsets, size_max, allowance))
        };
        match self.service.parts.replicas.gate().run_long(&log_dir, copy).await {
            // The first record is deleted or damaged. Its letter goes out alone, with only its headers.
            Some(Err(ErrorCode::OffsetOutOfRange | ErrorCode::CorruptMessage)) => Ok((Copies::new(), 1)),
            copied => copied.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)),
        }
    }

    /// Writes as many of the first letters as fit into one batch, and returns their number.
    async fn produce(
        &self,
        target: &TopicIdPartition,
        letters: &[DeadLetter],
        copies: &Copies,
        size_max: usize,
    ) -> Result<usize, ApiError> {
        let batch = self.build_batch(letters, copies, size_max.min(BATCH_BYTES));
        let count = batch.count() as usize;
        let batch = batch.build().map_err(|_| ErrorCode::InvalidRecord)?;
        let written = self.service.parts.producer.produce(target, batch).await;
        let meters = &self.source.group_meters;
        meters.letter_requests.count(written.is_err());
        written?;
        meters.letters.add(count);
        Ok(count)
    }

    fn build_batch(&self, letters: &[DeadLetter], copies: &Copies, size_max: usize) -> BatchBuilder {
        let name = self.source.partition.topic_partition();
        let (partition, now_ms) = (name.partition.to_string(), self.service.parts.clock.now_ms());
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for letter in letters {
            let (offset, delivery_count) = (letter.offset.to_string(), letter.delivery_count.to_string());
            let message = match letter.cause {
                Cause::Rejected => "Offset rejected by client.",
                Cause::DeliveryCountLimit => "Offset delivery count exceeded the threshold.",
            };
            let headers: [(&str, &str); 6] = [
                ("__dlq.errors.topic", &name.topic),
                ("__dlq.errors.partition", &partition),
                ("__dlq.errors.offset", &offset),
                ("__dlq.errors.group", &self.source.key.group_id),
                ("__dlq.errors.delivery.count", &delivery_count),
                ("__dlq.errors.message", message),
            ];
            let headers: [HeaderRef<'_>; 6] =
                headers.map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
            let copy = copies.get(&letter.offset);
            let (key, value) = copy.map_or((None, None), |(key, value)| (key.as_deref(), value.as_deref()));
            if !batch.is_empty() && !batch.has_room_for(size_max, now_ms, key, value, &headers) {
                break;
            }
            batch.append(now_ms, key, value, &headers);
        }
        batch
    }
}

/// Reads the log once. Returns the copies, and for how many of the first offsets that was enough.
fn read_copies(
    source: &Arc<SharePartition>,
    offsets: &[i64],
    size_max: usize,
    allowance: &Allowance,
) -> Result<(Copies, usize), ErrorCode> {
    let mut collector = CopyCollector {
        copies: Copies::new(),
        size_max,
        room: size_max.min(BATCH_BYTES),
    };
    let mut covered = 0;
    let batches = source.batches_from(offsets[0], FetchIsolation::HighWatermark)?;
    let mut batches = batches.ok_or(ErrorCode::OffsetOutOfRange)?;
    while covered < offsets.len()
        && collector.room > 0
        && let Some(batch) = batches.next()?
    {
        let left = &offsets[covered..];
        let wanted = &left[..left.partition_point(|offset| *offset < batch.span.offsets.end)];
        if !wanted.is_empty() {
            let passed = collector.copy_from_batch(&batch.read()?, wanted, allowance);
            // A damaged batch is passed too. The letters for its records then have only their headers.
            covered += passed.unwrap_or(wanted.len());
        }
    }
    // The first letter always goes out, if need be without a copy, so that the writer makes progress.
    Ok((collector.copies, covered.max(1)))
}

struct CopyCollector {
    copies: Copies,
    /// A record whose key and value together are larger gets no copy.
    size_max: usize,
    /// The bytes that are left for further copies.
    room: usize,
}

impl CopyCollector {
    /// Returns how many of the wanted offsets it has passed. It stops when the copies have used up `room`.
    fn copy_from_batch(
        &mut self,
        batch: &[u8],
        wanted: &[i64],
        allowance: &Allowance,
    ) -> Result<usize, RecordError> {
        check_crc(batch)?;
        let compression = kavka_record::BatchHeader::parse(batch)?.compression()?;
        let meter = EffortMeter::for_reading(allowance, compression);
        let record_size_max = i32::MAX;
        let mut reader = RecordReader::limited(batch, Some(meter), record_size_max)?;
        while let Some(record) = reader.next_record()? {
            let Ok(index) = wanted.binary_search(&record.offset) else {
                continue;
            };
            let kept = record.keep(self.size_max)?;
            // The size of a null is -1.
            let size = kept.shape.key_size.max(0) as usize + kept.shape.value_size.max(0) as usize;
            if size <= self.size_max {
                self.room = self.room.saturating_sub(size);
                self.copies
                    .insert(wanted[index], (kept.record.key, kept.record.value));
            }
            let passed = index + 1;
            if self.room == 0 || passed == wanted.len() {
                return Ok(passed);
            }
        }
        Ok(wanted.len())
    }
}
