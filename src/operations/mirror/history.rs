//! What the state remembers of a partition's past, and what follows from it. Pure.
//!
//! A copy has the destination's leader epochs, so the source's are kept here.
//!
//! A source drops a tombstone or a marker at the earliest `delete.retention.ms` after it was written. So if
//! its log ended at offset 100 an hour ago, no gap from there on hides one that is to be kept for a day. A
//! first copy has the same time from its start: the tombstone of a value that it gets has not begun to
//! expire. That holds for one leader only, because each replica cleans by itself.

use kavka_cluster_client::mirror_state::{CopyEnd, EpochStart, PartitionEntry, SourceEnd};
use kavka_copying::reading::Place;

const EPOCHS_MAX: usize = 12;
const SOURCE_ENDS_MAX: usize = 12;

/// The entry of a partition that is copied from `source` from now on.
pub(crate) fn first_entry(source: &Place) -> PartitionEntry {
    PartitionEntry {
        began_in_epoch: (source.epoch >= 0).then_some(source.epoch),
        ..PartitionEntry::default()
    }
}

/// The source's epoch of the last batch of a copy. An unclean election at the destination can bring back
/// batches from before the latest entries, which is why their own epoch counts too.
pub(crate) fn source_epoch(entry: &PartitionEntry, end: CopyEnd) -> Option<i32> {
    let start = entry
        .epochs
        .iter()
        .rfind(|start| start.offset < end.offset && start.leader_epoch <= end.epoch)?;
    (start.source_epoch >= 0).then_some(start.source_epoch)
}

pub(crate) fn has_epoch(entry: &PartitionEntry, start: EpochStart) -> bool {
    entry.epochs.last().is_some_and(|last| {
        last.offset <= start.offset
            && *last
                == EpochStart {
                    offset: last.offset,
                    ..start
                }
    })
}

pub(crate) fn add_epoch(entry: &mut PartitionEntry, start: EpochStart) {
    if !has_epoch(entry, start) {
        entry.epochs.push(start);
        entry
            .epochs
            .drain(..entry.epochs.len().saturating_sub(EPOCHS_MAX));
    }
}

/// Notes the leader from which a compacted partition is copied. `empty_at` is the end of a copy that has no
/// records.
pub(crate) fn note_leader(entry: &mut PartitionEntry, source: &Place, empty_at: Option<i64>, at_ms: i64) {
    let leader = Some((source.leader, source.epoch));
    entry.source_ends.retain(|end| {
        end.leader
            .is_none_or(|(id, _)| id == source.leader && empty_at.is_none())
    });
    entry.source_ends.extend(empty_at.map(|offset| SourceEnd {
        offset,
        at_ms,
        leader,
    }));
}

/// Of the ends that the copy has passed, two are kept, in case the destination loses its last records.
pub(crate) fn add_source_end(entry: &mut PartitionEntry, end: SourceEnd, copied_to: i64) {
    let ends = &mut entry.source_ends;
    ends.retain(|old| old.offset < end.offset);
    let mut passed = ends.iter().filter(|old| old.offset <= copied_to).count();
    ends.retain(|old| {
        let is_needless = old.offset <= copied_to && passed > 2;
        passed -= usize::from(is_needless);
        !is_needless
    });
    ends.truncate(SOURCE_ENDS_MAX - 1);
    ends.push(end);
}

/// Half of the retention is left for the difference between the clocks.
pub(crate) fn is_gap_harmless(
    entry: &PartitionEntry,
    offset: i64,
    now_ms: i64,
    delete_retention_ms: i64,
) -> bool {
    entry
        .source_ends
        .iter()
        .any(|end| end.offset <= offset && now_ms.saturating_sub(end.at_ms) < delete_retention_ms / 2)
}

#[cfg(test)]
mod history_test {
    use super::*;
    use kavka_concepts::TopicPartition;

    #[test]
    fn batches_that_an_unclean_election_brings_back_keep_their_epoch() {
        let mut entry = PartitionEntry::default();
        for (source_epoch, offset, leader_epoch) in [(5, 0, 1), (5, 50, 1), (6, 100, 2)] {
            add_epoch(
                &mut entry,
                EpochStart {
                    source_epoch,
                    offset,
                    leader_epoch,
                },
            );
        }
        assert_eq!(entry.epochs.len(), 2);
        let found = [(0, 1), (100, 2), (200, 2), (200, 1)]
            .map(|(offset, epoch)| source_epoch(&entry, CopyEnd { offset, epoch }));
        assert_eq!(found, [None, Some(5), Some(6), Some(5)]);
    }

    #[test]
    fn first_copy_passes_gaps_for_a_time_and_from_one_leader() {
        let led_by = |leader| Place {
            name: TopicPartition::new("a", 0),
            topic_id: uuid::Uuid::nil(),
            leader,
            epoch: -1,
        };
        let mut entry = PartitionEntry::default();
        note_leader(&mut entry, &led_by(1), Some(0), 0);
        add_source_end(
            &mut entry,
            SourceEnd {
                offset: 100,
                at_ms: 300,
                leader: None,
            },
            10,
        );
        let restarted = Place {
            epoch: 2,
            ..led_by(1)
        };
        note_leader(&mut entry, &restarted, None, 400);
        assert!(is_gap_harmless(&entry, 50, 499, 1000) && !is_gap_harmless(&entry, 50, 500, 1000));
        note_leader(&mut entry, &led_by(2), None, 410);
        note_leader(&mut entry, &led_by(1), None, 420);
        assert!(!is_gap_harmless(&entry, 50, 430, 1000) && is_gap_harmless(&entry, 100, 700, 1000));
    }
}
