//! Compares both sides record by record, for `verify` and before `recopy` deletes a topic.

mod compaction;

use std::fmt;
use std::ops::Range;

use futures_util::{StreamExt, stream};

use crate::completeness::{Judgement, Kind, Part};
use crate::configs::{self, COPIED_KEYS, Retention, is_compacted};
use crate::error::At;
use crate::reading::records::{Content, RecordWalk};
use crate::reading::{Place, may_be, offsets, partitions_of};
use crate::retention::remembered;
use crate::{Mirror, MirrorError, MirrorResult};
use compaction::Doubts;
use kavka_cluster_client::mirror_state::{Phase, TopicEntry};
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_shell::units::counted;

const PARTITIONS_AT_ONCE: usize = 4;
/// This keeps the comparison of one partition at about 40 MB. A log with more doubts is walked again.
const DOUBTS_MAX: usize = 800_000;
/// So often a comparison follows a growing copy to its new end.
const CHASES_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    UpToPromotion,
    WholeLog,
}

/// What compaction may have removed from a topic.
#[derive(Clone, Copy)]
struct Cleaning {
    is_at_source: bool,
    /// If the copy may be compacted, its tombstones from before this time may have expired.
    horizon_here_ms: Option<i64>,
    /// The topic was promoted so long ago that its own tombstones may have removed records, and then expired.
    may_leave_no_trace: bool,
}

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
    pub cleaned_here: i64,
    pub lag: i64,
}

impl Comparison {
    /// Counts one offset, which at least one side has.
    fn count(&mut self, at: i64, sides: [Option<&Content>; 2], cleaning: Cleaning, doubts: &mut Doubts) {
        let offset = at..at + 1;
        match sides {
            [Some(original), Some(copied)] if original == copied => {
                self.equal += usize::from(!copied.is_marker)
            }
            [None, _] if cleaning.is_at_source => self.cleaned_at_source.add(offset),
            [None, _] | [_, Some(_)] => self.only_here.add(offset),
            [Some(_), None] if cleaning.horizon_here_ms.is_none() => self.missing.add(offset),
            [Some(original), None] => {
                self.cleaned_here += 1;
                doubts.copy_lacks(original);
            }
        }
        if let ([_, Some(copied)], Some(_)) = (sides, cleaning.horizon_here_ms) {
            doubts.copy_has(copied);
        }
    }

    /// Tells `judgement` of the differences that no cleaning explains, and returns them too.
    pub fn judge(&self, name: &TopicPartition, judgement: &mut Judgement) -> Vec<String> {
        let tallies = [
            ("the source has other records or none at", &self.only_here),
            ("the destination lacks", &self.missing),
        ];
        let faults = tallies.into_iter().filter(|(_, tally)| tally.count > 0);
        let faults = Vec::from_iter(faults.map(|(what, tally)| format!("{name}: {what} {tally}.")));
        faults
            .iter()
            .for_each(|it| judgement.add(Kind::Missing, Part::Records, it));
        faults
    }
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
        extent: Extent,
    ) -> MirrorResult<Vec<(TopicPartition, Comparison)>> {
        let source = self.source.metadata(Some(&[name])).await.at_source()?;
        let copy = self.destination.metadata(Some(&[name])).await.at_destination()?;
        let cleaning = self.cleaning_of(name, entry).await?;
        let sides = [source.topic(name), copy.topic(name)].into_iter().flatten();
        let names = sides
            .max_by_key(|it| it.partitions.len())
            .map(|it| partitions_of(name, it));
        let comparisons = stream::iter(names.unwrap_or_default()).map(async |name| {
            let end = self
                .state()
                .partition(&name)
                .and_then(|it| it.copy_end)
                .filter(|_| extent == Extent::UpToPromotion);
            let mut attempts_left = 3;
            loop {
                // A leader may move, and retention may overtake the comparison.
                match Box::pin(self.compare(&name, entry, end.map_or(i64::MAX, |it| it.offset), cleaning))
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

    async fn cleaning_of(&self, name: &str, entry: &TopicEntry) -> MirrorResult<Cleaning> {
        let read = async |cluster: &Cluster| {
            let described = configs::describe(cluster, &[name], &COPIED_KEYS).await;
            described.map(|all| all.into_values().flatten().next())
        };
        let theirs = read(&self.source).await.at_source()?;
        let ours = read(&self.destination)
            .await
            .at_destination()?
            .unwrap_or_default();
        let theirs = theirs.unwrap_or_else(|| ours.clone());
        let promoted_ms = match entry.phase {
            Phase::Promoted { at_ms } => Some(at_ms),
            _ => None,
        };
        // A policy that only the copy has is stale, unless the user has chosen it.
        let may_compact =
            is_compacted(&theirs) || is_compacted(&self.settings.topic_configs) || promoted_ms.is_some();
        let tombstones_ms = [&theirs, &ours]
            .into_iter()
            .filter_map(|it| Retention::of(it).tombstones_ms)
            .min();
        // Half of the time is left for the difference between the clocks.
        let horizon_ms = tombstones_ms.map(|ms| self.clock.now_ms().saturating_sub(ms / 2));
        Ok(Cleaning {
            is_at_source: tombstones_ms.is_some() || remembered(&self.state(), name).had_stale_policy,
            horizon_here_ms: horizon_ms.filter(|_| may_compact),
            may_leave_no_trace: promoted_ms.is_some() && promoted_ms <= horizon_ms,
        })
    }

    async fn compare(
        &self,
        name: &TopicPartition,
        entry: &TopicEntry,
        end: i64,
        cleaning: Cleaning,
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
        found.cleaned_here = (ours.start.min(theirs.end) - theirs.start).max(0);
        if let (Some(source), Some(copy)) = (&source, &copy) {
            let mut both = ours.start.max(theirs.start)..ours.end.min(theirs.end);
            while !both.is_empty() {
                both.start = self
                    .compare_records([source, copy], &both, cleaning, &mut found)
                    .await?;
            }
        }
        found.only_here.add(theirs.end.max(ours.start)..ours.end);
        Ok(found)
    }

    /// Returns the offset up to which it has compared, which is the end of `both` unless memory ran short.
    async fn compare_records(
        &self,
        [source, copy]: [&Place; 2],
        both: &Range<i64>,
        cleaning: Cleaning,
        found: &mut Comparison,
    ) -> MirrorResult<i64> {
        let accepts_gap = cleaning.is_at_source && self.settings.accepted_gaps.matches(&source.name.topic);
        let mut originals = RecordWalk::new(&self.source, source, both.clone(), accepts_gap);
        let mut copies = RecordWalk::new(&self.destination, copy, both.clone(), cleaning.is_at_source);
        let mut original = originals.next().await.at_source()?;
        let mut copied = copies.next().await.at_destination()?;
        let mut doubts = Doubts::new(DOUBTS_MAX, cleaning.horizon_here_ms.unwrap_or(i64::MIN));
        let mut compared_to = both.end;
        while let Some(offset) = original.iter().chain(&copied).map(|it| it.record.offset).min() {
            let sides = [&original, &copied].map(|it| it.as_ref().filter(|it| it.record.offset == offset));
            if offset < compared_to {
                found.count(offset, sides, cleaning, &mut doubts);
                if doubts.is_full() {
                    compared_to = offset + 1;
                }
            } else if doubts.is_settled() {
                break;
            } else {
                sides.into_iter().flatten().for_each(|it| doubts.pass(it));
            }
            let [source_has_it, copy_has_it] = sides.map(|it| it.is_some());
            if source_has_it {
                original = originals.next().await.at_source()?;
            }
            if copy_has_it {
                copied = copies.next().await.at_destination()?;
            }
        }
        let removed = self
            .pass_later_records(copy, both.end, cleaning, &mut doubts)
            .await
            .at_destination()?;
        let unexplained = doubts.unexplained();
        if !cleaning.may_leave_no_trace || unexplained.len() as i64 > removed {
            found.cleaned_here -= unexplained.len() as i64;
            unexplained
                .into_iter()
                .for_each(|offset| found.missing.add(offset..offset + 1));
        }
        Ok(compared_to)
    }

    /// The copy's cleaner also goes by the records that have arrived since the comparison began, or since the
    /// promotion. Returns how many offsets from `start` on have no record.
    async fn pass_later_records(
        &self,
        copy: &Place,
        mut start: i64,
        cleaning: Cleaning,
        doubts: &mut Doubts,
    ) -> ClusterResult<i64> {
        let mut removed = 0;
        for _ in 0..CHASES_MAX {
            if doubts.is_settled() {
                break;
            }
            let end = offsets(&self.destination, std::slice::from_ref(&copy.name), LATEST).await?[&copy.name]
                .max(start);
            let mut later = RecordWalk::new(&self.destination, copy, start..end, cleaning.is_at_source);
            (removed, start) = (removed + (end - start), end);
            while let Some(content) = later.next().await? {
                doubts.pass(&content);
                removed -= 1;
            }
        }
        Ok(removed)
    }
}
