//! Prepares the comparison of many partitions with a few requests, so that a short log needs none of its own.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};

use super::{Extent, Topics};
use crate::Mirror;
use kavka_cluster_client::mirror_state::{Phase, TopicEntry};
use kavka_cluster_client::{ByPartition, Cluster, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_copying::configs::{COPIED_KEYS, Retention, Values, is_compacted};
use kavka_copying::reading::session::fetch_together;
use kavka_copying::reading::{Place, answer_for, may_be, spans};
use kavka_copying::retention::remembered;
use kavka_copying::{At, CopyResult, configs};
use kavka_protocol::ErrorCode;

/// With the next, this keeps the first batches of each side at about 32 MiB.
pub(super) const PAIRS_AT_ONCE: usize = 500;
const FIRST_BYTES: i32 = 64 << 10;
const SOURCE: usize = 0;
const COPY: usize = 1;

/// What compaction may have removed from a topic.
#[derive(Clone, Copy)]
pub(super) struct Cleaning {
    pub is_at_source: bool,
    /// If the copy may be compacted, its tombstones from before this time may have expired.
    pub horizon_here_ms: Option<i64>,
    /// The topic was promoted so long ago that its own tombstones may have removed records, and then expired.
    pub may_leave_no_trace: bool,
}

/// A partition at the source and at the destination. Where it does not exist, it has no place and no offsets.
pub(super) struct Pair {
    pub places: [Option<Place>; 2],
    pub spans: [Range<i64>; 2],
    /// They begin at the first of the shared offsets, and are empty if that fetch has failed.
    pub first_batches: [Bytes; 2],
    pub cleaning: Cleaning,
}

impl Pair {
    pub fn shared_offsets(&self) -> Range<i64> {
        let [theirs, ours] = &self.spans;
        ours.start.max(theirs.start)..ours.end.min(theirs.end)
    }
}

/// What one cluster says of some partitions.
struct Side {
    metadata: Metadata,
    configs: BTreeMap<String, ClusterResult<Values>>,
    spans: ByPartition<Range<i64>>,
}

impl Side {
    async fn read(cluster: &Cluster, names: &[TopicPartition]) -> ClusterResult<Self> {
        let mut topics = Vec::from_iter(names.iter().map(|it| &*it.topic));
        topics.dedup();
        let metadata = cluster.metadata(Some(&topics)).await?;
        let with_leader = Vec::from_iter(
            names
                .iter()
                .filter(|it| Place::of(&metadata, it).is_ok())
                .cloned(),
        );
        Ok(Self {
            metadata,
            configs: configs::describe(cluster, &topics, &COPIED_KEYS).await?,
            spans: spans(cluster, &with_leader).await?,
        })
    }

    fn locate(
        &self,
        name: &TopicPartition,
        id: &Option<String>,
    ) -> ClusterResult<(Option<Place>, Range<i64>)> {
        match Place::of(&self.metadata, name) {
            Err(error) if error.code() != ErrorCode::UnknownTopicOrPartition => Err(error),
            Ok(place) if may_be(self.metadata.topic(&name.topic)?, id) => {
                let span = answer_for(&self.spans, name)?;
                Ok((Some(place), span.start.max(0)..span.end))
            }
            _ => Ok((None, 0..0)),
        }
    }

    fn configs_of(&self, topic: &str) -> Option<&Values> {
        self.configs.get(topic)?.as_ref().ok()
    }
}

/// A source that is ahead is asked even if nothing can be compared, since only a fetch shows a denial.
async fn first_batches(cluster: &Cluster, pairs: &[CopyResult<Pair>], side: usize) -> ByPartition<Bytes> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for pair in pairs.iter().flatten() {
        let (shared, [theirs, ours]) = (pair.shared_offsets(), &pair.spans);
        let offset = match shared.is_empty() {
            false => Some(shared.start),
            true => (side == SOURCE && theirs.end > ours.end).then_some(theirs.end),
        };
        if let (Some(place), Some(offset)) = (&pair.places[side], offset) {
            by_leader.entry(place.leader).or_default().push((place, offset));
        }
    }
    let fetches = by_leader.into_values().map(|wanted| {
        let bytes_max = FIRST_BYTES * wanted.len() as i32;
        fetch_together(cluster, wanted, bytes_max, FIRST_BYTES, Duration::ZERO)
    });
    let answers = join_all(fetches)
        .await
        .into_iter()
        .flatten()
        .flat_map(|it| it.partitions);
    answers
        .map(|(name, it)| (name, it.map(|it| it.batches)))
        .collect()
}

impl Mirror {
    /// Returns one result for each of `names`, which must be sorted.
    pub(super) async fn pairs(
        &self,
        names: &[TopicPartition],
        topics: &Topics,
        extent: Extent,
    ) -> Vec<CopyResult<Pair>> {
        // The destination is asked first, so that it cannot seem to be ahead.
        let copy = Box::pin(Side::read(&self.destination, names)).await;
        let source = Box::pin(Side::read(&self.source, names)).await;
        let pair = |name: &TopicPartition| {
            let copy = copy.as_ref().map_err(Clone::clone).at_destination()?;
            let source = source.as_ref().map_err(Clone::clone).at_source()?;
            let entry = &topics[&*name.topic];
            let (here, mut ours) = copy.locate(name, &entry.id).at_destination()?;
            let (there, theirs) = source.locate(name, &entry.source_id).at_source()?;
            let end = self.state().partition(name).and_then(|it| it.copy_end);
            if let Some(end) = end.filter(|_| extent == Extent::UpToPromotion) {
                ours.end = ours.end.min(end.offset);
            }
            CopyResult::Ok(Pair {
                places: [there, here],
                spans: [theirs, ours],
                first_batches: Default::default(),
                cleaning: self.cleaning_of(&name.topic, entry, [source, copy]),
            })
        };
        let mut pairs = Vec::from_iter(names.iter().map(pair));
        let (mut originals, mut copies) = join(
            first_batches(&self.source, &pairs, SOURCE),
            first_batches(&self.destination, &pairs, COPY),
        )
        .await;
        for (name, pair) in names.iter().zip(&mut pairs) {
            let fetched = [
                originals.remove(name).map(At::at_source),
                copies.remove(name).map(At::at_destination),
            ];
            match (&mut *pair, fetched) {
                (_, [Some(Err(error)), _]) if error.is_denial() => *pair = Err(error),
                // After any other error, the walk over that log fetches it again.
                (Ok(pair), fetched) => {
                    pair.first_batches = fetched.map(|it| it.and_then(Result::ok).unwrap_or_default())
                }
                (Err(_), _) => {}
            }
        }
        pairs
    }

    fn cleaning_of(&self, name: &str, entry: &TopicEntry, [source, copy]: [&Side; 2]) -> Cleaning {
        let none = Values::new();
        let ours = copy.configs_of(name).unwrap_or(&none);
        let theirs = source.configs_of(name).unwrap_or(ours);
        let promoted_ms = match entry.phase {
            Phase::Promoted { at_ms } => Some(at_ms),
            _ => None,
        };
        let remembered = remembered(&self.state(), name);
        let may_have_been_chosen = promoted_ms.is_some() && !is_compacted(&remembered.configs);
        // A policy that only the copy has is stale, unless the user has chosen it.
        let may_compact =
            is_compacted(theirs) || is_compacted(&self.settings.topic_configs) || may_have_been_chosen;
        let tombstones_ms = [theirs, ours]
            .into_iter()
            .filter_map(|it| Retention::of(it).tombstones_ms)
            .min();
        // Half of the time is left for the difference between the clocks.
        let horizon_ms = tombstones_ms.map(|ms| self.clock.now_ms().saturating_sub(ms / 2));
        Cleaning {
            is_at_source: tombstones_ms.is_some() || remembered.had_stale_policy,
            horizon_here_ms: horizon_ms.filter(|_| may_compact),
            may_leave_no_trace: promoted_ms.is_some() && promoted_ms <= horizon_ms,
        }
    }
}
