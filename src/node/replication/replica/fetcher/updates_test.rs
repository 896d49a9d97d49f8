//! How a fetcher applies the partitions of a response.

use super::*;
use crate::fetcher::FetcherAction;
use crate::test_brokers::{BROKER_EPOCH, Brokers, serve_fetch};
use crate::test_support::*;
use kavka_io::clock::MonotonicMs;
use kavka_io::stalling_disk::StallingCall;
use kavka_record::{BatchBuilder, BatchOptions};

/// Broker 2 follows broker 1 in these topics.
fn following(names: &[impl AsRef<str>]) -> (Brokers, LogUpdater) {
    let brokers = Brokers::with_isr(&[1, 2]);
    for (number, name) in (1..).zip(names) {
        brokers.publish(&topic(name.as_ref(), id(number), &[1, 2], &[1, 2]));
    }
    let manager = brokers.node(2).manager.clone();
    let handle = manager.fetchers().all().remove(0);
    (brokers, LogUpdater::new(manager, handle))
}

/// If the fetcher fetches first, `produce` runs before that.
fn next_updates(brokers: &Brokers, updater: &LogUpdater, produce: impl Fn(&Fixture)) -> Vec<LogUpdate> {
    let (leader, mut fetcher) = (brokers.node(1), updater.handle.fetcher.lock());
    loop {
        match fetcher.next_action(MonotonicMs::at(0), BROKER_EPOCH, false) {
            FetcherAction::UpdateLogs(updates) => return updates,
            FetcherAction::Fetch(request) => {
                produce(leader);
                fetcher.on_fetch_response(
                    MonotonicMs::at(0),
                    &mut serve_fetch(&leader.manager, &request).into(),
                );
            }
            action => panic!("{action:?}"),
        }
    }
}

async fn replicate(brokers: &Brokers, updater: &mut LogUpdater, produce: impl Fn(&Fixture)) {
    let updates = next_updates(brokers, updater, produce);
    updater.apply(&updates).await;
}

fn log_of(node: &Fixture, name: &str) -> Arc<UnifiedLog> {
    node.manager.get_partition(&topic_partition(name)).unwrap().log()
}

#[tokio::test]
async fn partitions_of_a_response_are_synced_side_by_side() {
    let names = Vec::from_iter((1..=12).map(|number| format!("synced{number}")));
    let (brokers, mut updater) = following(&names);
    let node = brokers.node(2);
    for name in &names {
        node.publish(&[topic_config(name, "flush.messages", "1")]);
    }
    let fill_all = |leader: &Fixture| names.iter().for_each(|name| _ = leader.fill(name, b"value"));
    // The first sync of a log also syncs its directory, which all share.
    for _ in 0..2 {
        replicate(&brokers, &mut updater, fill_all).await;
    }
    node.stalls.stall("/data".as_ref(), StallingCall::Sync);
    let count_syncs = async {
        let all_hang = async {
            while node.stalls.hanging() < names.len() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(20), all_hang).await;
        let hanging = node.stalls.hanging();
        node.stalls.release();
        hanging
    };
    let ((), hanging) = tokio::join!(replicate(&brokers, &mut updater, fill_all), count_syncs);
    assert_eq!(hanging, names.len());
    for name in &names {
        let log = log_of(node, name);
        assert_eq!((log.log_end_offset(), log.recovery_point()), (2, 2));
    }
}

#[tokio::test]
async fn partition_that_waits_for_a_sync_holds_up_no_other() {
    for must_truncate in [false, true] {
        let (brokers, mut updater) = following(&["slow", "other"]);
        let (leader, node) = (brokers.node(1), brokers.node(2));
        for _ in 0..2 {
            replicate(&brokers, &mut updater, |leader| _ = leader.fill("slow", b"value")).await;
        }
        if must_truncate {
            log_of(leader, "slow").truncate_to(0).unwrap();
            log_of(leader, "slow")
                .maybe_assign_epoch_start_offset(0, 0)
                .unwrap();
        } else {
            // This batch is so much younger that the follower rolls.
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.append(1_800_000_000_000, None, Some(b"value"), &[]);
            let origin = kavka_log::AppendOrigin::Client;
            (log_of(leader, "slow").append_as_leader(
                &builder.build().unwrap(),
                0,
                origin,
                1_800_000_000_000,
            ))
            .unwrap();
        }
        node.stalls.stall("/data/slow-0".as_ref(), StallingCall::Sync);
        for round in 1..=3 {
            replicate(&brokers, &mut updater, |leader| {
                _ = leader.fill("other", b"value")
            })
            .await;
            assert_eq!(log_of(node, "other").log_end_offset(), round);
            // The partition is added anew, but must wait for its earlier update.
            let slow = node.manager.get_partition(&topic_partition("slow")).unwrap();
            node.manager.fetchers().restart(slow.id().key());
        }
        assert_eq!(updater.detached.len(), 1);
        node.stalls.release();
        updater.await_detached().await;
        for _ in 0..2 {
            replicate(&brokers, &mut updater, |leader| _ = leader.fill("slow", b"value")).await;
            while updater.has_detached() {
                updater.await_detached().await;
            }
        }
        let ends = [leader, node].map(|node| log_of(node, "slow").log_end_offset());
        assert_eq!(ends, [if must_truncate { 1 } else { 3 }; 2]);
    }
}
