use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::{Action, BrokerLifecycle, BrokerLifecycleConfig, BrokerState};
use crate::{MetadataDelta, MetadataImage, MetadataProvenance};
use kavka_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use kavka_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord};
use kavka_protocol::{ErrorCode, StrBytes};

fn config() -> BrokerLifecycleConfig {
    BrokerLifecycleConfig {
        broker_id: 1,
        cluster_id: "cluster".to_owned(),
        incarnation_id: Uuid::from_u128(500),
        listeners: Vec::new(),
        features: Vec::new(),
        rack: None,
        log_dirs: vec![
            Uuid::from_u128(u128::MAX),
            Uuid::from_u128(300),
            Uuid::from_u128(200),
        ],
        previous_broker_epoch: 17,
        heartbeat_interval_ms: 2000,
        session_timeout_ms: 9000,
        initial_registration_timeout_ms: 60_000,
        file_summary: Default::default(),
    }
}

fn answer(is_caught_up: bool, is_fenced: bool, should_shut_down: bool) -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse::default()
        .with_is_caught_up(is_caught_up)
        .with_is_fenced(is_fenced)
        .with_should_shut_down(should_shut_down)
}

fn heartbeat(action: Action) -> BrokerHeartbeatRequest {
    match action {
        Action::Heartbeat(request) => *request,
        other => panic!("expected a heartbeat, got {other:?}"),
    }
}

fn registered() -> BrokerLifecycle {
    let mut lifecycle = BrokerLifecycle::new(config(), MonotonicMs::at(0));
    assert!(matches!(
        lifecycle.next_action(MonotonicMs::at(0), -1),
        Action::Register(_)
    ));
    lifecycle.on_registration_answer(MonotonicMs::at(5), Ok(7));
    lifecycle
}

fn running() -> BrokerLifecycle {
    let mut lifecycle = registered();
    heartbeat(lifecycle.next_action(MonotonicMs::at(5), 7));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(6), Ok(answer(true, true, false)));
    lifecycle.set_ready_to_unfence(MonotonicMs::at(7));
    heartbeat(lifecycle.next_action(MonotonicMs::at(7), 7));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(8), Ok(answer(true, false, false)));
    assert_eq!(lifecycle.state(), BrokerState::Running);
    lifecycle
}

#[test]
fn start_registers_with_sorted_directories_and_previous_epoch() {
    let mut lifecycle = BrokerLifecycle::new(config(), MonotonicMs::at(0));
    let Action::Register(request) = lifecycle.next_action(MonotonicMs::at(0), -1) else {
        panic!("no registration");
    };
    assert_eq!(request.broker_id.0, 1);
    assert_eq!(request.previous_broker_epoch, 17);
    // Java compares ids as signed numbers: all bits set come first.
    assert_eq!(
        request.log_dirs,
        vec![
            Uuid::from_u128(u128::MAX),
            Uuid::from_u128(200),
            Uuid::from_u128(300)
        ]
    );
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(1), -1),
        Action::WaitForAnswer
    );
}

#[test]
fn failed_registration_backs_off_and_gives_up_in_the_end() {
    let mut lifecycle = BrokerLifecycle::new(config(), MonotonicMs::at(0));
    assert!(matches!(
        lifecycle.next_action(MonotonicMs::at(0), -1),
        Action::Register(_)
    ));
    lifecycle.on_registration_answer(MonotonicMs::at(0), Err(ErrorCode::NotController.into()));
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(0), -1),
        Action::WaitUntil(MonotonicMs::at(100))
    );
    assert!(matches!(
        lifecycle.next_action(MonotonicMs::at(100), -1),
        Action::Register(_)
    ));
    lifecycle.on_registration_answer(
        MonotonicMs::at(100),
        Err(ErrorCode::DuplicateBrokerRegistration.into()),
    );
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(100), -1),
        Action::WaitUntil(MonotonicMs::at(300))
    );
    assert_eq!(lifecycle.next_action(MonotonicMs::at(60_000), -1), Action::GiveUp);
}

#[test]
fn starting_heartbeats_soon_again_until_caught_up() {
    let mut lifecycle = registered();
    let request = heartbeat(lifecycle.next_action(MonotonicMs::at(5), 3));
    assert!(request.want_fence && !request.want_shut_down);
    assert_eq!((request.broker_epoch, request.current_metadata_offset), (7, 3));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(6), Ok(answer(false, true, false)));
    assert_eq!(lifecycle.state(), BrokerState::Starting);
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(6), 3),
        Action::WaitUntil(MonotonicMs::at(16))
    );
    // Published metadata is worth a heartbeat before the interval is over.
    lifecycle.on_published(MonotonicMs::at(8));
    heartbeat(lifecycle.next_action(MonotonicMs::at(8), 7));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(9), Ok(answer(true, true, false)));
    assert_eq!(lifecycle.state(), BrokerState::Recovery);
}

#[test]
fn ready_broker_asks_to_be_unfenced_at_once_and_runs() {
    let mut lifecycle = running();
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(8), 9),
        Action::WaitUntil(MonotonicMs::at(2008))
    );
    let request = heartbeat(lifecycle.next_action(MonotonicMs::at(2008), 9));
    assert!(!request.want_fence);
}

#[test]
fn ready_while_a_heartbeat_is_in_flight_is_said_right_after() {
    let mut lifecycle = registered();
    heartbeat(lifecycle.next_action(MonotonicMs::at(5), 7));
    lifecycle.set_ready_to_unfence(MonotonicMs::at(6));
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(6), 7),
        Action::WaitForAnswer
    );
    lifecycle.on_heartbeat_answer(MonotonicMs::at(7), Ok(answer(true, true, false)));
    assert!(!heartbeat(lifecycle.next_action(MonotonicMs::at(7), 7)).want_fence);
}

#[test]
fn running_broker_shuts_down_when_the_controller_allows() {
    let mut lifecycle = running();
    lifecycle.begin_controlled_shutdown(MonotonicMs::at(100));
    assert_eq!(lifecycle.state(), BrokerState::PendingControlledShutdown);
    let request = heartbeat(lifecycle.next_action(MonotonicMs::at(100), 9));
    assert!(request.want_shut_down && !request.want_fence);
    lifecycle.on_heartbeat_answer(MonotonicMs::at(101), Ok(answer(true, false, false)));
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(101), 9),
        Action::WaitUntil(MonotonicMs::at(151))
    );
    heartbeat(lifecycle.next_action(MonotonicMs::at(151), 9));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(152), Ok(answer(true, false, false)));
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(152), 9),
        Action::WaitUntil(MonotonicMs::at(202))
    );
    heartbeat(lifecycle.next_action(MonotonicMs::at(202), 9));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(203), Ok(answer(true, true, true)));
    assert_eq!(lifecycle.state(), BrokerState::ShuttingDown);
    assert_eq!(lifecycle.next_action(MonotonicMs::at(203), 9), Action::Stop);
}

#[test]
fn controlled_shutdown_ends_when_no_controller_answers() {
    let mut lifecycle = running();
    lifecycle.begin_controlled_shutdown(MonotonicMs::at(1000));
    heartbeat(lifecycle.next_action(MonotonicMs::at(1000), 9));
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(5499), 9),
        Action::WaitForAnswer
    );
    assert_eq!(lifecycle.next_action(MonotonicMs::at(5500), 9), Action::Stop);
}

#[test]
fn interrupted_channel_gets_a_heartbeat_at_once() {
    let mut lifecycle = running();
    lifecycle.on_channel_interrupted(MonotonicMs::at(50));
    heartbeat(lifecycle.next_action(MonotonicMs::at(50), 9));
}

#[test]
fn broker_that_never_ran_shuts_down_without_asking() {
    let mut lifecycle = registered();
    lifecycle.begin_controlled_shutdown(MonotonicMs::at(6));
    assert_eq!(lifecycle.state(), BrokerState::ShuttingDown);
}

#[test]
fn failed_heartbeat_keeps_the_state_and_backs_off() {
    let mut lifecycle = running();
    heartbeat(lifecycle.next_action(MonotonicMs::at(2008), 9));
    lifecycle.on_heartbeat_answer(MonotonicMs::at(2009), Err(ErrorCode::StaleBrokerEpoch.into()));
    assert_eq!(lifecycle.state(), BrokerState::Running);
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(2009), 9),
        Action::WaitUntil(MonotonicMs::at(2109))
    );
}

#[test]
fn offline_directory_is_said_at_once_and_from_then_on() {
    let mut lifecycle = running();
    lifecycle.add_offline_log_dir(MonotonicMs::at(50), Uuid::from_u128(300));
    let request = heartbeat(lifecycle.next_action(MonotonicMs::at(50), 9));
    assert_eq!(request.offline_log_dirs, vec![Uuid::from_u128(300)]);
    lifecycle.on_heartbeat_answer(MonotonicMs::at(51), Ok(answer(true, false, false)));
    let request = heartbeat(lifecycle.next_action(MonotonicMs::at(2051), 9));
    assert_eq!(request.offline_log_dirs, vec![Uuid::from_u128(300)]);
}

#[test]
fn only_a_starting_broker_registers_again_when_its_epoch_is_stale() {
    for (mut lifecycle, registers) in [(registered(), true), (running(), false)] {
        heartbeat(lifecycle.next_action(MonotonicMs::at(5000), 7));
        lifecycle.on_heartbeat_answer(MonotonicMs::at(5001), Err(ErrorCode::StaleBrokerEpoch.into()));
        let action = lifecycle.next_action(MonotonicMs::at(9000), 7);
        assert_eq!(matches!(action, Action::Register(_)), registers);
    }
}

#[test]
fn unclean_registration_follows_the_request_in_flight_and_starts_over() {
    let mut lifecycle = registered();
    heartbeat(lifecycle.next_action(MonotonicMs::at(5), 7));
    lifecycle.register_as_unclean();
    assert_eq!(
        lifecycle.next_action(MonotonicMs::at(6), 7),
        Action::WaitForAnswer
    );
    lifecycle.on_heartbeat_answer(MonotonicMs::at(6), Ok(answer(true, true, false)));
    let Action::Register(request) = lifecycle.next_action(MonotonicMs::at(6), 7) else {
        panic!("expected a registration");
    };
    assert_eq!(request.previous_broker_epoch, -1);
    assert_ne!(request.incarnation_id, config().incarnation_id);
    assert_eq!(lifecycle.state(), BrokerState::Starting);
}

#[test]
fn change_of_the_cordoned_directories_is_reported_at_once() {
    let (mut lifecycle, cordoned) = (running(), vec![Uuid::from_u128(200)]);
    lifecycle.set_cordoned_log_dirs(MonotonicMs::at(9), &[]);
    assert!(matches!(
        lifecycle.next_action(MonotonicMs::at(9), 7),
        Action::WaitUntil(_)
    ));
    lifecycle.set_cordoned_log_dirs(MonotonicMs::at(10), &cordoned);
    assert_eq!(
        heartbeat(lifecycle.next_action(MonotonicMs::at(10), 7)).cordoned_log_dirs,
        Some(cordoned)
    );
}

#[test]
fn refused_registration_of_the_directories_holds_up_no_heartbeat() {
    let mut lifecycle = registered();
    let own = RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch: lifecycle.broker_epoch(),
        ..Default::default()
    };
    let level = FeatureLevelRecord {
        name: StrBytes::from_static_str("metadata.version"),
        feature_level: 17,
        ..Default::default()
    };
    let mut delta = MetadataDelta::new(Arc::new(MetadataImage::empty()));
    delta.replay(&MetadataRecord::from(own)).unwrap();
    delta.replay(&MetadataRecord::from(level)).unwrap();
    let image = delta.apply(MetadataProvenance::EMPTY);
    for now_ms in [10_000, 20_000] {
        lifecycle.on_image(MonotonicMs::at(now_ms), &image);
        assert!(matches!(
            lifecycle.next_action(MonotonicMs::at(now_ms), 0),
            Action::Register(_)
        ));
        lifecycle.on_registration_answer(
            MonotonicMs::at(now_ms),
            Err(ErrorCode::InvalidRegistration.into()),
        );
        lifecycle.on_image(MonotonicMs::at(now_ms), &image);
        heartbeat(lifecycle.next_action(MonotonicMs::at(now_ms + 2000), 0));
        lifecycle.on_heartbeat_answer(MonotonicMs::at(now_ms + 2000), Ok(answer(true, false, false)));
    }
}
