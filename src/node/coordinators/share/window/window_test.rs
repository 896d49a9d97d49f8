//! Single cases of the window. Where a number is Apache Kafka 4.4's, the test says so.

use super::*;
use kavka_coordinator::share::StateBatch;
use kavka_protocol::ErrorCode;

pub(crate) const RULES: Rules = Rules {
    lock_duration_ms: 100,
    delivery_count_limit: 5,
    record_locks_max: 100,
    allows_renewal: true,
    has_dead_letters: false,
};
const A: Holder = Holder(1);
const B: Holder = Holder(2);
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Reads the log as a fetch does, one batch at a time. Returns what it has offered to the window.
pub(super) fn read(
    window: &mut Window,
    acquisition: &mut Acquisition,
    log: &[BatchSpan],
    (rules, now_ms): (&Rules, MonotonicMs),
) -> Option<(i64, BatchSpan)> {
    let from = window.wanted_by(acquisition, rules)?.start;
    let batch = log.iter().find(|batch| batch.offsets.end > from)?;
    window.acquire(acquisition, (from, std::slice::from_ref(batch)), rules, now_ms);
    Some((from, batch.clone()))
}

struct Fixture {
    window: Window,
    log: Vec<BatchSpan>,
    rules: Rules,
}

impl Fixture {
    fn with_batches_of(size: i64, count: i64) -> Self {
        let batch = |index| BatchSpan {
            offsets: index * size..(index + 1) * size,
            is_deliverable: true,
        };
        Self {
            window: Window::load(0, &[], &RULES),
            log: (0..count).map(batch).collect(),
            rules: RULES,
        }
    }

    /// Returns the first offset, the last offset and the delivery count of each range.
    fn fetch(&mut self, holder: Holder, max_records: i64, is_exact: bool) -> Vec<(i64, i64, i16)> {
        let mut acquisition = Acquisition::new(holder, max_records, 0, is_exact);
        while read(
            &mut self.window,
            &mut acquisition,
            &self.log,
            (&self.rules, MonotonicMs::at(0)),
        )
        .is_some()
        {}
        let as_sent =
            |range: &AcquiredRange| (range.offsets.start, range.offsets.end - 1, range.delivery_count);
        acquisition.ranges.iter().map(as_sent).collect()
    }

    fn acknowledge(&mut self, holder: Holder, ranges: &[(i64, i64, &[i8])]) -> Result<bool, ErrorCode> {
        let one = |&(first_offset, last_offset, types): &(i64, i64, &[i8])| Acknowledgement {
            first_offset,
            last_offset,
            types: types.to_vec(),
        };
        let all = Vec::from_iter(ranges.iter().map(one));
        if !Acknowledgement::are_well_formed(&all, true) {
            return Err(ErrorCode::InvalidRequest);
        }
        let outcome = self
            .window
            .acknowledge(holder, &all, &self.rules, MonotonicMs::at(50));
        outcome.map_err(|error| error.code)
    }

    fn store(&mut self) -> Write {
        let write = self.window.begin_write().unwrap();
        self.window.end_write(true);
        write
    }
}

fn stored(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset,
        last_offset,
        delivery_state,
        delivery_count,
    }
}

#[test]
fn modes_round_up_to_batches_or_keep_to_the_limit() {
    let mut it = Fixture::with_batches_of(10, 5);
    assert_eq!(it.fetch(A, 3, true), [(0, 2, 1)]);
    assert_eq!(it.fetch(B, 3, false), [(3, 9, 1)]);
    assert_eq!(
        it.fetch(A, i64::from(i32::MAX), true),
        [(10, 19, 1), (20, 29, 1), (30, 39, 1), (40, 49, 1)]
    );
}

#[test]
fn ranges_end_with_a_batch_once_they_have_the_batch_size() {
    let mut it = Fixture::with_batches_of(10, 5);
    let mut acquisition = Acquisition::new(A, 100, 15, false);
    it.window
        .acquire(&mut acquisition, (0, &it.log), &RULES, MonotonicMs::at(0));
    let ranges = Vec::from_iter(acquisition.ranges.into_iter().map(|range| range.offsets));
    assert_eq!(ranges, [0..20, 20..40, 40..50]);
}

/// Apache Kafka sends a batch of 16 as 16, 16, 16, 8 and 1.
#[test]
fn records_that_keep_failing_go_out_in_smaller_portions() {
    let mut it = Fixture::with_batches_of(16, 1);
    for (count, last) in (1..).zip([15, 15, 15, 7, 0]) {
        assert_eq!(it.fetch(A, 500, false), [(0, last, count)]);
        it.acknowledge(A, &[(0, last, &[RELEASE])]).unwrap();
        it.store();
    }
    assert_eq!(it.window.start_offset(), 1);
    assert_eq!(it.fetch(A, 500, false), [(1, 1, 5)]);
}

#[test]
fn last_delivery_is_alone_with_every_limit() {
    for limit in 2..=25 {
        let mut it = Fixture::with_batches_of(20, 1);
        it.rules.delivery_count_limit = limit;
        for count in 1..limit {
            assert_eq!(it.fetch(A, 500, false)[0].2, count);
            it.window.release_all(A, &it.rules);
            it.store();
        }
        assert_eq!(it.fetch(A, 500, false), [(0, 0, limit)]);
    }
}

#[test]
fn records_that_are_given_up_are_noted_with_their_reasons() {
    let mut it = Fixture::with_batches_of(10, 1);
    it.rules.delivery_count_limit = 2;
    it.fetch(A, 500, false);
    it.acknowledge(A, &[(0, 1, &[REJECT]), (2, 9, &[RELEASE])])
        .unwrap();
    it.store();
    for holder in [A, B, A] {
        it.fetch(holder, 500, false);
    }
    it.acknowledge(A, &[(2, 2, &[RELEASE])]).unwrap();
    it.window.release_all(B, &it.rules);
    it.window.expire(MonotonicMs::at(100), &it.rules);
    it.window.skip_below(8);
    let noted = it.window.take_given_up().into_iter();
    assert_eq!(
        Vec::from_iter(noted.map(|records| (records.offsets, records.reason))),
        [
            (0..2, GiveUpReason::Rejected),
            (2..3, GiveUpReason::Released),
            (3..4, GiveUpReason::SessionEnded),
            (4..5, GiveUpReason::LockExpired),
            (5..8, GiveUpReason::Deleted),
        ]
    );
}

#[test]
fn one_held_record_stops_delivery_at_the_end_of_the_window() {
    let mut it = Fixture::with_batches_of(1, 300);
    assert_eq!(it.fetch(A, 500, false).len(), 100);
    it.acknowledge(A, &[(1, 99, &[ACCEPT])]).unwrap();
    let write = it.store();
    assert_eq!((write.start_offset, write.delivery_complete_count), (0, 99));
    assert_eq!(write.batches, [stored(1, 99, 2, 1)]);
    assert_eq!(it.fetch(B, 500, false), []);
    it.acknowledge(A, &[(0, 0, &[ACCEPT])]).unwrap();
    assert_eq!(it.fetch(B, 1, false), []);
    let write = it.store();
    assert_eq!(
        (write.start_offset, write.delivery_complete_count, write.batches),
        (100, 0, vec![])
    );
    assert_eq!(it.fetch(B, 1, false), [(100, 100, 1)]);
}

#[test]
fn acknowledgements_of_a_partition_fail_together() {
    let mut it = Fixture::with_batches_of(10, 2);
    assert_eq!(
        it.acknowledge(A, &[(0, 0, &[ACCEPT])]),
        Err(ErrorCode::InvalidRecordState)
    );
    it.fetch(A, 10, false);
    it.fetch(B, 10, false);
    for (second, code) in [
        ((9, 10, &[ACCEPT][..]), ErrorCode::InvalidRecordState),
        ((4, 5, &[ACCEPT]), ErrorCode::InvalidRecordState),
        ((20, 20, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((5, i64::MAX, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((3, 5, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((6, 5, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((5, 7, &[ACCEPT, ACCEPT]), ErrorCode::InvalidRequest),
        ((5, 5, &[]), ErrorCode::InvalidRequest),
        ((5, 5, &[5]), ErrorCode::InvalidRequest),
    ] {
        assert_eq!(
            it.acknowledge(A, &[(0, 4, &[ACCEPT]), second]),
            Err(code),
            "{second:?}"
        );
        assert!(!it.window.has_write());
    }
}

#[test]
fn failed_write_gives_the_lock_back_unless_its_session_has_ended() {
    let mut it = Fixture::with_batches_of(10, 2);
    it.fetch(A, 10, false);
    it.fetch(B, 10, false);
    it.acknowledge(A, &[(0, 9, &[ACCEPT])]).unwrap();
    it.acknowledge(B, &[(10, 19, &[ACCEPT])]).unwrap();
    it.window.begin_write().unwrap();
    it.window.release_all(B, &RULES);
    it.window.end_write(false);
    assert_eq!(it.window.expire(MonotonicMs::at(0), &RULES), 10);
    assert_eq!(it.acknowledge(A, &[(0, 9, &[RENEW])]), Ok(false));
    assert_eq!(it.store().batches, [stored(10, 19, 0, 1)]);
    assert_eq!(it.window.next_expiry_ms(), Some(MonotonicMs::at(150)));
}

#[test]
fn gaps_and_aborted_batches_longer_than_the_window_are_finished_without_a_member() {
    let mut it = Fixture::with_batches_of(10, 100);
    it.log.drain(..30);
    it.log[..69]
        .iter_mut()
        .for_each(|batch| batch.is_deliverable = false);
    assert_eq!(it.fetch(A, 500, false), [(990, 999, 1)]);
    assert_eq!(it.window.start_offset(), 990);
}

#[test]
fn holes_in_stored_state_are_delivered_and_the_start_may_lie_inside_a_batch() {
    let mut it = Fixture::with_batches_of(20, 1);
    let batches = [stored(0, 4, 0, 2), stored(8, 9, 2, 1), stored(12, 13, 3, 5)];
    it.window = Window::load(3, &batches, &RULES);
    assert_eq!(
        it.fetch(A, 500, false),
        [(3, 4, 3), (5, 7, 1), (10, 11, 1), (14, 19, 1)]
    );
    let letters = Vec::from_iter(
        it.window
            .dead_letters()
            .map(|letter| (letter.offset, letter.cause)),
    );
    assert_eq!(
        letters,
        [12, 13].map(|offset| (offset, Cause::DeliveryCountLimit))
    );
}

#[test]
fn risen_log_start_keeps_locks_and_dead_letters() {
    let mut it = Fixture::with_batches_of(10, 100);
    it.rules.has_dead_letters = true;
    it.fetch(A, 10, false);
    it.acknowledge(A, &[(5, 5, &[REJECT])]).unwrap();
    assert_eq!(it.window.dead_letters().count(), 0);
    it.store();
    it.window.skip_below(505);
    let rest: [(i64, i64, &[i8]); 3] = [(0, 4, &[ACCEPT]), (6, 6, &[REJECT]), (7, 9, &[RELEASE])];
    assert_eq!(it.acknowledge(A, &rest), Ok(true));
    it.store();
    assert_eq!(it.window.start_offset(), 5);
    let letters = Vec::from_iter(it.window.dead_letters());
    assert_eq!(Vec::from_iter(letters.iter().map(|letter| letter.offset)), [5, 6]);
    it.window.archive(&letters);
    it.window.skip_below(505);
    assert_eq!(it.store().start_offset, 505);
    assert_eq!(it.acknowledge(A, &[(0, 4, &[ACCEPT])]), Ok(false));
    assert_eq!(it.fetch(B, 1, false), [(505, 509, 1)]);
}

#[test]
fn state_of_a_new_group_with_the_same_start_does_not_reflect_the_window() {
    let mut it = Fixture::with_batches_of(10, 100);
    it.fetch(A, 10, false);
    it.acknowledge(A, &[(0, 1, &[ACCEPT]), (3, 9, &[ACCEPT])])
        .unwrap();
    let written = it.store();
    assert!(it.window.is_reflected_in(2, &written.batches));
    assert!(!it.window.is_reflected_in(2, &[]));
    assert!(!it.window.is_reflected_in(0, &written.batches));
}
