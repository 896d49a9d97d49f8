use uuid::Uuid;

use super::*;
use crate::log::LogError;
use crate::replica::ReplicaError;

#[test]
fn gap_gets_the_refusal_of_its_connection_and_partition_until_that_has_left() {
    let all = Arc::<UnsentRefusals>::default();
    let answer = |connection_id, index, error: ReplicaError| {
        let id = TopicIdPartition::new(Uuid::from_u128(1), "t", index);
        let mut results = [(id, AppendResult::failed(error))];
        let held = all.correct(connection_id, &mut results);
        (replica_error(results[0].1.error.as_ref().unwrap()), held)
    };
    let gap = || ReplicaError::Log(LogError::OutOfOrderSequence { reason: "gap".into() });
    let not_leader = || ReplicaError::NotLeaderOrFollower {
        partition: "t-0".into(),
    };
    let (first, second) = (answer(1, 0, not_leader()), answer(1, 0, not_leader()));
    for (connection_id, index) in [(2, 0), (1, 1)] {
        assert_eq!(
            answer(connection_id, index, gap()).0,
            ErrorCode::OutOfOrderSequenceNumber
        );
    }
    drop(first);
    let repeated = answer(1, 0, gap());
    assert_eq!(repeated.0, ErrorCode::NotLeaderOrFollower);
    drop(second);
    assert_eq!(answer(1, 0, gap()).0, ErrorCode::OutOfOrderSequenceNumber);
    assert!(all.0.lock().is_empty());
}
