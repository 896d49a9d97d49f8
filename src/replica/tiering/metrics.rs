//! The meters and gauges of tiered storage, under the names of Kafka's MBeans.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Tiering;
use crate::metrics::Page;
use crate::remote::RemoteSegment;
use crate::remote::planner::Situation;
use crate::replica::{PartitionKey, TopicIdPartition};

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
    /// A follower joins when it begins its log at the end of a remote segment.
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
pub(super) struct Lags([u64; GAUGES.len()]);

impl Lags {
    /// `situation` is the local log with its remote segments, and `garbage` are those that are to be deleted.
    pub(super) fn of(situation: &Situation<'_>, garbage: &[Arc<RemoteSegment>]) -> Self {
        let total = |sizes: &mut dyn Iterator<Item = u64>| {
            sizes.fold([0, 0], |[bytes, count], size| [bytes + size, count + 1])
        };
        let [copy_bytes, copy_segments] = total(&mut situation.uncopied().map(|segment| segment.size_bytes));
        let [delete_bytes, delete_segments] = total(&mut garbage.iter().map(|segment| segment.size_bytes));
        let pieces = situation
            .remote
            .pieces(situation.log.log_start_offset..i64::MAX, &situation.log.epochs);
        Self([
            copy_bytes,
            copy_segments,
            delete_bytes,
            delete_segments,
            pieces.map(|piece| piece.size_bytes()).sum(),
            situation.remote.segments().count() as u64,
        ])
    }
}

#[derive(Debug, Default)]
pub(super) struct TierMeters {
    /// The empty name stands for all topics.
    counts: Mutex<BTreeMap<Arc<str>, [u64; METERS.len()]>>,
    lags: Mutex<BTreeMap<PartitionKey, (Arc<str>, Lags)>>,
}

impl TierMeters {
    pub(super) fn add(&self, topic: &Arc<str>, meter: TierMeter, amount: u64) {
        let mut counts = self.counts.lock();
        for name in [Arc::default(), topic.clone()] {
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
    pub(super) fn update_copy_lag(
        &self,
        key: PartitionKey,
        Lags([copy_bytes, copy_segments, _, _, size, count]): &Lags,
    ) {
        if let Some((_, Lags(lags))) = self.lags.lock().get_mut(&key) {
            *lags = [*copy_bytes, *copy_segments, lags[2], lags[3], *size, *count];
        }
    }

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
    pub(in crate::replica) fn collect_metrics(&self, page: &mut Page) {
        let mut counts = self.meters.counts.lock().clone();
        counts.entry(Arc::default()).or_default();
        let mut gauges = BTreeMap::from([(Arc::<str>::default(), [0; GAUGES.len()])]);
        for (topic, Lags(lags)) in self.meters.lags.lock().values() {
            for name in [Arc::default(), topic.clone()] {
                gauges
                    .entry(name)
                    .or_default()
                    .iter_mut()
                    .zip(lags)
                    .for_each(|(sum, lag)| *sum += lag);
            }
        }
        let mbean = |name| ("kafka.server", "BrokerTopicMetrics", name);
        let (counts, gauges) = (labelled(&counts), labelled(&gauges));
        for (index, name) in METERS.into_iter().enumerate() {
            page.counter(
                mbean(name),
                counts
                    .iter()
                    .map(|(keys, values)| (&keys[..], values[index] as f64)),
            );
        }
        for (index, name) in GAUGES.into_iter().enumerate() {
            page.gauge(
                mbean(name),
                gauges
                    .iter()
                    .map(|(keys, values)| (&keys[..], values[index] as f64)),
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
    let keys =
        |topic| Vec::from_iter(Some(("topic", topic)).filter(|(_, topic): &(_, &str)| !topic.is_empty()));
    by_topic
        .iter()
        .map(|(topic, values)| (keys(&**topic), values))
        .collect()
}
