//! The encoder by hand against the generated one.

use proptest::prelude::*;

use super::*;
use kavka_replica::ReplicaError;

fn head(version: i16) -> ResponseHead {
    ResponseHead {
        api: "Produce",
        api_version: version,
        correlation_id: 7,
        header_version: ApiKey::Produce.response_header_version(version),
    }
}

/// The index, the base offset, the time of the append and the log start offset of each partition.
type Successes = Vec<(i32, i64, i64, i64)>;

fn answered(topics: &[(String, u128, Successes)]) -> (ResponseLayout, Vec<(TopicIdPartition, AppendResult)>) {
    let (mut layout, mut results) = (ResponseLayout::default(), Vec::new());
    for (name, id, partitions) in topics {
        let mut topic = AnsweredTopic::new(Some(name.as_str().into()), Uuid::from_u128(*id));
        for &(index, base_offset, log_append_time_ms, log_start_offset) in partitions {
            topic.outcomes.push(PartitionOutcome::Appended(index));
            let result = AppendResult {
                unfit: None,
                error: None,
                base_offset,
                log_append_time_ms,
                log_start_offset,
                ..AppendResult::failed(ReplicaError::RequestTimedOut)
            };
            results.push((
                TopicIdPartition::new(topic.topic_id, name.as_str(), index),
                result,
            ));
        }
        layout.push(topic);
    }
    (layout, results)
}

proptest! {
    #[test]
    fn any_success_is_as_the_generated_encoder_writes_it(
        topics in prop::collection::vec(
            ("[a-z]{1,249}", any::<u128>(), prop::collection::vec(any::<(i32, i64, i64, i64)>(), 0..140)),
            0..3,
        ),
    ) {
        for version in ApiKey::Produce.valid_versions() {
            let ((layout, results), head) = (answered(&topics), head(version));
            let by_hand = layout.encode_success(&head, &results).unwrap();
            let generated = head.encode(&layout.response(version, results, CurrentLeaders::of_no_cluster()));
            assert_eq!(format!("{by_hand:?}"), format!("{generated:?}"), "version {version}");
        }
    }
}

#[test]
fn any_error_is_left_to_the_generated_encoder() {
    let topics = [("t".to_owned(), 1, vec![(0, 0, 0, 0); 2])];
    let (layout, mut results) = answered(&topics);
    results[1].1.error = Some(ReplicaError::RequestTimedOut);
    assert!(layout.encode_success(&head(13), &results).is_none());
    let (mut layout, results) = answered(&topics);
    layout.topics[0].outcomes[1] = PartitionOutcome::Refused(0, ErrorCode::InvalidRecord, None);
    assert!(layout.encode_success(&head(13), &results).is_none());
}
