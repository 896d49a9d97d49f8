use super::{BrokerControlState, HeartbeatReport, Heartbeats};

fn report(current_metadata_offset: i64, want_fence: bool, want_shut_down: bool) -> HeartbeatReport {
    HeartbeatReport {
        current_metadata_offset,
        want_fence,
        want_shut_down,
    }
}

use BrokerControlState::{ControlledShutdown, Fenced, ShutdownNow, Unfenced};
use kavka_io::clock::MonotonicMs;

#[test]
fn fenced_broker_is_unfenced_only_when_it_has_read_its_registration() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.register(1, true);
    assert_eq!(
        heartbeats.next_state(1, report(9, false, false), 10, false),
        Some((Fenced, Fenced))
    );
    assert_eq!(
        heartbeats.next_state(1, report(10, false, false), 10, false),
        Some((Fenced, Unfenced))
    );
    assert_eq!(
        heartbeats.next_state(1, report(10, true, false), 10, false),
        Some((Fenced, Fenced))
    );
    assert_eq!(
        heartbeats.next_state(1, report(0, true, true), 10, true),
        Some((Fenced, ShutdownNow))
    );
    assert_eq!(heartbeats.next_state(2, report(0, true, true), 10, true), None);
}

#[test]
fn unfenced_broker_with_leaderships_shuts_down_after_all_others_have_read_on() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.register(1, false);
    heartbeats.register(2, false);
    heartbeats.touch(2, false, 40);
    assert_eq!(
        heartbeats.next_state(1, report(50, false, true), 10, true),
        Some((Unfenced, ControlledShutdown))
    );
    heartbeats.touch(1, false, 50);
    heartbeats.maybe_set_controlled_shutdown_offset(1, 55);
    heartbeats.maybe_set_controlled_shutdown_offset(1, 99);
    assert!(heartbeats.is_shutting_down(1));
    let next = |heartbeats: &Heartbeats, leads| heartbeats.next_state(1, report(50, false, true), 10, leads);
    assert_eq!(
        next(&heartbeats, true),
        Some((ControlledShutdown, ControlledShutdown))
    );
    assert_eq!(
        next(&heartbeats, false),
        Some((ControlledShutdown, ControlledShutdown))
    );
    heartbeats.touch(2, false, 55);
    assert_eq!(next(&heartbeats, false), Some((ControlledShutdown, ShutdownNow)));
}

#[test]
fn unfenced_broker_without_leaderships_may_go_at_once() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.register(1, false);
    assert_eq!(
        heartbeats.next_state(1, report(5, false, true), 1, false),
        Some((Unfenced, ShutdownNow))
    );
    assert_eq!(
        heartbeats.next_state(1, report(5, true, true), 1, true),
        Some((Unfenced, ShutdownNow))
    );
    assert_eq!(
        heartbeats.next_state(1, report(5, true, false), 1, true),
        Some((Unfenced, Fenced))
    );
    assert_eq!(
        heartbeats.next_state(1, report(5, false, false), 1, true),
        Some((Unfenced, Unfenced))
    );
}

#[test]
fn session_expires_after_the_timeout_and_once() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.update_contact_time(1, 7, MonotonicMs::at(1000));
    assert!(heartbeats.has_valid_session(1, 7, MonotonicMs::at(10_000)));
    assert!(!heartbeats.has_valid_session(1, 8, MonotonicMs::at(10_000)));
    assert_eq!(heartbeats.first_expired(MonotonicMs::at(10_000)), None);
    assert!(!heartbeats.has_valid_session(1, 7, MonotonicMs::at(10_001)));
    assert_eq!(heartbeats.first_expired(MonotonicMs::at(10_001)), Some((1, 7)));
    heartbeats.end_session((1, 7));
    assert_eq!(heartbeats.first_expired(MonotonicMs::at(10_001)), None);
}

#[test]
fn fencing_ends_controlled_shutdown() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.register(1, false);
    heartbeats.maybe_set_controlled_shutdown_offset(1, 5);
    heartbeats.touch(1, true, 5);
    assert!(!heartbeats.is_shutting_down(1));
    heartbeats.maybe_set_controlled_shutdown_offset(1, 6);
    assert!(!heartbeats.is_shutting_down(1), "a fenced broker cannot enter it");
}

#[test]
fn sessions_expire_in_the_order_of_their_last_contacts() {
    let mut heartbeats = Heartbeats::new(9000);
    heartbeats.update_contact_time(2, 7, MonotonicMs::at(100));
    heartbeats.update_contact_time(1, 7, MonotonicMs::at(200));
    assert_eq!(heartbeats.first_expired(MonotonicMs::at(20_000)), Some((2, 7)));
}

#[test]
fn broker_is_disconnected_until_its_first_heartbeat_and_when_its_connection_has_closed() {
    let mut heartbeats = Heartbeats::new(9000);
    (1..=3).for_each(|id| heartbeats.inherit_session((id, 7), MonotonicMs::at(0)));
    assert_eq!(heartbeats.disconnected().count(), 3);
    (1..=3).for_each(|id| heartbeats.update_contact_time(id, 7, MonotonicMs::at(100)));
    assert_eq!(heartbeats.disconnected().count(), 0);
    heartbeats.note_closed_connection((2, 7), MonotonicMs::at(100));
    assert_eq!(heartbeats.disconnected().collect::<Vec<_>>(), [(2, 7)]);
}
