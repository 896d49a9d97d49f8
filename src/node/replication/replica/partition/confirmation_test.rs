//! Which fetches confirm a leader.

use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use crate::test_brokers::Brokers;
use crate::test_support::*;

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

async fn fetch(brokers: &Brokers, replica_id: i32) {
    let manager = &brokers.node(1).manager;
    manager
        .fetch_messages(&follower(replica_id, 0), &[fetch_from("t", 0)])
        .await;
}

#[tokio::test(start_paused = true)]
async fn waiting_fetch_is_ended_and_only_the_next_one_confirms() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let (partition, began) = (brokers.partition(1), tokio::time::Instant::now());
    let (params, from) = (follower(2, 600_000), [fetch_from("t", 0)]);
    let mut waiting = pin!(brokers.node(1).manager.fetch_messages(&params, &from));
    assert!(is_pending(waiting.as_mut()));
    let mut confirmed = pin!(partition.confirm_leadership());
    assert!(is_pending(confirmed.as_mut()));
    waiting.await;
    let is_idle = || {
        partition
            .begin_idle_fetches(&params, &from[0].1, &Default::default())
            .is_some()
    };
    assert!(is_pending(confirmed.as_mut()) && !is_idle());
    fetch(&brokers, 2).await;
    confirmed.await.unwrap();
    assert!(began.elapsed().is_zero() && is_idle());
}

#[tokio::test(start_paused = true)]
async fn leader_is_confirmed_if_the_silent_replicas_could_not_commit_without_it() {
    for (min_isr, fetches, is_confirmed) in [("1", 2, false), ("2", 2, true), ("2", 1, false)] {
        let brokers = Brokers::that_can_withdraw(&[1, 2, 3], min_isr);
        let partition = brokers.partition(1);
        let mut confirmed = pin!(partition.confirm_leadership());
        assert!(is_pending(confirmed.as_mut()));
        for _ in 0..fetches {
            fetch(&brokers, 2).await;
        }
        assert_eq!(confirmed.await.is_ok(), is_confirmed);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_ends_with_the_leadership_or_when_the_silent_follower_leaves_the_isr() {
    for (leader, is_confirmed) in [(1, true), (2, false)] {
        let brokers = Brokers::with_isr(&[1, 2]);
        let partition = brokers.partition(1);
        let mut confirmed = pin!(partition.confirm_leadership());
        assert!(is_pending(confirmed.as_mut()));
        brokers.decide(leader, &[leader], &[], &[]);
        assert_eq!(at_once(confirmed).is_ok(), is_confirmed);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_follower_with_all_records_leaves_the_isr_only_if_a_confirmation_needs_it() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let proposes_shrink = || {
        let manager = &brokers.node(1).manager;
        manager.check_partitions();
        manager.next_alter_partition_request(0).is_some()
    };
    fetch(&brokers, 2).await;
    brokers.clock.advance(31_000);
    assert!(!proposes_shrink());
    assert!(brokers.partition(1).confirm_leadership().await.is_err());
    assert!(proposes_shrink());
}
