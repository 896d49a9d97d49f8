//! Compares both sides record by record, for `verify` and before `recopy` deletes a topic.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;

use futures_util::{StreamExt, stream};

use crate::configs::{self, COPIED_KEYS, Retention};
use crate::error::At;
use crate::reading::records::RecordWalk;
use crate::reading::{Place, may_be, offsets, partitions_of};
use crate::{Mirror, MirrorError, MirrorResult};
use kavka_cluster_client::mirror_state::TopicEntry;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_shell::units::counted;

const PARTITIONS_AT_ONCE: usize = 4;

/// Some offsets: how many, and from where to where.
#[derive(Default)]
pub(crate) struct Tally {
    pub count: i64,
    span: Range<i64>,
}

impl Tally {
    /// The ranges must ascend.
    fn add(&mut self, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.span = if self.count == 0 {
                offsets.start
            } else {
                self.span.start
            }..offsets.end;
            self.count += offsets.end - offsets.start;
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} from {} to {}",
            counted(self.count as usize, "offset"),
            self.span.start,
            self.span.end - 1
        )
    }
}

#[derive(Default)]
pub(crate) struct Comparison {
    pub equal: usize,
    /// The source has other records there, or none although it should.
    pub only_here: Tally,
    pub missing: Tally,
    /// Retention or compaction has removed these on one side so far.
    pub cleaned_at_source: Tally,
    pub cleaned_here: Tally,
    pub lag: i64,
}

/// A partition that does not exist has no place, and an empty range.
async fn locate(
    cluster: &Cluster,
    name: &TopicPartition,
    id: &Option<String>,
) -> ClusterResult<(Option<Place>, Range<i64>)> {
    let metadata = cluster.metadata(Some(&[&name.topic])).await?;
    match Place::of(&metadata, name) {
        Err(error) if error.code() != ErrorCode::UnknownTopicOrPartition => Err(error),
        Ok(place) if may_be(metadata.topic(&name.topic)?, id) => {
            let bound = async |which| {
                offsets(cluster, std::slice::from_ref(name), which)
                    .await
                    .map(|it| it[name].max(0))
            };
            Ok((Some(place), bound(EARLIEST).await?..bound(LATEST).await?))
        }
        _ => Ok((None, 0..0)),
    }
}

impl Mirror {
    pub(crate) async fn compare_topic(
        &self,
        name: &str,
        entry: &TopicEntry,
        ends_at_promotion: bool,
    ) -> MirrorResult<Vec<(TopicPartition, Comparison)>> {
        let source = self.source.metadata(Some(&[name])).await.at_source()?;
        let copy = self.destination.metadata(Some(&[name])).await.at_destination()?;
        let mut is_compacted = false;
        for cluster in [&self.source, &self.destination.cluster] {
            let described = configs::describe(cluster, &[name], &COPIED_KEYS)
                .await
                .unwrap_or_default();
            is_compacted |= described
                .values()
                .flatten()
                .any(|values| Retention::of(values).tombstones_ms.is_some());
        }
        let sides = [source.topic(name), copy.topic(name)].into_iter().flatten();
        let names = sides
            .max_by_key(|it| it.partitions.len())
            .map(|it| partitions_of(name, it));
        let comparisons = stream::iter(names.unwrap_or_default()).map(async |name| {
            let end = self
                .state()
                .partition(&name)
                .and_then(|it| it.copy_end)
                .filter(|_| ends_at_promotion);
            let mut attempts_left = 3;
            loop {
                // A leader may move, and retention may overtake the comparison.
                match Box::pin(self.compare(&name, entry, end.map_or(i64::MAX, |it| it.offset), is_compacted))
                    .await
                {
                    Err(MirrorError::Source(_) | MirrorError::Destination(_)) if attempts_left > 0 => {
                        attempts_left -= 1
                    }
                    comparison => return Ok((name, comparison?)),
                }
                tokio::time::sleep(self.seconds(1)).await;
            }
        });
        futures_util::TryStreamExt::try_collect(comparisons.buffered(PARTITIONS_AT_ONCE)).await
    }

    async fn compare(
        &self,
        name: &TopicPartition,
        entry: &TopicEntry,
        end: i64,
        is_compacted: bool,
    ) -> MirrorResult<Comparison> {
        // The destination is asked first, so that it cannot seem to be ahead.
        let (copy, mut ours) = locate(&self.destination, name, &entry.id)
            .await
            .at_destination()?;
        let (source, theirs) = locate(&self.source, name, &entry.source_id).await.at_source()?;
        ours.end = ours.end.min(end);
        let mut found = Comparison {
            lag: (theirs.end - ours.end.max(theirs.start)).max(0),
            ..Comparison::default()
        };
        found
            .cleaned_at_source
            .add(ours.start..theirs.start.min(ours.end));
        found.cleaned_here.add(theirs.start..ours.start.min(theirs.end));
        if let (Some(source), Some(copy)) = (&source, &copy) {
            let both = ours.start.max(theirs.start)..ours.end.min(theirs.end);
            let accepts_gap = is_compacted && self.settings.accepted_gaps.matches(&name.topic);
            let mut originals = RecordWalk::new(&self.source, source, both.clone(), accepts_gap);
            let mut copies = RecordWalk::new(&self.destination, copy, both, is_compacted);
            let (mut original, mut copied) = (
                originals.next().await.at_source()?,
                copies.next().await.at_destination()?,
            );
            while original.is_some() || copied.is_some() {
                let [theirs, ours] =
                    [&original, &copied].map(|it| it.as_ref().map_or(i64::MAX, |it| it.record.offset));
                let offset = theirs.min(ours)..theirs.min(ours) + 1;
                match (theirs.cmp(&ours), is_compacted) {
                    (Ordering::Equal, _) if original == copied => {
                        found.equal += usize::from(copied.as_ref().is_some_and(|it| !it.is_marker))
                    }
                    (Ordering::Equal, _) | (Ordering::Greater, false) => found.only_here.add(offset),
                    (Ordering::Greater, true) => found.cleaned_at_source.add(offset),
                    (Ordering::Less, true) => found.cleaned_here.add(offset),
                    (Ordering::Less, false) => found.missing.add(offset),
                }
                if theirs <= ours {
                    original = originals.next().await.at_source()?;
                }
                if ours <= theirs {
                    copied = copies.next().await.at_destination()?;
                }
            }
        }
        found.only_here.add(theirs.end.max(ours.start)..ours.end);
        Ok(found)
    }
}
