//! Checks that kavka can serve the cluster's tiered topics: it reads one segment from the store with the
//! node's settings, and asks what the inter-broker principal may do with `__remote_log_metadata`.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use tokio::runtime::Handle;

use super::report::{Report, Subject, some_of};
use super::security::own_address;
use super::survey::{Survey, TIMEOUT};
use super::topics::SettingsByTopic;
use crate::CliError;
use kavka_buckets::StoreResult;
use kavka_client::Connector;
use kavka_cluster_client::Partition;
use kavka_config::{KafkaConfig, tiering};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC as TOPIC;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::{MetadataRequest, TopicName};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_record::{Batches, records_of_bounded};
use kavka_remote::catalog::Catalog;
use kavka_remote::events::Event;
use kavka_remote::store::{ReadRequest, SegmentStore};
use kavka_remote::{RemoteSegment, SegmentState};
use kavka_server::security::own_connector;

/// A topic's authorized operations have one bit for each operation's code. READ is 3, and WRITE is 4.
const READ_AND_WRITE: i32 = 1 << 3 | 1 << 4;
const INFLATED_BYTES_MAX: usize = 64 << 20;
const CATALOGS_AT_ONCE: usize = 8;
/// How long the check may read the topic in search of a segment.
const SEARCH_TIME_MAX: Duration = TIMEOUT.saturating_mul(8);
/// With this offset, `Survey::fetch` begins at the start of the log.
const LOG_START: i64 = -1;

/// Returns the store if the node is a broker with tiered storage, and reports settings that cannot work. It
/// sends the store no request yet, but must be called within a tokio runtime.
pub(super) fn open_store(config: &KafkaConfig, report: &mut Report) -> Option<SegmentStore> {
    if !config.is_broker() || !tiering::is_enabled(config) {
        return None;
    }
    match SegmentStore::new(config, None, Handle::current()) {
        Ok(store) => Some(store),
        Err(error) => {
            let fact = format!("kavka would not start, because it cannot use the remote storage: {error}");
            let advice = "Run the check as the node's user and with its environment.";
            report.obstacle(Subject::Tiering, fact, advice);
            None
        }
    }
}

pub(super) async fn check(
    config: &KafkaConfig,
    survey: &Survey,
    topics: &SettingsByTopic,
    store: Option<&SegmentStore>,
    report: &mut Report,
) {
    let tiered = topics
        .iter()
        .filter(|(_, settings)| tiering::is_tiered(&settings.overrides));
    if !tiering::is_enabled(config)
        && let Some(names) = some_of(tiered.map(|(name, _)| name))
    {
        let fact = format!(
            "The node's file has no tiered storage, but these topics are in remote storage: {names}."
        );
        report.obstacle(
            Subject::Tiering,
            fact,
            "Give it the settings of tiered storage that the other nodes have.",
        );
    }
    if let Some(store) = store {
        check_principal(config, survey, report).await;
        check_one_segment(survey, store, report).await;
    }
}

async fn check_principal(config: &KafkaConfig, survey: &Survey, report: &mut Report) {
    // Only a node that runs can be asked. `unseen` reports what the check could not look at.
    let is_allowed = if survey.lists_node() {
        may_read_and_write(config).await
    } else {
        None
    };
    match is_allowed {
        Some(true) => report.ok(Subject::Tiering, format!("The inter-broker principal may read and write {TOPIC}.")),
        Some(false) => report.obstacle(
            Subject::Tiering,
            format!("kavka reaches {TOPIC} by the inter-broker listener, whose principal may not read and write it."),
            "Allow that principal Read and Write on the topic, or make it a super user.",
        ),
        None => report.unseen(Subject::Tiering, format!("The inter-broker principal must be allowed to read and write {TOPIC}.")),
    }
}

async fn check_one_segment(survey: &Survey, store: &SegmentStore, report: &mut Report) {
    let mut found = finished_segment(survey).await;
    // This first read is only a trial. If it fails, retention may have deleted the segment a moment ago, so
    // one is chosen again. The result of the second read is the one that is reported.
    if let Ok(Some(segment)) = &found
        && read(store, segment).await.is_err()
    {
        found = finished_segment(survey).await;
    }
    match found {
        Ok(Some(segment)) => {
            let name = format!(
                "the remote segment {} of {}",
                segment.offsets.start, segment.partition
            );
            match read(store, &segment).await {
                Ok(()) => report.ok(Subject::Tiering, format!("kavka has read {name} from the store.")),
                Err(error) => report.obstacle(
                    Subject::Tiering,
                    format!("kavka cannot read {name}: {error}."),
                    "Correct the store's settings, and run the check with the node's user, directory and \
                     environment.",
                ),
            }
        }
        Ok(None) => report.unseen(
            Subject::Tiering,
            format!("The check sees no finished segment in {TOPIC}, so the store was not read."),
        ),
        Err(CliError(reason)) => report.obstacle(
            Subject::Tiering,
            format!("No remote segment was tried, because {TOPIC} cannot be read: {reason}."),
            "Run the check again with a --command-config whose user may read that topic.",
        ),
    }
}

/// Asks the running broker with its own credentials. Returns `None` if that does not show the answer.
async fn may_read_and_write(config: &KafkaConfig) -> Option<bool> {
    let connector = Connector::new("kavka-check", TIMEOUT / 2);
    let connector = own_connector(config, &config.inter_broker_listener_name, connector).ok()?;
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(TOPIC))));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let mut peer = connector.peer(own_address(config)?);
    let mut response = peer.send(TIMEOUT, |_| request.clone()).await.ok()?;
    let topic = response.topics.pop()?;
    match topic.error_code {
        // A negative value means that the broker has left the operations out.
        0 if topic.topic_authorized_operations >= 0 => {
            Some(topic.topic_authorized_operations & READ_AND_WRITE == READ_AND_WRITE)
        }
        code if code == ErrorCode::TopicAuthorizationFailed.code() => Some(false),
        _ => None,
    }
}

/// Reads the partitions of [`TOPIC`] until one lists a live segment, and returns the newest of these. A
/// segment is live if its copy has finished and its topic still exists.
async fn finished_segment(survey: &Survey) -> Result<Option<Arc<RemoteSegment>>, CliError> {
    let (topics, began) = (&survey.metadata().topics, Instant::now());
    let Some(Ok(topic)) = topics.get(TOPIC) else {
        return Ok(None);
    };
    let mut catalogs = stream::iter(&topic.partitions)
        .map(|partition| read_catalog(survey, partition, began))
        .buffered(CATALOGS_AT_ONCE);
    while let Some(catalog) = catalogs.next().await.transpose()? {
        let is_live = |segment: &&Arc<RemoteSegment>| {
            segment.state == SegmentState::CopyFinished
                && matches!(topics.get(&*segment.partition.topic), Some(Ok(topic)) if topic.id == segment.topic_id)
        };
        let live = catalog.logs().flat_map(|(_, log)| log.segments()).filter(is_live);
        if let Some(newest) = live.max_by_key(|segment| segment.began_ms) {
            return Ok(Some(newest.clone()));
        }
    }
    Ok(None)
}

/// Replays the events in one partition of [`TOPIC`]. `began` is when the whole search began.
async fn read_catalog(survey: &Survey, partition: &Partition, began: Instant) -> Result<Catalog, CliError> {
    let mut catalog = Catalog::default();
    // The end is the first high watermark that is seen, so that a topic that keeps growing does not keep the
    // check busy.
    let (mut offset, mut end) = (LOG_START, i64::MAX);
    while offset < end {
        if began.elapsed() > SEARCH_TIME_MAX {
            refuse!("it takes too long");
        }
        let (bytes, high_watermark) = survey
            .fetch(TOPIC, partition.index, partition.leader, offset)
            .await?;
        if bytes.is_empty() {
            break;
        }
        end = end.min(high_watermark);
        for (header, batch) in Batches::of_bytes(&bytes).map_while(Result::ok) {
            let records = records_of_bounded(&batch, INFLATED_BYTES_MAX).map_err(CliError::new)?;
            let values = records.map_while(Result::ok).filter_map(|record| record.value);
            for event in values.filter_map(|value| Event::decode(&value)) {
                // The offset need not be exact, because the check does not use the positions of events.
                catalog.apply(offset, event);
            }
            offset = header.next_offset();
        }
    }
    Ok(catalog)
}

/// Reads from the segment's records, indexes and manifest: the first batches, and what a new follower would
/// need.
async fn read(store: &SegmentStore, segment: &Arc<RemoteSegment>) -> StoreResult<()> {
    let request = ReadRequest {
        segment,
        offsets: segment.offsets.clone(),
        max_bytes: 1,
        min_one_batch: true,
        next: None,
    };
    poll_fn(|context| store.poll_read(&request, context.waker())).await?;
    store.state_at_end(segment).await.map(drop)
}
