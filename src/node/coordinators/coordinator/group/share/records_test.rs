use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::Value;

use super::*;
use crate::group::fixture_test::{Fixture, text};
use crate::group::kind::ReplayedKind;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::CoordinatorShard;

fn share_records_of_apache_kafka() -> Vec<GroupRecord> {
    let bytes = |value: &Value| Some(Bytes::from(STANDARD.decode(value.as_str()?).unwrap()));
    let mut records = Vec::new();
    for partition in 0..3 {
        let path = format!("tests/golden/single/expected/__consumer_offsets-{partition}.json");
        let golden = std::fs::read(kavka_test_support::repository().join(path)).unwrap();
        let golden: Value = serde_json::from_slice(&golden).unwrap();
        for record in golden["records"].as_array().unwrap() {
            if record["control"].as_str().is_none() {
                records.extend(
                    GroupShard::decode(bytes(&record["key"]).unwrap(), bytes(&record["value"])).unwrap(),
                );
            }
        }
    }
    records.retain(|record| ShareGroup::group_id_of(&record.key).is_some());
    records
}

/// Kafka lists topics in the order of its hash maps.
fn sorted(mut record: GroupRecord) -> GroupRecord {
    match record.value.as_mut().map(|(value, _)| value) {
        Some(GroupRecordValue::ShareGroupMemberMetadata(value)) => value.subscribed_topic_names.sort(),
        Some(GroupRecordValue::ShareGroupTargetAssignmentMember(value)) => {
            value.topic_partitions.sort_by_key(|topic| topic.topic_id)
        }
        Some(GroupRecordValue::ShareGroupCurrentMemberAssignment(value)) => {
            value.assigned_partitions.sort_by_key(|topic| topic.topic_id)
        }
        Some(GroupRecordValue::ShareGroupStatePartitionMetadata(value)) => {
            value.initializing_topics.sort_by_key(|topic| topic.topic_id);
            value.initialized_topics.sort_by_key(|topic| topic.topic_id);
        }
        _ => {}
    }
    record
}

#[test]
fn each_record_of_apache_kafka_can_be_written_again_from_the_group_that_it_leaves() {
    let (mut fixture, group_id) = (Fixture::new(), text("g-share"));
    let mut types = std::collections::BTreeSet::new();
    for record in share_records_of_apache_kafka() {
        fixture.apply(GroupOutcome::with_records(vec![record.clone()], ()));
        let group = fixture.shard.group::<ShareGroup>(&group_id).unwrap();
        let mut possible = vec![
            group_epoch(&group_id, group.group_epoch(), group.metadata_hash()),
            target_metadata(
                &group_id,
                group.assignment_epoch(),
                group.assignment_timestamp_ms(),
            ),
            state_partitions(&group_id, group.state_partitions()),
        ];
        for (member_id, member) in group.members() {
            possible.push(member_metadata(&group_id, member));
            possible.push(target(&group_id, member_id, &group.target(member_id)));
            possible.push(current_assignment(&group_id, member));
        }
        types.insert(record.key.record_type());
        assert!(possible.contains(&sorted(record.clone())), "{record:?}");
    }
    assert_eq!(types, (10..=15).collect());
}
