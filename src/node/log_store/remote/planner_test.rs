use std::ops::Range;

use uuid::Uuid;

use super::*;
use crate::catalog::Catalog;
use crate::events::Event;
use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use kavka_concepts::TopicPartition;

const FOREVER: Retention = Retention { ms: -1, bytes: -1 };
const AT_ONCE: TierPolicy = TierPolicy {
    local_retention_ms: -1,
    local_retention_bytes: -1,
    copy_lag_ms: 0,
    copy_lag_bytes: -1,
    is_copy_disabled: false,
};
const DELETER: Deleter<'static> = Deleter {
    broker_id: 1,
    leader_epoch: 5,
    overdue: &[],
};
const NOW_MS: i64 = 1000;

fn entries(epochs: &[(i32, i64)]) -> Vec<EpochEntry> {
    epochs
        .iter()
        .map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset })
        .collect()
}

/// Each record has one byte, and its offset as its time.
#[derive(Default)]
struct Fixture {
    catalog: Catalog,
    log: LogOutline,
    copies: u128,
}

impl Fixture {
    /// `bounds` are the base offsets of the local segments, and the log end.
    fn new(start: i64, bounds: &[i64], epochs: &[(i32, i64)]) -> Self {
        let segment = |pair: &[i64]| LocalSegment {
            offsets: pair[0]..pair[1],
            size_bytes: pair[1].abs_diff(pair[0]),
            largest_timestamp_ms: pair[1] - 1,
            last_append_ms: pair[1] - 1,
        };
        let end = *bounds.last().unwrap();
        let log = LogOutline {
            log_start_offset: start,
            last_stable_offset: end,
            high_watermark: end,
            epochs: entries(epochs),
            segments: bounds.windows(2).map(segment).collect(),
            ..LogOutline::default()
        };
        Self {
            log,
            ..Self::default()
        }
    }

    fn copy(&mut self, offsets: Range<i64>, epochs: &[(i32, i64)], states: &[SegmentState]) -> &mut Self {
        self.copies += 1;
        let segment = RemoteSegment {
            id: Uuid::from_u128(self.copies),
            topic_id: Uuid::nil(),
            partition: TopicPartition::new("orders", 0),
            epochs: entries(epochs),
            max_timestamp_ms: offsets.end - 1,
            size_bytes: offsets.end.abs_diff(offsets.start),
            may_have_aborts: false,
            custom_metadata: None,
            broker_id: 2,
            began_ms: offsets.start,
            state: CopyStarted,
            offsets,
        };
        self.catalog
            .apply(self.copies as i64, Event::Announced(segment.clone()));
        for state in states {
            self.catalog.apply(0, Event::update_of(&segment, *state, 2, 0));
        }
        self
    }

    fn finished(&mut self, offsets: Range<i64>) -> &mut Self {
        let epochs = [(0, offsets.start)];
        self.copy(offsets, &epochs, &[CopyFinished])
    }

    fn barrier(&mut self) -> &mut Self {
        self.copies += 1;
        let barrier =
            RemoteSegment::barrier(Uuid::nil(), TopicPartition::new("orders", 0), 0, Uuid::max(), 0);
        let written = Event::Announced(barrier).encode().unwrap();
        self.catalog
            .apply(self.copies as i64, Event::decode(&written).unwrap());
        self
    }

    fn ask<T>(&self, question: impl FnOnce(Situation<'_>) -> T) -> T {
        question(Situation {
            log: &self.log,
            remote: &self.catalog.log((Uuid::nil(), 0)),
            now_ms: NOW_MS,
        })
    }

    fn start(&self, retention: Retention) -> i64 {
        self.ask(|it| it.log_start_offset(retention))
    }

    fn garbage(&self, deleter: Deleter<'_>) -> Vec<u128> {
        self.ask(|it| {
            it.garbage(deleter)
                .iter()
                .map(|segment| segment.id.as_u128())
                .collect()
        })
    }
}

#[test]
fn copy_goes_on_where_finished_segments_end() {
    let mut it = Fixture::new(0, &[0, 100, 200, 250], &[(0, 0)]);
    assert_eq!(it.ask(|it| it.next_copy(&AT_ONCE)), Some(0));
    it.finished(0..130).copy(130..200, &[(0, 130)], &[]);
    it.copy(130..200, &[(0, 130)], &[DeleteStarted, CopyFinished]);
    assert_eq!(
        it.ask(|it| (it.tiered_end(), it.next_copy(&AT_ONCE))),
        (130, Some(130))
    );
    it.log.last_stable_offset = 199;
    assert_eq!(it.ask(|it| it.next_copy(&AT_ONCE)), None);
    it.finished(200..250);
    assert_eq!(it.ask(|it| it.tiered_end()), 130, "a hole ends what is tiered");
}

#[test]
fn copy_waits_for_either_lag() {
    let it = Fixture::new(0, &[0, 100, 150], &[(0, 0)]);
    for (copy_lag_ms, copy_lag_bytes, is_due) in [
        (901, -1, true),
        (902, 51, false),
        (-1, 50, true),
        (902, 0, true),
        (-1, -1, false),
    ] {
        let policy = TierPolicy {
            copy_lag_ms,
            copy_lag_bytes,
            ..AT_ONCE
        };
        assert_eq!(it.ask(|it| it.next_copy(&policy)).is_some(), is_due, "{policy:?}");
    }
    assert_eq!(
        it.ask(|it| it.next_copy(&TierPolicy {
            is_copy_disabled: true,
            ..AT_ONCE
        })),
        None
    );
}

#[test]
fn dead_history_counts_only_as_far_as_its_epochs_agree() {
    let mut it = Fixture::new(0, &[120, 300, 310], &[(0, 0), (2, 150)]);
    it.finished(0..100)
        .finished(100..200)
        .copy(200..300, &[(0, 200), (1, 250)], &[CopyFinished]);
    let pieces = it.ask(|it| Vec::from_iter(it.remote.pieces(0..310, &it.log.epochs).map(|it| it.offsets)));
    assert_eq!(pieces, [0..100, 100..150]);
    assert_eq!(it.ask(|it| it.tiered_end()), 120);
}

#[test]
fn epoch_without_records_does_not_hide_a_segment() {
    let mut it = Fixture::new(0, &[100, 110], &[(0, 0), (3, 50)]);
    it.copy(0..100, &[(0, 0), (1, 50), (3, 50)], &[CopyFinished]);
    assert_eq!(it.ask(|it| it.remote.covered_until(0, &it.log.epochs)), 100);
}

#[test]
fn each_offset_counts_once_for_the_size() {
    let mut it = Fixture::new(0, &[500, 700, 900], &[(0, 0)]);
    for start in (0..800).step_by(7) {
        it.finished(start..start + 100)
            .copy(start..start + 50, &[(0, start)], &[]);
    }
    assert_eq!(it.start(Retention { ms: -1, bytes: 801 }), 0);
    assert_eq!(it.start(Retention { ms: -1, bytes: 800 }), 100);
}

#[test]
fn retention_passes_what_was_never_copied_but_not_the_high_watermark() {
    let mut it = Fixture::new(0, &[100, 200, 300, 350], &[(0, 0)]);
    it.finished(0..100);
    assert_eq!(
        [901, 900, 800, 0].map(|ms| it.start(Retention { ms, bytes: -1 })),
        [0, 100, 200, 350]
    );
    it.log.high_watermark = 299;
    assert_eq!(it.start(Retention { ms: 0, bytes: 0 }), 200);
}

#[test]
fn misdated_remote_segment_is_as_old_as_its_upload() {
    const HOUR_MS: i64 = 3_600_000;
    let mut it = Fixture::new(0, &[100, 100], &[(0, 0)]);
    // Its largest timestamp is 99, and its upload began at 0.
    it.finished(0..100);
    let retention = Retention {
        ms: HOUR_MS,
        bytes: -1,
    };
    let start_at = |now_ms| it.ask(|situation| Situation { now_ms, ..situation }.log_start_offset(retention));
    assert_eq!([HOUR_MS, HOUR_MS + 1].map(start_at), [0, 100]);
}

#[test]
fn backfill_is_spared_in_both_tiers_but_not_beyond_the_size() {
    let mut it = Fixture::new(500, &[600, 700, 700], &[(0, 0)]);
    it.finished(500..600);
    let mut uploaded = RemoteSegment::clone(&it.ask(|it| it.remote.segments().next().unwrap().clone()));
    (uploaded.began_ms, uploaded.state) = (900, CopyStarted);
    it.catalog = Catalog::default();
    it.catalog.apply(1, Event::Announced(uploaded.clone()));
    it.catalog
        .apply(2, Event::update_of(&uploaded, CopyFinished, 2, 0));
    it.log.segments[0].last_append_ms = 950;
    assert_eq!(
        [100, 99, 49].map(|ms| it.start(Retention { ms, bytes: -1 })),
        [500, 600, 700]
    );
    assert_eq!(it.start(Retention { ms: 100, bytes: 0 }), 700);
}

#[test]
fn stale_start_rises_only_with_a_second_witness() {
    let mut it = Fixture::new(0, &[300, 310], &[(0, 0)]);
    assert_eq!(it.start(FOREVER), 0, "the catalog may have lost its records");
    it.copy(0..100, &[(0, 0)], &[CopyFinished, DeleteStarted, DeleteFinished])
        .finished(100..300);
    assert_eq!(it.start(FOREVER), 100);
    it.finished(60..120);
    assert_eq!(it.start(FOREVER), 60);
    assert_eq!(Fixture::new(0, &[300, 310], &[(4, 300)]).start(FOREVER), 300);
}

#[test]
fn lost_epochs_come_from_the_latest_history_that_fits() {
    let mut it = Fixture::new(0, &[200, 210], &[(3, 200)]);
    it.finished(0..100)
        .finished(100..200)
        .copy(100..220, &[(0, 100), (2, 150), (3, 200)], &[CopyFinished]);
    it.copy(100..200, &[(0, 100), (4, 180)], &[CopyFinished]);
    assert_eq!(
        it.ask(|it| it.lost_epochs()),
        entries(&[(0, 0), (0, 100), (2, 150)])
    );
}

#[test]
fn only_what_nobody_can_count_on_is_garbage() {
    let mut it = Fixture::new(110, &[300, 310], &[(0, 110)]);
    it.finished(0..100)
        .finished(100..200)
        .copy(0..50, &[(6, 0)], &[CopyFinished]);
    it.copy(150..200, &[(0, 150)], &[])
        .copy(200..300, &[(0, 200)], &[]);
    it.copy(250..300, &[(0, 250)], &[CopyFinished, DeleteStarted]);
    assert_eq!(it.garbage(DELETER), [1, 6]);
    assert_eq!(
        it.garbage(Deleter {
            overdue: &[4, 5].map(Uuid::from_u128),
            ..DELETER
        }),
        [1, 4, 6]
    );
    assert_eq!(
        it.garbage(Deleter {
            broker_id: 2,
            leader_epoch: 6,
            ..DELETER
        }),
        [1, 3, 4, 6]
    );
}

#[test]
fn abandoned_copy_that_ends_in_the_active_segment_has_it_rolled_once() {
    let own = Deleter {
        broker_id: 2,
        ..DELETER
    };
    for (bounds, needs_roll) in [(&[0, 130][..], true), (&[0, 130, 130], false), (&[0, 90], false)] {
        let mut it = Fixture::new(0, bounds, &[(0, 0)]);
        it.copy(0..100, &[(0, 0)], &[]);
        assert_eq!(it.ask(|it| it.needs_roll(own, &AT_ONCE)), needs_roll);
        assert!(
            !it.ask(|it| it.needs_roll(DELETER, &AT_ONCE)),
            "it may still finish"
        );
        it.finished(0..110);
        assert!(!it.ask(|it| it.needs_roll(own, &AT_ONCE)));
    }
}

#[test]
fn retired_segments_are_copied_anew_unless_the_leader_has_them_nowhere_else() {
    let mut log = Fixture::new(0, &[0, 100, 200, 210], &[(0, 0)]);
    log.finished(0..100).finished(100..200).barrier();
    assert_eq!(log.ask(|now| now.next_copy(&AT_ONCE)), Some(0));
    log.finished(100..200);
    assert_eq!(log.garbage(DELETER), [2]);
    assert_eq!(
        log.ask(|now| (now.tiered_end(), now.is_held_back_by_retired())),
        (0, true)
    );
    log.log.leader_local_start = 100;
    assert_eq!(
        log.ask(|now| (now.tiered_end(), now.is_held_back_by_retired())),
        (200, false)
    );
    assert_eq!(log.catalog.oldest_announcement(), Some(1));
}

#[test]
fn abandoned_copy_is_garbage_if_it_is_retired_beside_a_finished_one() {
    let mut log = Fixture::new(0, &[100, 110], &[(0, 0)]);
    log.copy(0..100, &[(0, 0)], &[]).finished(0..100).barrier();
    log.copy(0..100, &[(0, 0)], &[]);
    let deleter = Deleter {
        broker_id: 2,
        ..DELETER
    };
    assert_eq!(log.garbage(deleter), [1]);
}

#[test]
fn store_continues_only_a_log_whose_records_it_has() {
    let end_after = |bounds: &[i64], epochs: &[(i32, i64)]| {
        let mut log = Fixture::new(0, bounds, epochs);
        log.finished(0..100).finished(100..200);
        log.ask(|now| now.continuation().map(|segment| segment.offsets.end))
    };
    assert_eq!(end_after(&[0, 0], &[]), Some(200));
    assert_eq!(end_after(&[100, 140], &[(0, 0)]), Some(200));
    assert_eq!(end_after(&[100, 200], &[(0, 0)]), None);
    assert_eq!(end_after(&[100, 140], &[(0, 0), (1, 130)]), None);
}
