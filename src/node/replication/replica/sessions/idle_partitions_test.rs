//! Which partitions a session reads, and for which a follower's requests count.

use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use kavka_io::clock::MonotonicMs;
use tokio::time::Instant;

use super::*;
use crate::sessions::test_session::TestSession;
use crate::test_support::*;
use kavka_protocol::records::metadata::AccessControlEntryRecord;

const TOPICS: usize = 50;
const BROKER_EPOCH: i64 = 7;

/// Leads the topics `t0`, `t1` and so on.
fn leader(isr: &[i32]) -> Fixture {
    let fixture = Fixture::new();
    fixture.publish(&[1, 2].map(|id| broker(id, BROKER_EPOCH)));
    for number in 0..TOPICS {
        fixture.publish(&topic(&format!("t{number}"), id(number as u128), &[1, 2], isr));
    }
    fixture
}

fn replica(max_wait_ms: u64) -> FetchParams {
    FetchParams {
        replica_epoch: BROKER_EPOCH,
        ..follower(2, max_wait_ms)
    }
}

/// A session in which all topics are idle.
async fn idle_session(fixture: &Fixture, params: FetchParams) -> TestSession {
    let mut session = TestSession::new(params);
    (0..TOPICS).for_each(|number| session.request(fetch_from(&format!("t{number}"), 0)));
    for visits in [true, true, false] {
        assert_eq!(fetch(fixture, &mut session).await.1 > 0, visits);
    }
    session
}

/// Returns the topics of the response, and how often the fetch has looked at a partition.
async fn fetch(fixture: &Fixture, session: &mut TestSession) -> (Vec<String>, usize) {
    let visits = || fixture.manager.context.counters.fetch_visits.total() as usize;
    let before = visits();
    let answers = session.fetch(&fixture.manager).await.unwrap();
    let name = |answer: &SessionResponse| answer.partition.topic.as_deref().unwrap().to_owned();
    (answers.iter().map(name).collect(), visits() - before)
}

fn only(topic: &str, visits: usize) -> (Vec<String>, usize) {
    (vec![topic.to_owned()], visits)
}

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

fn has_fetched_since(fixture: &Fixture, topic: &str, since_ms: i64) -> bool {
    let partition = fixture.manager.get_partition(&topic_partition(topic)).unwrap();
    !partition.state().has_silent_successor(MonotonicMs::at(since_ms))
}

#[tokio::test(start_paused = true)]
async fn fetch_looks_only_at_the_partitions_with_news() {
    for (params, isr) in [(consumer(0, 1), &[1][..]), (replica(0), &[1, 2][..])] {
        let fixture = leader(isr);
        let mut session = idle_session(&fixture, params).await;
        for number in 0..TOPICS {
            let name = format!("t{number}");
            fixture.clock.advance(1_000);
            fixture.fill(&name, b"value");
            assert_eq!(fetch(&fixture, &mut session).await, only(&name, 1));
            session.request(fetch_from(&name, 1));
            assert_eq!(fetch(&fixture, &mut session).await.1, 1);
            assert_eq!(fetch(&fixture, &mut session).await, (Vec::new(), 0));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parked_partition_ends_the_wait_when_min_bytes_are_there() {
    let fixture = leader(&[1]);
    let mut session = idle_session(&fixture, consumer(500, 2 * batch(b"value").len())).await;
    let began = Instant::now();
    let mut waiting = pin!(fetch(&fixture, &mut session));
    for name in ["t9", "t3"] {
        assert!(is_pending(waiting.as_mut()));
        fixture.fill(name, b"value");
    }
    assert_eq!(waiting.await, (vec!["t3".to_owned(), "t9".to_owned()], 2));
    assert!(began.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn fetch_that_is_woken_often_does_not_read_what_it_has_found_each_time() {
    let fixture = leader(&[1]);
    let mut session = idle_session(&fixture, consumer(500, 1_000_000)).await;
    let reads = || fixture.manager.context.counters.fetch_reads.total() as usize;
    let before = reads();
    let mut waiting = pin!(fetch(&fixture, &mut session));
    for number in 0..TOPICS {
        assert!(is_pending(waiting.as_mut()));
        let name = format!("t{number}");
        fixture.fill(&name, b"value");
        // A partition with followers does this for each commit.
        let partition = fixture.manager.get_partition(&topic_partition(&name)).unwrap();
        partition.waiters.on_high_watermark(1);
    }
    assert_eq!(waiting.await.0.len(), TOPICS);
    assert_eq!(reads() - before, 2 * TOPICS);
}

#[tokio::test(start_paused = true)]
async fn retention_is_told_although_it_wakes_no_fetch() {
    let fixture = leader(&[1]);
    let mut session = idle_session(&fixture, consumer(0, 1)).await;
    fixture.fill("t3", b"value");
    session.request(fetch_from("t3", 1));
    assert_eq!(fetch(&fixture, &mut session).await, only("t3", 1));
    fixture.manager.log_manager().run_retention(i64::MAX / 2);
    assert_eq!(fetch(&fixture, &mut session).await, only("t3", 1));
}

#[tokio::test(start_paused = true)]
async fn other_acls_or_another_principal_make_the_session_authorize_all_partitions_again() {
    let fixture = leader(&[1]);
    let mut session = idle_session(&fixture, consumer(0, 1)).await;
    fixture.publish(&topic("unrelated", id(99), &[1], &[1]));
    assert_eq!(fetch(&fixture, &mut session).await.1, 0);
    let acl = AccessControlEntryRecord {
        id: id(0),
        ..Default::default()
    };
    fixture.publish(&[acl.into()]);
    assert_eq!(fetch(&fixture, &mut session).await.1, TOPICS);
    session.principal = Principal::user("other");
    assert_eq!(fetch(&fixture, &mut session).await.1, TOPICS);
    assert_eq!(fetch(&fixture, &mut session).await.1, 0);
}

#[tokio::test(start_paused = true)]
async fn news_of_a_request_that_is_dropped_or_overtaken_goes_to_the_next() {
    let fixture = leader(&[1]);
    let mut first = idle_session(&fixture, consumer(500, 1)).await;
    let mut second = first.clone();
    second.metadata.epoch += 1;
    let mut third = second.clone();
    third.metadata.epoch += 1;
    let began = Instant::now();
    let mut overtaken = pin!(first.fetch(&fixture.manager));
    assert!(is_pending(overtaken.as_mut()));
    {
        let mut dropped = pin!(second.fetch(&fixture.manager));
        assert!(is_pending(dropped.as_mut()));
        fixture.fill("t3", b"value");
    }
    assert_eq!(overtaken.await.err(), Some(SessionError::InvalidEpoch));
    assert_eq!(fetch(&fixture, &mut third).await, only("t3", 1));
    assert!(began.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn closed_session_leaves_no_watch_behind() {
    let fixture = leader(&[1]);
    let mut session = idle_session(&fixture, consumer(0, 1)).await;
    let partition = fixture.manager.get_partition(&topic_partition("t3")).unwrap();
    assert_eq!(partition.waiters.len(), 1);
    session.metadata.epoch = INITIAL_EPOCH;
    fetch(&fixture, &mut session).await;
    assert!(partition.waiters.is_empty());
}

#[tokio::test(start_paused = true)]
async fn idle_follower_stays_in_sync_without_reads_but_only_where_it_still_fetches() {
    let fixture = leader(&[1, 2]);
    let mut session = idle_session(&fixture, replica(0)).await;
    session.forget(fetch_from("t1", 0).0);
    // It keeps asking for this record.
    fixture.fill("t2", b"refused");
    for _ in 0..4 {
        fixture.clock.advance(10_000);
        assert_eq!(fetch(&fixture, &mut session).await, only("t2", 1));
    }
    for name in ["t0", "t1"] {
        fixture.fill(name, b"value");
    }
    fixture.manager.check_partitions();
    let request = fixture.manager.next_alter_partition_request(0).unwrap();
    let shrinking = Vec::from_iter(request.topics.iter().map(|topic| topic.topic_id));
    assert_eq!(shrinking, [id(1), id(2)]);
}

#[tokio::test(start_paused = true)]
async fn follower_that_leaves_the_isr_of_a_parked_partition_is_proposed_again() {
    let fixture = leader(&[1, 2]);
    let mut session = idle_session(&fixture, replica(0)).await;
    fixture.publish(&[change(id(3), None, Some(&[1]))]);
    assert_eq!(fetch(&fixture, &mut session).await, (Vec::new(), 1));
    let request = fixture.manager.next_alter_partition_request(0).unwrap();
    assert_eq!(request.topics[0].topic_id, id(3));
}

#[tokio::test(start_paused = true)]
async fn requests_of_an_old_leader_epoch_or_broker_epoch_do_not_count() {
    let fixture = leader(&[1, 2]);
    let mut session = idle_session(&fixture, replica(0)).await;
    let (partition, mut request) = fetch_from("t1", 0);
    request.current_leader_epoch = Some(0);
    session.request((partition, request));
    fetch(&fixture, &mut session).await;
    fixture.publish(&[change(id(1), Some(1), None)]);
    fixture.clock.advance(1_000);
    assert_eq!(fetch(&fixture, &mut session).await, only("t1", 1));
    assert!(has_fetched_since(&fixture, "t0", 1_000) && !has_fetched_since(&fixture, "t1", 0));

    fixture.publish(&[broker(2, BROKER_EPOCH + 1)]);
    fixture.clock.advance(1_000);
    assert_eq!(fetch(&fixture, &mut session).await.0.len(), TOPICS);
    assert!(!has_fetched_since(&fixture, "t0", 2_000));
}

#[tokio::test(start_paused = true)]
async fn parked_partition_is_confirmed_by_the_request_after_the_one_that_it_ends() {
    let fixture = leader(&[1, 2]);
    let mut session = idle_session(&fixture, replica(500)).await;
    let partition = fixture.manager.get_partition(&topic_partition("t3")).unwrap();
    let (mut confirmed, began) = (pin!(partition.confirm_leadership()), Instant::now());
    {
        let mut waiting = pin!(fetch(&fixture, &mut session));
        assert!(is_pending(waiting.as_mut()) && is_pending(confirmed.as_mut()));
        assert_eq!(waiting.await.1, 1);
    }
    assert!(began.elapsed().is_zero() && is_pending(confirmed.as_mut()));
    assert!(is_pending(pin!(fetch(&fixture, &mut session))));
    at_once(confirmed).unwrap();
}
