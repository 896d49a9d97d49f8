//! How a fetcher applies the partitions of a response.

use super::*;
use crate::test_brokers::{BROKER_EPOCH, Brokers, serve_fetch};
use crate::test_support::*;
use kavka_io::stalling_disk::StallingCall;

#[tokio::test]
async fn partitions_of_a_response_are_synced_side_by_side() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let names = Vec::from_iter((1..=12).map(|number| format!("synced{number}")));
    for (number, name) in (1..).zip(&names) {
        brokers.publish(&topic(name, id(number), &[1, 2], &[1, 2]));
        brokers
            .node(2)
            .publish(&[topic_config(name, "flush.messages", "1")]);
    }
    let (leader, node) = (brokers.node(1), brokers.node(2));
    let handle = node.manager.fetchers().all().remove(0);
    let next_updates = || {
        let mut fetcher = handle.fetcher.lock();
        loop {
            match fetcher.next_action(0, BROKER_EPOCH, false) {
                FetcherAction::UpdateLogs(updates) => return updates,
                FetcherAction::Fetch(request) => {
                    names.iter().for_each(|name| _ = leader.fill(name, b"value"));
                    fetcher.on_fetch_response(0, serve_fetch(&leader.manager, &request));
                }
                action => panic!("{action:?}"),
            }
        }
    };
    // The first sync of a log also syncs its directory, which all share.
    for _ in 0..2 {
        update_logs(&node.manager, &handle, &next_updates()).await;
    }
    node.stalls.stall("/data".as_ref(), StallingCall::Sync);
    let count_syncs = async {
        let all_hang = async {
            while node.stalls.hanging() < SYNCS_AT_ONCE_MAX {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(20), all_hang).await;
        let hanging = node.stalls.hanging();
        node.stalls.release();
        hanging
    };
    let updates = next_updates();
    let ((), hanging) = tokio::join!(update_logs(&node.manager, &handle, &updates), count_syncs);
    assert_eq!(hanging, SYNCS_AT_ONCE_MAX);
    for name in &names {
        let log = node.manager.get_partition(&topic_partition(name)).unwrap().log();
        assert_eq!((log.log_end_offset(), log.recovery_point()), (2, 2));
    }
}
