//! Tests the stages of a partition, and what it concludes from its source's answers.

use super::*;

fn route(epoch: i32) -> Route<()> {
    let source = Place {
        name: TopicPartition::new("a", 0),
        topic_id: uuid::Uuid::nil(),
        leader: 1,
        epoch,
    };
    Route {
        source,
        copy: (),
        track: (1, None),
    }
}

fn error() -> CopyError {
    CopyError::Refused("It waits.".into())
}

fn copied_to(end: i64) -> Copied {
    Copied {
        start: 0,
        end,
        decided_end: end,
    }
}

fn fetching_at_10() -> (Follower<()>, Attempt<()>) {
    let mut follower = Follower::new("id");
    assert!(follower.on_route(Ok(route(5))));
    let attempt = follower.begin_attempt().unwrap();
    assert_eq!(follower.matched_epoch(), None);
    follower.on_matched(copied_to(10), 10);
    (follower, attempt)
}

fn answer(follower: &mut Follower<()>, log_start: i64, high_watermark: i64) -> CopyResult {
    follower.on_fetched(
        route(5).name(),
        &Fetched {
            batches: bytes::Bytes::new(),
            log_start,
            high_watermark,
        },
    )
}

#[test]
fn error_ends_the_attempt_although_the_route_stays() {
    let (mut follower, first) = fetching_at_10();
    assert!(!follower.on_route(Ok(route(5))) && follower.is_in(&first));
    assert_eq!(
        (follower.begin_attempt(), follower.matched_epoch()),
        (None, Some(5))
    );
    follower.on_failure(error());
    assert_eq!(follower.matched_epoch(), None);
    let second = follower.begin_attempt().unwrap();
    assert!(follower.is_in(&second) && !follower.is_in(&first));
    follower.on_matched(copied_to(10), 10);
    assert!(follower.obstacle().is_some());
    answer(&mut follower, 0, 10).unwrap();
    assert!(follower.obstacle().is_none());
}

#[test]
fn change_of_the_leader_ends_the_attempt() {
    for (route, waits) in [(Ok(route(6)), true), (Err(error()), false)] {
        let (mut follower, attempt) = fetching_at_10();
        answer(&mut follower, 0, 40).unwrap();
        assert_eq!((follower.on_route(route), follower.is_waiting()), (waits, waits));
        assert!(!follower.is_in(&attempt));
        assert_eq!((follower.current_source_end(), follower.lag()), (None, Some(30)));
    }
}

#[test]
fn deleted_offset_is_an_error() {
    let (mut follower, _) = fetching_at_10();
    assert!(answer(&mut follower, 10, 40).is_ok() && answer(&mut follower, 11, 40).is_err());
}

#[test]
fn unknown_end_is_neither_reached_nor_a_gap() {
    let (mut follower, _) = fetching_at_10();
    answer(&mut follower, 0, 10).unwrap();
    assert_eq!(follower.advance_goal(1), Goal::Reached { seen_ms: 1 });
    answer(&mut follower, -1, -1).unwrap();
    assert_eq!(follower.advance_goal(2), Goal::Pending { since_ms: 2 });
    assert_eq!([(); 2].map(|()| follower.look_for_stall()), [None, Some(10)]);
    assert_eq!([-1; 5].map(|end| follower.on_silence(end, error())), [None; 5]);
    assert!(follower.obstacle().is_some());
}

#[test]
fn silence_is_named_until_a_batch_comes() {
    let (mut follower, _) = fetching_at_10();
    let gaps = [30, 30, 40, 40, 40].map(|end| follower.on_silence(end, error()));
    assert_eq!(gaps, [None, None, None, None, Some(40)]);
    answer(&mut follower, 0, 40).unwrap();
    assert_eq!(
        (follower.fetch_offset(), follower.obstacle().is_some()),
        (10, true)
    );
    follower.on_taken(20);
    follower.on_copied(copied_to(20));
    assert_eq!((follower.look_for_stall(), follower.obstacle()), (None, None));
    assert_eq!(follower.on_silence(40, error()), None);
}

#[test]
fn idle_partition_is_not_probed() {
    let (mut follower, _) = fetching_at_10();
    answer(&mut follower, 0, 10).unwrap();
    assert_eq!([(); 3].map(|()| follower.look_for_stall()), [None; 3]);
}

#[test]
fn copy_that_always_lags_reaches_older_ends() {
    let (mut follower, _) = fetching_at_10();
    let goals = [(1, 10, 40), (2, 30, 50), (3, 45, 60), (4, 55, 70)].map(|(at_ms, end, source_end)| {
        answer(&mut follower, 0, source_end).unwrap();
        follower.on_copied(copied_to(end));
        follower.advance_goal(at_ms)
    });
    let pending = |since_ms| Goal::Pending { since_ms };
    assert_eq!(
        goals,
        [pending(1), pending(1), Goal::Reached { seen_ms: 1 }, pending(3)]
    );
}

#[test]
fn large_batch_that_is_refused_is_fetched_ever_less_often() {
    let (mut follower, _) = fetching_at_10();
    let rounds = [1, 100, 100, 100, 100, 100, 100].map(|size| {
        follower.on_refusal(size << 16);
        follower.on_failure(error());
        (0..100).find(|_| follower.begin_attempt().is_some()).unwrap()
    });
    assert_eq!(rounds, [0, 2, 4, 8, 16, 32, 32]);
}

#[test]
fn late_first_response_repeats_the_match_but_not_for_ever() {
    let (mut follower, _) = fetching_at_10();
    let repeats = [false, true, true, true, false].map(|is_late| follower.on_first_response(is_late));
    assert_eq!(repeats, [false, true, false, true, false]);
}
