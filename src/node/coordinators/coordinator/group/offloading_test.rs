//! Large assignments run outside the shard's turn, and clients cannot tell.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc;

use super::*;
use crate::group::consumer::heartbeat::HeartbeatClient;
use crate::group::consumer_fixture_test::*;
use crate::group::fixture_test::*;
use crate::group::membership::assignor_slot::{AssignorInput, INLINE_SIZE_MAX};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

const LARGE: i32 = INLINE_SIZE_MAX as i32 + 1;

fn large_group() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, LARGE);
    fixture.group_config("group", "consumer.assignment.interval.ms", "0");
    fixture
}

/// Returns the response and the number of attempts. `between` runs before each attempt but the first.
async fn beat(
    fixture: &Mutex<Fixture>,
    request: &ConsumerGroupHeartbeatRequest,
    between: impl Fn(&mut Fixture, usize),
) -> (ConsumerGroupHeartbeatResponse, usize) {
    let client = HeartbeatClient {
        client_id: text("client"),
        client_host: text("/127.0.0.1"),
        new_member_id: text("made-up"),
        requester: None,
    };
    let (lines, attempts) = (AssignorLines::default(), AtomicUsize::new(0));
    let response = lines.run(&request.group_id, |attempt| {
        let fixture = &mut *fixture.lock();
        match attempts.fetch_add(1, SeqCst) {
            0 => {}
            earlier => between(fixture, earlier),
        }
        let context = fixture.context();
        let outcome = attempt.run(&mut fixture.shard, |shard| {
            shard.consumer_group_heartbeat(&context, &client, request)
        });
        std::future::ready(outcome.map(|outcome| fixture.apply(outcome)))
    });
    (response.await.unwrap(), attempts.load(SeqCst))
}

#[tokio::test]
async fn offloaded_assignment_gives_the_same_responses_and_records() {
    let (offloaded, mut inline) = (Mutex::new(large_group()), large_group());
    for member in ["a", "b", "c"] {
        let request = joining(member, &["t"]);
        assert_eq!(
            beat(&offloaded, &request, |_, _| {}).await,
            (inline.beat(&request), 2)
        );
    }
    assert_eq!(offloaded.lock().log, inline.log);
}

#[tokio::test]
async fn small_assignment_needs_one_attempt() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 2);
    let (response, attempts) = beat(&Mutex::new(fixture), &joining("a", &["t"]), |_, _| {}).await;
    assert_eq!(
        (answered(&response), attempts),
        ((2, Some(vec![(1, vec![0, 1])])), 1)
    );
}

#[tokio::test]
async fn stale_results_are_dropped_and_the_request_still_ends() {
    for (changes, expected_attempts) in [(1, 3), (100, REPEATABLE_ATTEMPTS + 1)] {
        let grow = |fixture: &mut Fixture, earlier: usize| {
            if earlier <= changes {
                fixture.topic("t", 1, LARGE + earlier as i32);
            }
        };
        let (response, attempts) = beat(&Mutex::new(large_group()), &joining("a", &["t"]), grow).await;
        let partitions = (0..LARGE + changes.min(attempts - 1) as i32).collect();
        assert_eq!(answered(&response), (2, Some(vec![(1, partitions)])));
        assert_eq!(attempts, expected_attempts);
    }
}

#[tokio::test]
async fn result_from_before_a_fail_over_does_not_overwrite_the_work_of_another_coordinator() {
    let (fixture, mut inline) = (Mutex::new(large_group()), large_group());
    let away_and_back = |fixture: &mut Fixture, earlier| {
        if earlier == 1 {
            let mut successor = fixture.reloaded();
            successor.beat(&joining("b", &["t"]));
            *fixture = successor.reloaded();
        }
    };
    let (response, attempts) = beat(&fixture, &joining("a", &["t"]), away_and_back).await;
    inline.beat(&joining("b", &["t"]));
    assert_eq!((response, attempts), (inline.beat(&joining("a", &["t"])), 3));
    assert_eq!(fixture.lock().log, inline.log);
}

/// An assignor that reports its start, and ends when it is told to.
#[derive(Clone)]
struct SlowAssignor(Arc<(tokio::sync::Notify, Mutex<mpsc::Receiver<()>>)>);

impl PartialEq for SlowAssignor {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl AssignorInput for SlowAssignor {
    type Output = ();

    fn size(&self) -> usize {
        usize::MAX
    }

    fn assign(&self) {
        self.0.0.notify_one();
        self.0.1.lock().recv().unwrap();
    }
}

#[tokio::test]
async fn running_assignor_holds_up_only_its_own_group() {
    let (finish, finished) = mpsc::channel();
    let assignor = SlowAssignor(Arc::new((Default::default(), Mutex::new(finished))));
    let (lines, fixture) = (AssignorLines::default(), Mutex::new(Fixture::new()));
    let served = Mutex::new(Vec::new());
    let request = async |group: &str, name: &'static str, assigns: bool| {
        let write = |attempt: Attempt| {
            std::future::ready(attempt.run(&mut fixture.lock().shard, |shard| {
                if assigns {
                    shard.assignor_slot.assign(assignor.clone())?;
                }
                served.lock().push(name);
                Ok::<(), ApiError>(())
            }))
        };
        lines.run(&text(group), write).await.unwrap();
    };
    let meanwhile = async {
        assignor.0.0.notified().await;
        let other = async {
            request("other", "other group", false).await;
            finish.send(()).unwrap();
        };
        tokio::join!(biased; request("large", "same group", false), other);
    };
    tokio::join!(request("large", "assigning", true), meanwhile);
    assert_eq!(*served.lock(), ["other group", "assigning", "same group"]);
    assert!(lines.0.lock().values().all(|line| line.strong_count() == 0));
}
