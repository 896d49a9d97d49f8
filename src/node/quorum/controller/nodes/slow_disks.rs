//! Decides which broker gives up its leaderships because its disk is slow. Pure.
//!
//! A note names that broker, and `maintenance` treats it like those in its list. It stays in the ISR, because
//! followers do not sync. The cause may be the load, which follows the leaderships. So only one broker is
//! named at a time, only while most others are sound, and each time for twice as long.

use std::collections::BTreeMap;

use crate::state::ControllerState;
use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;
use kavka_io::recent_syncs::RecentSyncs;
use kavka_metadata::notes::{self, SLOW_BROKER};
use kavka_protocol::records::VersionedRecord;

/// These two count in `broker.session.timeout.ms`. The first also gives idle brokers the time to find that
/// their disks are slow too.
const SLOW_SESSIONS_MIN: i64 = 2;
const FIRST_PAUSE_SESSIONS: i64 = 6;
/// A broker that has led for this long again begins anew with the first pause.
const PAUSE_MS_MAX: i64 = 3_600_000;

#[derive(Debug, Clone, Copy)]
struct Report {
    syncs: RecentSyncs,
    slow_since_ms: Option<MonotonicMs>,
}

/// A new controller knows only the note, and begins with the first pause.
#[derive(Debug, Default)]
pub(crate) struct SlowDisks {
    reports: BTreeMap<i32, Report>,
    /// When the pause of the broker in the note ends.
    pause_end_ms: Option<MonotonicMs>,
    /// How many pauses each broker has had, and when the last one has ended.
    pauses: BTreeMap<i32, (u32, MonotonicMs)>,
}

impl SlowDisks {
    pub fn on_heartbeat(&mut self, id: i32, syncs: RecentSyncs, now_ms: MonotonicMs) {
        let earlier_ms = self.reports.get(&id).and_then(|report| report.slow_since_ms);
        let slow_since_ms = syncs.is_slow().then(|| earlier_ms.unwrap_or(now_ms));
        self.reports.insert(id, Report { syncs, slow_since_ms });
    }

    /// Returns `None` for a broker that reports nothing.
    fn is_sound(&self, id: i32) -> Option<bool> {
        Some(self.reports.get(&id)?.syncs.is_sound())
    }

    /// The record that changes the note, if that is due.
    pub fn next(&mut self, state: &ControllerState, now_ms: MonotonicMs) -> Option<VersionedRecord> {
        let (image, session_ms) = (
            state.image(),
            i64::from(state.static_config().broker_session_timeout_ms),
        );
        self.reports.retain(|id, _| image.cluster.is_active(*id));
        let Some(id) = image.configs.slow_broker() else {
            self.pause_end_ms = None;
            self.pauses
                .retain(|_, (_, end_ms)| now_ms - *end_ms < PAUSE_MS_MAX);
            let id = self.find_slow_broker(state, now_ms - SLOW_SESSIONS_MIN * session_ms)?;
            return notes::change(image, SLOW_BROKER, Some(&id.to_string()));
        };
        let (count, last_end_ms) = self.pauses.entry(id).or_insert((0, now_ms));
        *last_end_ms = now_ms;
        let end_ms = *self.pause_end_ms.get_or_insert_with(|| {
            *count += 1;
            now_ms + Backoff::new(FIRST_PAUSE_SESSIONS * session_ms, PAUSE_MS_MAX).delay_ms(*count - 1)
        });
        notes::change(image, SLOW_BROKER, None)
            .filter(|_| now_ms >= end_ms && self.is_sound(id) != Some(false))
    }

    fn find_slow_broker(&self, state: &ControllerState, since_ms: MonotonicMs) -> Option<i32> {
        let (image, in_maintenance) = (state.image(), state.image().configs.in_maintenance());
        let can_hand_over = |id: i32| {
            let is_successor = |other: &i32| *other != id && !in_maintenance.contains(other);
            let mut led = state.partitions_where(|it| it.leader == id && it.isr.iter().any(is_successor));
            led.next().is_some()
        };
        let (id, _) = self.reports.iter().find(|(id, report)| {
            report.slow_since_ms.is_some_and(|it| it <= since_ms)
                && !in_maintenance.contains(id)
                && can_hand_over(**id)
        })?;
        let is_peer =
            |other: &i32| other != id && image.cluster.is_active(*other) && !in_maintenance.contains(other);
        let peers = Vec::from_iter(image.cluster.brokers.keys().copied().filter(is_peer));
        // Apache Kafka does not wait for its disk, but an earlier kavka does.
        let is_sound = |id: &&i32| self.is_sound(**id).unwrap_or(!notes::has_summary(image, **id));
        let sound = peers.iter().filter(is_sound).count();
        (2 * sound > peers.len()).then_some(*id)
    }
}

#[cfg(test)]
mod slow_disks_test {
    use super::*;
    use crate::nodes::maintenance::MaintenanceRounds;
    use crate::settings::configs::AlterOperation;
    use crate::test_support::*;

    const SLOW: u8 = u8::MAX;

    /// Lets the three brokers report these syncs, and returns the leader of `t` after so many seconds.
    fn leader_after(
        fixture: &mut Fixture,
        rounds: &mut MaintenanceRounds,
        seconds: i64,
        syncs: [u8; 3],
    ) -> i32 {
        for _ in 0..seconds {
            fixture.now_ms += 1000;
            for (id, syncs) in (1..).zip(syncs) {
                (rounds.slow_disks).on_heartbeat(id, RecentSyncs(syncs), fixture.now_ms);
            }
            let records = rounds.next(&fixture.state, fixture.now_ms, 10);
            fixture.write(&records);
            rounds.remember(&fixture.state, &records);
        }
        assert_eq!(fixture.partition("t", 0).isr, [1, 2, 3]);
        fixture.partition("t", 0).leader
    }

    #[test]
    fn slow_broker_hands_over_and_returns_after_a_pause_that_doubles() {
        let (fixture, rounds) = (
            &mut Fixture::with_replicated_topic(),
            &mut MaintenanceRounds::default(),
        );
        for pause in [54, 108, 216] {
            assert_eq!(leader_after(fixture, rounds, 17, [SLOW, 0, 0]), 1);
            assert_eq!(leader_after(fixture, rounds, 4, [SLOW, 0, 0]), 2);
            assert_eq!(fixture.state.preferred_elections().count(), 0);
            assert_eq!(leader_after(fixture, rounds, pause - 3, [0, 0, 0]), 2);
            assert_eq!(leader_after(fixture, rounds, 5, [0, 0, 0]), 1);
        }
    }

    #[test]
    fn broker_stays_away_while_it_is_slow_and_no_second_one_follows_it() {
        let (fixture, rounds) = (
            &mut Fixture::with_replicated_topic(),
            &mut MaintenanceRounds::default(),
        );
        assert_eq!(leader_after(fixture, rounds, 30, [SLOW, 0, 0]), 2);
        assert_eq!(leader_after(fixture, rounds, 300, [SLOW, SLOW, 0]), 2);
        // Another controller takes over.
        assert_eq!(
            leader_after(fixture, &mut MaintenanceRounds::default(), 60, [0, 0, 0]),
            1
        );
    }

    #[test]
    fn slow_broker_takes_over_from_one_in_maintenance_if_no_other_can() {
        let (fixture, rounds) = (
            &mut Fixture::with_replicated_topic(),
            &mut MaintenanceRounds::default(),
        );
        assert_eq!(leader_after(fixture, rounds, 30, [SLOW, 0, 0]), 2);
        fixture.change_maintenance(AlterOperation::Set, "2,3").unwrap();
        assert_eq!(leader_after(fixture, rounds, 2, [SLOW, 0, 0]), 1);
    }

    #[test]
    fn nothing_moves_if_the_others_are_slow_too_or_only_some_syncs_are() {
        for syncs in [[SLOW; 3], [SLOW, 1, 0], [0b1010_1011, 0, 0]] {
            let (fixture, rounds) = (
                &mut Fixture::with_replicated_topic(),
                &mut MaintenanceRounds::default(),
            );
            [4, 5].into_iter().for_each(|id| _ = fixture.fence(id));
            assert_eq!(leader_after(fixture, rounds, 100, syncs), 1);
        }
    }
}
