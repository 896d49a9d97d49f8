//! Which partitions a follower's session reads.

use super::*;
use crate::replica::fetch_session::{FetchContext, FetchMetadata};
use crate::replica::test_brokers::Brokers;
use crate::replica::test_support::*;

#[test]
fn idle_partition_is_skipped_until_a_full_read_or_an_append() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let (manager, params, fetch) = (&brokers.node(1).manager, follower(2, 0), [fetch_from("t", 0)]);
    let answers = [SessionResponse {
        partition: SessionPartition {
            topic_id: id(0),
            topic: Some("t".into()),
            partition: 0,
        },
        request: fetch[0].1,
        data: at_once(manager.fetch_messages(&params, &fetch)).remove(0).1,
    }];
    let sessions = manager.fetch_sessions();
    let session_id = sessions.maybe_create(&params, true, &answers, 0);
    let idle = sessions.idle_partitions(session_id).unwrap();
    let mut epoch = 0;
    let mut count_reads = || {
        epoch += 1;
        let context = sessions.shard_of(session_id).new_context(
            FetchMetadata { session_id, epoch },
            true,
            Vec::new(),
            &[],
            &|_| None,
            0,
        );
        let FetchContext::Incremental { partitions, .. } = context else {
            panic!("{context:?}")
        };
        let reads = partitions.len() + idle.unpark(manager).len();
        let quiet = sessions.shard_of(session_id).finish_incremental(
            session_id,
            epoch + 1,
            &mut answers[..reads].to_vec(),
        );
        idle.park(manager, &quiet.unwrap());
        reads
    };
    assert_eq!((0..100).map(|_| count_reads()).sum::<usize>(), 8);
    brokers.clock.advance(FULL_READ_INTERVAL_MS);
    assert_eq!([count_reads(), count_reads()], [1, 0]);
    brokers.node(1).fill("t", b"value");
    at_once(idle.changed());
    assert_eq!(
        [count_reads(), count_reads()],
        [1, 1],
        "it is not parked while the follower lacks a record"
    );
}
