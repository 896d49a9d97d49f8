//! The records that a share consumer has acquired of one partition, and what it will say about them. Pure.
//!
//! The application gives each record a `Verdict` as it reads it, and later confirms all that it has read.

use std::collections::VecDeque;

use crate::ClusterResult;
use crate::consumer::records::Fetched;
use crate::consumer::{ConsumerRecord, Verdict};
use kavka_protocol::messages::share_fetch_response::AcquiredRecords;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The offset holds no record for an application.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// The first offset, the last offset, and what is said about them.
pub(super) type AcknowledgedRun = (i64, i64, Acknowledgement);

/// The records that one response has acquired of one partition.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) leader: i32,
    fetched: Fetched,
    ledger: Ledger,
    /// True once the records have been read to the end.
    pub(super) is_read: bool,
    /// The offsets before this one are confirmed.
    confirmed_end: i64,
    /// True once the records have been read to the end, and that has been confirmed.
    pub(super) is_confirmed: bool,
}

/// Each acquired offset moves from `unread` into a run of offsets with the same acknowledgement.
#[derive(Debug)]
struct Ledger {
    /// The acquired offsets that have not been read.
    unread: VecDeque<AcquiredRecords>,
    runs: Vec<AcknowledgedRun>,
}

impl Delivery {
    pub(super) fn new(leader: i32, fetched: Fetched, mut acquired: Vec<AcquiredRecords>) -> Self {
        acquired.retain(|range| range.first_offset <= range.last_offset);
        acquired.sort_by_key(|range| range.first_offset);
        Self {
            leader,
            fetched,
            ledger: Ledger {
                unread: acquired.into(),
                runs: Vec::new(),
            },
            is_read: false,
            confirmed_end: 0,
            is_confirmed: false,
        }
    }

    /// Shows `visit` the unread records, until it leaves one. A record that it takes is acknowledged with
    /// `kind_if_taken`. A batch can also hold records that other members have acquired, which `visit` does
    /// not see.
    pub(super) fn read(
        &mut self,
        kind_if_taken: Acknowledgement,
        visit: &mut impl FnMut(&ConsumerRecord<'_>) -> Verdict,
    ) -> ClusterResult<()> {
        let ledger = &mut self.ledger;
        self.is_read = self.fetched.read(&mut |record| {
            // Acquired offsets before this record that are still unread hold no record, so they are gaps.
            ledger.note_until(record.offset, Acknowledgement::Gap);
            let next_range = ledger.unread.front();
            let Some(range) = next_range.filter(|range| range.first_offset <= record.offset) else {
                // This member has not acquired the record. `Take` only skips it.
                return Verdict::Take;
            };
            let verdict = visit(&ConsumerRecord {
                delivery_count: Some(range.delivery_count),
                ..*record
            });
            let after_record = record.offset + 1;
            match verdict {
                Verdict::Take => ledger.note_until(after_record, kind_if_taken),
                Verdict::Reject => ledger.note_until(after_record, Acknowledgement::Reject),
                Verdict::Leave => {}
            }
            verdict
        })?;
        if !self.is_read {
            return Ok(());
        }
        let end_of_whole_batches = self.fetched.next_fetch.offset;
        ledger.note_until(end_of_whole_batches, Acknowledgement::Gap);
        if ledger.unread.is_empty() {
            return Ok(());
        }
        // The remaining acquired offsets lie behind the last whole batch, and may hold records. They are
        // released: if they were acknowledged as gaps, the broker would never deliver them again.
        ledger.note_until(i64::MAX, Acknowledgement::Release);
        match self.fetched.damage() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Confirms all that has been read so far.
    pub(super) fn confirm(&mut self) {
        self.confirmed_end = self.ledger.runs.last().map_or(0, |(_, last, _)| last + 1);
        self.is_confirmed = self.is_read;
    }

    /// The index of the partition, and what is said about the confirmed offsets.
    pub(super) fn into_acknowledgements(self) -> (i32, Vec<AcknowledgedRun>) {
        let confirmed = self
            .ledger
            .runs
            .into_iter()
            .filter(|(first, ..)| *first < self.confirmed_end);
        // The last run may have grown since it was confirmed, so it is cut back.
        let runs = confirmed.map(|(first, last, kind)| (first, last.min(self.confirmed_end - 1), kind));
        (self.fetched.partition.partition, runs.collect())
    }
}

impl Ledger {
    /// Moves all unread offsets before `end` into runs of this `kind`. The last run grows if they continue
    /// it.
    fn note_until(&mut self, end: i64, kind: Acknowledgement) {
        while let Some(range) = self.unread.front_mut().filter(|range| range.first_offset < end) {
            let (first, last) = (range.first_offset, range.last_offset.min(end - 1));
            match self.runs.last_mut() {
                Some((_, run_last, run_kind)) if *run_last + 1 == first && *run_kind == kind => {
                    *run_last = last
                }
                _ => self.runs.push((first, last, kind)),
            }
            range.first_offset = last + 1;
            if range.first_offset > range.last_offset {
                self.unread.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod delivery_test {
    use super::Acknowledgement::{Accept, Gap, Reject, Release};
    use super::*;
    use crate::consumer::records::records_test::{batch, fetched};

    fn delivery() -> Delivery {
        let range = |first_offset, last_offset| {
            AcquiredRecords::default()
                .with_first_offset(first_offset)
                .with_last_offset(last_offset)
                .with_delivery_count(2)
        };
        let batches = [batch(&[0, 1, 2, 4, 5, 6, 7], |_| {})];
        Delivery::new(1, fetched(&batches, 0..i64::MAX), vec![range(7, 9), range(1, 5)])
    }

    fn read(delivery: &mut Delivery, verdict_of: impl Fn(i64) -> Verdict) {
        let mut visit = |record: &ConsumerRecord<'_>| {
            assert!([1, 2, 4, 5, 7].contains(&record.offset) && record.delivery_count == Some(2));
            verdict_of(record.offset)
        };
        delivery.read(Accept, &mut visit).unwrap();
    }

    #[test]
    fn only_acquired_offsets_are_acknowledged_and_those_between_records_as_gaps() {
        let mut delivery = delivery();
        read(&mut delivery, |offset| {
            if offset == 5 {
                Verdict::Reject
            } else {
                Verdict::Take
            }
        });
        delivery.confirm();
        let expected = [
            (1, 2, Accept),
            (3, 3, Gap),
            (4, 4, Accept),
            (5, 5, Reject),
            (7, 7, Accept),
            (8, 9, Release),
        ];
        assert_eq!(delivery.into_acknowledgements().1, expected);
    }

    #[test]
    fn records_that_are_read_but_not_confirmed_are_not_acknowledged() {
        let mut delivery = delivery();
        read(&mut delivery, |offset| {
            if offset == 2 {
                Verdict::Leave
            } else {
                Verdict::Take
            }
        });
        delivery.confirm();
        read(&mut delivery, |_| Verdict::Take);
        assert_eq!(delivery.into_acknowledgements().1, [(1, 1, Accept)]);
    }

    #[test]
    fn records_behind_a_torn_or_damaged_batch_are_released_and_the_damage_is_reported() {
        let second = batch(&[2, 3], |_| {});
        let mut wrong_magic = second.to_vec();
        wrong_magic[16] = 9;
        for broken in [second.slice(..second.len() - 1), wrong_magic.into()] {
            let delivery = |last_offset| {
                let acquired = vec![AcquiredRecords::default().with_last_offset(last_offset)];
                Delivery::new(
                    1,
                    fetched(&[batch(&[0, 1], |_| {}), broken.clone()], 0..i64::MAX),
                    acquired,
                )
            };
            assert_eq!(delivery(1).read(Accept, &mut |_| Verdict::Take), Ok(()));
            let mut delivery = delivery(3);
            let result = delivery.read(Accept, &mut |_| Verdict::Take);
            delivery.confirm();
            assert_eq!(
                delivery.into_acknowledgements().1,
                [(0, 1, Accept), (2, 3, Release)]
            );
            assert!(result.unwrap_err().to_string().contains("t-0 at offset 2"));
        }
    }
}
