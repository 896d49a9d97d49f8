//! Compares both sides record by record, for `verify` and before `recopy` deletes a topic.

mod compaction;
mod pairs;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use crate::Mirror;
use compaction::{Doubts, Unexplained};
use kavka_cluster_client::ClusterResult;
use kavka_cluster_client::mirror_state::TopicEntry;
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::destination::Failures;
use kavka_copying::outcomes::{Message, Outcome};
use kavka_copying::reading::records::{Content, RecordWalk};
use kavka_copying::reading::{Place, offsets};
use kavka_copying::{At, CopyError, CopyResult};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_shell::units::counted;
use pairs::{Cleaning, PAIRS_AT_ONCE, Pair};

const PARTITIONS_AT_ONCE: usize = 4;
/// A leader may move, and retention may overtake the comparison.
const RETRIES_MAX: usize = 4;
/// This keeps the comparison of one partition at about 40 MB. A log with more doubts is walked again.
const DOUBTS_MAX: usize = 800_000;
/// So often a comparison follows a growing copy to its new end.
const CHASES_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    UpToPromotion,
    WholeLog,
}

type Topics = BTreeMap<String, TopicEntry>;
pub(crate) type Comparisons = Vec<(TopicPartition, Comparison)>;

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
    /// Those of them that only a tombstone from after the promotion can explain, which has expired since.
    pub untraced: Tally,
    /// The source still has so many offsets before the start of the copy. The survey judges those.
    pub deleted_here: i64,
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
        match (sides, cleaning.horizon_here_ms) {
            ([Some(_), Some(copied)], Some(_)) => doubts.both_have(copied),
            ([None, Some(copied)], Some(_)) => doubts.copy_has(copied),
            _ => {}
        }
    }

    /// Tells `judgement` of the differences that no cleaning explains, and returns them too.
    pub fn judge(&self, name: &TopicPartition, judgement: &mut Judgement) -> Vec<Message> {
        let mut faults = Vec::<Message>::new();
        if self.only_here.count > 0 {
            let (name, offsets) = (name.clone(), self.only_here.to_string());
            faults.push(Outcome::CopyDiffers { name, offsets }.into());
        }
        if self.missing.count > 0 {
            let (name, offsets) = (name.clone(), self.missing.to_string());
            faults.push(Outcome::CopyLacks { name, offsets }.into());
        }
        for fault in &faults {
            judgement.add(Kind::Missing, Part::Records, fault.clone());
        }
        faults
    }
}

impl Mirror {
    pub(crate) async fn compare_topic(
        &self,
        name: &str,
        entry: &TopicEntry,
        extent: Extent,
    ) -> CopyResult<Comparisons> {
        let (topics, mut found) = (Topics::from([(name.to_owned(), entry.clone())]), Ok(Vec::new()));
        Box::pin(self.compare_topics(&topics, extent, &mut |_, it| found = it)).await?;
        found
    }

    /// Hands each topic to `tell` as soon as it is compared, in the order of their names.
    pub(crate) async fn compare_topics(
        &self,
        topics: &Topics,
        extent: Extent,
        tell: &mut dyn FnMut(&str, CopyResult<Comparisons>),
    ) -> CopyResult {
        let wanted = Vec::from_iter(topics.keys().map(String::as_str));
        let source = self.source.metadata(Some(&wanted)).await.at_source()?;
        let copy = self.destination.metadata(Some(&wanted)).await.at_destination()?;
        let count = |topic: &str| {
            let sides = [source.topic(topic), copy.topic(topic)].into_iter().flatten();
            sides.map(|it| it.partitions.len() as i32).fold(1, i32::max)
        };
        let names = Vec::from_iter(
            wanted
                .iter()
                .flat_map(|&topic| (0..count(topic)).map(move |index| TopicPartition::new(topic, index))),
        );
        let (failures, mut of_topic) = (RefCell::new(Failures::new()), Vec::new());
        for names in names.chunks(PAIRS_AT_ONCE) {
            let pairs = self.pairs(names, topics, extent).await;
            let comparisons = stream::iter(names.iter().zip(pairs)).map(async |(name, pair)| {
                // The other partitions of a topic that has failed would only fail as slowly.
                if failures.borrow().contains_key(&*name.topic) {
                    return (name, None);
                }
                let compared = Box::pin(self.compare_with_retries(name, pair, topics, extent)).await;
                let note = |error| failures.borrow_mut().insert(name.topic.to_string(), error);
                (name, compared.map_err(note).ok())
            });
            let mut comparisons = comparisons.buffered(PARTITIONS_AT_ONCE);
            while let Some((name, compared)) = comparisons.next().await {
                of_topic.extend(compared.map(|it| (name.clone(), it)));
                if name.partition + 1 == count(&name.topic) {
                    let failure = failures.borrow_mut().remove(&*name.topic);
                    tell(&name.topic, failure.map_or(Ok(take(&mut of_topic)), Err));
                }
            }
        }
        Ok(())
    }

    async fn compare_with_retries(
        &self,
        name: &TopicPartition,
        pair: CopyResult<Pair>,
        topics: &Topics,
        extent: Extent,
    ) -> CopyResult<Comparison> {
        let mut compared = async { self.compare(pair?).await }.await;
        for retry in 0..RETRIES_MAX {
            if !matches!(compared, Err(CopyError::Source(_) | CopyError::Destination(_))) {
                break;
            }
            // The first pair may merely have waited too long for its turn.
            if retry > 0 {
                tokio::time::sleep(self.seconds(1)).await;
            }
            for pair in self.pairs(std::slice::from_ref(name), topics, extent).await {
                compared = async { self.compare(pair?).await }.await;
            }
        }
        compared
    }

    async fn compare(&self, mut pair: Pair) -> CopyResult<Comparison> {
        let [theirs, ours] = pair.spans.clone();
        let mut found = Comparison {
            lag: (theirs.end - ours.end.max(theirs.start)).max(0),
            ..Comparison::default()
        };
        found
            .cleaned_at_source
            .add(ours.start..theirs.start.min(ours.end));
        found.deleted_here = (ours.start.min(theirs.end) - theirs.start).max(0);
        if let [Some(source), Some(copy)] = &pair.places {
            let mut both = pair.shared_offsets();
            while !both.is_empty() {
                both.start = self
                    .compare_records(
                        [source, copy],
                        take(&mut pair.first_batches),
                        &both,
                        pair.cleaning,
                        &mut found,
                    )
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
        [first_originals, first_copies]: [Bytes; 2],
        both: &Range<i64>,
        cleaning: Cleaning,
        found: &mut Comparison,
    ) -> CopyResult<i64> {
        let accepts_gap = cleaning.is_at_source && self.settings.accepted_gaps.matches(&source.name.topic);
        let mut originals =
            RecordWalk::new(&self.source, source, both.clone(), accepts_gap).beginning_with(first_originals);
        let mut copies = RecordWalk::new(&self.destination, copy, both.clone(), cleaning.is_at_source)
            .beginning_with(first_copies);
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
            } else if let [Some(original), _] = sides {
                doubts.pass(original);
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
        self.find_undeleted_records(copy, cleaning, &mut doubts)
            .await
            .at_destination()?;
        let Unexplained { records, mut needed } = doubts.unexplained();
        let records = self
            .still_at_source(source, records, accepts_gap)
            .await
            .at_source()?;
        match cleaning.may_leave_no_trace && records.len() as i64 <= removed {
            true => records.iter().for_each(|it| found.untraced.add(*it..it + 1)),
            false => needed.extend(records),
        }
        needed.sort_unstable();
        found.cleaned_here -= needed.len() as i64;
        needed.iter().for_each(|it| found.missing.add(*it..it + 1));
        Ok(compared_to)
    }

    /// Returns those of the ascending `offsets` at which the source still has a record. Its cleaner may have
    /// overtaken the walk, and removed both a record in doubt and the later one that would have explained it.
    async fn still_at_source(
        &self,
        source: &Place,
        offsets: Vec<i64>,
        accepts_gap: bool,
    ) -> ClusterResult<Vec<i64>> {
        let (Some(&first), Some(&last)) = (offsets.first(), offsets.last()) else {
            return Ok(offsets);
        };
        let mut originals = RecordWalk::new(&self.source, source, first..last + 1, accepts_gap);
        let mut remaining = Vec::new();
        while let Some(Content { record, .. }) = originals.next().await? {
            if offsets.binary_search(&record.offset).is_ok() {
                remaining.push(record.offset);
            }
        }
        // Silence does not prove that a record which was just read has gone.
        Ok(if originals.has_met_silence {
            offsets
        } else {
            remaining
        })
    }

    /// Looks for the records that the copy's lacking tombstones should have deleted.
    async fn find_undeleted_records(
        &self,
        copy: &Place,
        cleaning: Cleaning,
        doubts: &mut Doubts,
    ) -> ClusterResult<()> {
        let Some(end) = doubts.last_old_tombstone() else {
            return Ok(());
        };
        let start = offsets(&self.destination, std::slice::from_ref(&copy.name), EARLIEST).await?[&copy.name];
        let mut earlier = RecordWalk::new(&self.destination, copy, start..end, cleaning.is_at_source);
        while let Some(content) = earlier.next().await? {
            doubts.copy_still_has(&content);
        }
        Ok(())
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
