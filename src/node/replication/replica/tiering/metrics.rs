//! The meters and gauges of tiered storage, under the names of Kafka's MBeans.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Tiering;
use crate::{PartitionKey, TopicIdPartition};
use kavka_metrics::Page;
use kavka_remote::RemoteSegment;
use kavka_remote::planner::Situation;

/// In the order of [`METERS`].
#[derive(Debug, Clone, Copy)]
pub(super) enum TierMeter {
    CopyBytes,
    CopyRequests,
    CopyErrors,
    FetchBytes,
    FetchRequests,
    FetchErrors,
    DeleteRequests,
    DeleteErrors,
    /// The attempts of followers to begin their logs at the end of a remote segment.
    JoinRequests,
    JoinErrors,
}

const METERS: [&str; 10] = [
    "RemoteCopyBytesPerSec",
    "RemoteCopyRequestsPerSec",
    "RemoteCopyErrorsPerSec",
    "RemoteFetchBytesPerSec",
    "RemoteFetchRequestsPerSec",
    "RemoteFetchErrorsPerSec",
    "RemoteDeleteRequestsPerSec",
    "RemoteDeleteErrorsPerSec",
    "BuildRemoteLogAuxStateRequestsPerSec",
    "BuildRemoteLogAuxStateErrorsPerSec",
];
const GAUGES: [&str; 6] = [
    "RemoteCopyLagBytes",
    "RemoteCopyLagSegments",
    "RemoteDeleteLagBytes",
    "RemoteDeleteLagSegments",
    "RemoteLogSizeBytes",
    "RemoteLogMetadataCount",
];

/// The [`GAUGES`] of a partition that this broker leads.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lags {
    copy_bytes: u64,
    copy_segments: u64,
    delete_bytes: u64,
    delete_segments: u64,
    remote_bytes: u64,
    remote_segments: u64,
}

impl Lags {
    /// `situation` is the local log with its remote segments, and `garbage` are those that are to be deleted.
    pub(super) fn of(situation: &Situation<'_>, garbage: &[Arc<RemoteSegment>]) -> Self {
        // Remote segments may overlap. Their pieces have each offset of the log at most once.
        let pieces = situation
            .remote
            .pieces(situation.log.log_start_offset..i64::MAX, &situation.log.epochs);
        Self {
            copy_bytes: situation.uncopied().map(|segment| segment.size_bytes).sum(),
            copy_segments: situation.uncopied().count() as u64,
            delete_bytes: garbage.iter().map(|segment| segment.size_bytes).sum(),
            delete_segments: garbage.len() as u64,
            remote_bytes: pieces.map(|piece| piece.size_bytes()).sum(),
            remote_segments: situation.remote.segments().count() as u64,
        }
    }

    /// In the order of [`GAUGES`].
    fn values(&self) -> [u64; GAUGES.len()] {
        [
            self.copy_bytes,
            self.copy_segments,
            self.delete_bytes,
            self.delete_segments,
            self.remote_bytes,
            self.remote_segments,
        ]
    }
}

/// The key of the sum over all topics. No topic has an empty name.
fn all_topics() -> Arc<str> {
    Arc::default()
}

#[derive(Debug, Default)]
pub(super) struct TierMeters {
    counts: Mutex<BTreeMap<Arc<str>, [u64; METERS.len()]>>,
    lags: Mutex<BTreeMap<PartitionKey, (Arc<str>, Lags)>>,
}

impl TierMeters {
    pub(super) fn add(&self, topic: &Arc<str>, meter: TierMeter, amount: u64) {
        let mut counts = self.counts.lock();
        for name in [all_topics(), topic.clone()] {
            counts.entry(name).or_default()[meter as usize] += amount;
        }
    }

    pub(super) fn set_lags(&self, id: &TopicIdPartition, lags: Option<Lags>) {
        match lags {
            Some(lags) => self
                .lags
                .lock()
                .insert(id.key(), (id.topic_partition.topic.clone(), lags)),
            None => self.lags.lock().remove(&id.key()),
        };
    }

    /// Takes over all gauges but the two of the delete lag. A copy job calls this before each segment, and
    /// does not know what is to be deleted.
    pub(super) fn update_copy_lag(&self, key: PartitionKey, new: &Lags) {
        if let Some((_, lags)) = self.lags.lock().get_mut(&key) {
            *lags = Lags {
                delete_bytes: lags.delete_bytes,
                delete_segments: lags.delete_segments,
                ..*new
            };
        }
    }

    /// Drops the lags of the partitions that `has_partition` denies, and the counts of the topics that
    /// `has_topic` denies. The counts of [`all_topics`] always stay.
    pub(super) fn keep(
        &self,
        has_partition: impl Fn(&PartitionKey) -> bool,
        has_topic: impl Fn(&str) -> bool,
    ) {
        self.lags.lock().retain(|key, _| has_partition(key));
        self.counts
            .lock()
            .retain(|topic, _| topic.is_empty() || has_topic(topic));
    }
}

impl Tiering {
    pub(crate) fn collect_metrics(&self, page: &mut Page) {
        let mut counts = self.meters.counts.lock().clone();
        counts.entry(all_topics()).or_default();
        let mut gauges = BTreeMap::from([(all_topics(), [0_u64; GAUGES.len()])]);
        for (topic, lags) in self.meters.lags.lock().values() {
            for name in [all_topics(), topic.clone()] {
                let sums = gauges.entry(name).or_default();
                for (sum, value) in sums.iter_mut().zip(lags.values()) {
                    *sum += value;
                }
            }
        }
        let mbean = |name| ("kafka.server", "BrokerTopicMetrics", name);
        let (counts, gauges) = (labelled(&counts), labelled(&gauges));
        for (index, name) in METERS.into_iter().enumerate() {
            page.counter(
                mbean(name),
                counts
                    .iter()
                    .map(|(labels, values)| (&labels[..], values[index] as f64)),
            );
        }
        for (index, name) in GAUGES.into_iter().enumerate() {
            page.gauge(
                mbean(name),
                gauges
                    .iter()
                    .map(|(labels, values)| (&labels[..], values[index] as f64)),
            );
        }
        page.value(
            ("kavka.server", "RemoteCache", "bytes"),
            self.parts.store.cached_bytes() as f64,
        );
    }
}

/// Gives each topic its label, and the sum of all topics none.
fn labelled<T>(by_topic: &BTreeMap<Arc<str>, T>) -> Vec<(Vec<(&str, &str)>, &T)> {
    by_topic
        .iter()
        .map(|(topic, values)| match topic.is_empty() {
            true => (Vec::new(), values),
            false => (vec![("topic", &**topic)], values),
        })
        .collect()
}
