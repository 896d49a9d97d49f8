//! What the typed calls make of nodes that fail halfway, or whose answers lack something or are outdated.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;

use super::reassignments::ElectionType;
use super::transactions::AbortMarker;
use crate::test_support::{Asked, fake_node_of_many_apis};
use crate::{ClientSettings, Cluster, ClusterResult, Properties, text, topic_name};
use kavka_concepts::{ConfigResource, ConfigResourceType, TopicPartition};
use kavka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kavka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState, TopicData};
use kavka_protocol::messages::find_coordinator_response::Coordinator;
use kavka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kavka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kavka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kavka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kavka_protocol::messages::{
    AlterPartitionReassignmentsResponse, AlterUserScramCredentialsResponse, BrokerId, CreateAclsResponse,
    DeleteRecordsResponse, DeleteTopicsResponse, DescribeQuorumResponse, ElectLeadersResponse,
    FindCoordinatorResponse, GroupId, IncrementalAlterConfigsResponse, ListGroupsResponse,
    ListOffsetsResponse, MetadataResponse, OffsetFetchResponse, WriteTxnMarkersResponse,
};
use kavka_protocol::special_timestamps::EARLIEST;
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_security::acl::AccessControlEntry;
use kavka_security::sasl::scram::ScramMechanism;

/// Broker 1 is the only one, and leads both partitions of the topic `t`.
pub(super) fn metadata(asked: &Asked) -> Option<BytesMut> {
    let broker = MetadataResponseBroker::default()
        .with_node_id(BrokerId(1))
        .with_host(text("127.0.0.1"))
        .with_port(asked.port.into());
    let led = MetadataResponsePartition::default()
        .with_leader_id(BrokerId(1))
        .with_leader_epoch(3);
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic_name("t")))
        .with_partitions(vec![led.clone(), led.with_partition_index(1)]);
    asked.answer(
        MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_topics(vec![topic]),
    )
}

/// `answer` also gets the number of earlier requests other than Metadata, on all connections.
async fn cluster(answer: impl Fn(&Asked, usize) -> Option<BytesMut> + Clone + Send + 'static) -> Cluster {
    let count = Arc::new(AtomicUsize::new(0));
    let node = fake_node_of_many_apis(move |asked| {
        let step = usize::from(asked.key != ApiKey::Metadata);
        answer(asked, count.fetch_add(step, Ordering::Relaxed))
    });
    let mut properties = Properties::default();
    properties.set("bootstrap.servers", node.await);
    properties.set("request.timeout.ms", 2000);
    properties.set("default.api.timeout.ms", 2000);
    Cluster::new(ClientSettings::new(&properties).unwrap())
}

/// The first marker gets this error or no response. A second one would succeed.
async fn abort_after(first: Option<ErrorCode>) -> Result<(), ErrorCode> {
    let cluster = cluster(move |asked, earlier| {
        if asked.key == ApiKey::Metadata {
            return metadata(asked);
        }
        let code = if earlier == 0 { first?.code() } else { 0 };
        let partition = WritableTxnMarkerPartitionResult::default().with_error_code(code);
        let topic = WritableTxnMarkerTopicResult::default().with_partitions(vec![partition]);
        let marker = WritableTxnMarkerResult::default().with_topics(vec![topic]);
        asked.answer(WriteTxnMarkersResponse::default().with_markers(vec![marker]))
    })
    .await;
    let marker = AbortMarker {
        producer_id: 7,
        producer_epoch: 0,
        coordinator_epoch: 0,
    };
    let result = cluster
        .write_abort_marker(&TopicPartition::new("t", 0), marker)
        .await;
    result.map_err(|error| error.code())
}

#[tokio::test]
async fn a_marker_that_may_be_written_is_not_sent_again() {
    for code in [
        ErrorCode::RequestTimedOut,
        ErrorCode::NotEnoughReplicasAfterAppend,
    ] {
        assert_eq!(abort_after(Some(code)).await, Err(code));
    }
    assert_eq!(abort_after(None).await, Err(ErrorCode::NetworkException));
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::BrokerNotAvailable] {
        assert_eq!(abort_after(Some(code)).await, Ok(()));
    }
}

#[tokio::test]
async fn deleted_records_are_reported_even_if_later_metadata_fails() {
    let cluster = cluster(|asked, earlier| {
        if asked.key == ApiKey::Metadata {
            return metadata(asked).filter(|_| earlier == 0);
        }
        let deleted = DeleteRecordsPartitionResult::default().with_low_watermark(5);
        let moved = DeleteRecordsPartitionResult::default()
            .with_partition_index(1)
            .with_error_code(ErrorCode::NotLeaderOrFollower.code());
        let topic = DeleteRecordsTopicResult::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![deleted, moved]);
        asked.answer(DeleteRecordsResponse::default().with_topics(vec![topic]))
    })
    .await;
    let offsets = [0, 1].map(|index| (TopicPartition::new("t", index), 5)).into();
    let results = cluster.delete_records(&offsets).await.unwrap().into_values();
    assert_eq!(Vec::from_iter(results.map(Result::ok)), [Some(5), None]);
}

#[tokio::test]
async fn a_dead_broker_does_not_keep_a_change_from_the_others() {
    let cluster = cluster(|asked, _| {
        if asked.key == ApiKey::Metadata {
            return metadata(asked);
        }
        let changed = AlterConfigsResourceResponse::default()
            .with_resource_type(ConfigResourceType::Broker.id())
            .with_resource_name(text("1"));
        asked.answer(IncrementalAlterConfigsResponse::default().with_responses(vec![changed]))
    })
    .await;
    let changes = ["0", "1"].map(|id| (ConfigResource::new(ConfigResourceType::Broker, id), Vec::new()));
    let results = cluster
        .alter_configs(&changes.into())
        .await
        .unwrap()
        .into_values();
    assert_eq!(Vec::from_iter(results.map(|it| it.is_ok())), [false, true]);
}

#[tokio::test]
async fn a_stale_voter_is_behind_even_if_a_new_leader_knew_no_high_watermark() {
    let cluster = cluster(|asked, earlier| {
        if asked.key == ApiKey::Metadata {
            return metadata(asked);
        }
        let voters = [(1, 100), (2, 100), (3, 5)].map(|(id, end)| {
            ReplicaState::default()
                .with_replica_id(BrokerId(id))
                .with_log_end_offset(end)
                .with_last_fetch_timestamp(earlier as i64)
        });
        let partition = PartitionData::default()
            .with_high_watermark(if earlier == 0 { -1 } else { 100 })
            .with_current_voters(voters.into());
        let topic = TopicData::default().with_partitions(vec![partition]);
        asked.answer(DescribeQuorumResponse::default().with_topics(vec![topic]))
    })
    .await;
    assert_eq!(cluster.watch_voters(1).await.unwrap().in_sync, [1, 2]);
}

#[tokio::test]
async fn a_change_that_the_response_leaves_out_is_no_success() {
    let cluster = cluster(|asked, _| match asked.key {
        ApiKey::AlterPartitionReassignments => asked.answer(AlterPartitionReassignmentsResponse::default()),
        ApiKey::AlterUserScramCredentials => asked.answer(AlterUserScramCredentialsResponse::default()),
        ApiKey::CreateAcls => asked.answer(CreateAclsResponse::default()),
        ApiKey::DeleteTopics => asked.answer(DeleteTopicsResponse::default()),
        ApiKey::ElectLeaders => asked.answer(ElectLeadersResponse::default()),
        ApiKey::IncrementalAlterConfigs => asked.answer(IncrementalAlterConfigsResponse::default()),
        _ => metadata(asked),
    })
    .await;
    let partitions = [TopicPartition::new("t", 0)];
    let targets = [(partitions[0].clone(), None)].into();
    let changes = [(ConfigResource::topic("t"), Vec::new())].into();
    let acl = AccessControlEntry {
        resource_type: 2,
        resource_name: "t".into(),
        pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let elections = cluster
        .elect_leaders(ElectionType::Preferred, Some(&partitions))
        .await;
    let results: [ClusterResult<()>; 6] = [
        elections.unwrap().into_values().collect(),
        cluster.reassign(&targets).await.unwrap().into_values().collect(),
        cluster
            .delete_topics(&["t"])
            .await
            .unwrap()
            .into_values()
            .collect(),
        cluster
            .alter_configs(&changes)
            .await
            .unwrap()
            .into_values()
            .collect(),
        cluster.create_acls(&[acl]).await,
        cluster
            .alter_scram_user("a", &[], &[ScramMechanism::Sha256])
            .await,
    ];
    let is_left_out =
        |result: ClusterResult<()>| result.is_err_and(|it| it.to_string().contains("says nothing"));
    assert_eq!(results.map(is_left_out), [true; 6]);
}

/// The group `g` commits 130 just after its offset 10 was read, and the log then holds 100 to 150.
#[tokio::test]
async fn lag_follows_a_commit_that_was_read_again() {
    let cluster = cluster(|asked, earlier| match asked.key {
        ApiKey::ListGroups => {
            let group = ListedGroup::default().with_group_id(GroupId(text("g")));
            asked.answer(ListGroupsResponse::default().with_groups(vec![group]))
        }
        ApiKey::OffsetFetch => {
            let offset = if earlier == 1 { 10 } else { 130 };
            let commit = OffsetFetchResponsePartitions::default().with_committed_offset(offset);
            let topic = OffsetFetchResponseTopics::default().with_name(topic_name("t"));
            let group = OffsetFetchResponseGroup::default()
                .with_group_id(GroupId(text("g")))
                .with_topics(vec![topic.with_partitions(vec![commit])]);
            asked.answer(OffsetFetchResponse::default().with_groups(vec![group]))
        }
        ApiKey::ListOffsets => {
            let wants_start = asked
                .request
                .windows(8)
                .any(|bytes| bytes == EARLIEST.to_be_bytes());
            let found =
                ListOffsetsPartitionResponse::default().with_offset(if wants_start { 100 } else { 150 });
            let topic = ListOffsetsTopicResponse::default().with_name(topic_name("t"));
            asked.answer(ListOffsetsResponse::default().with_topics(vec![topic.with_partitions(vec![found])]))
        }
        ApiKey::FindCoordinator => {
            let coordinator = Coordinator::default()
                .with_key(text("g"))
                .with_node_id(BrokerId(1))
                .with_host(text("127.0.0.1"))
                .with_port(asked.port.into());
            let response = FindCoordinatorResponse::default().with_coordinators(vec![coordinator]);
            asked.answer(response)
        }
        _ => metadata(asked),
    })
    .await;
    let metadata = cluster.metadata(None).await.unwrap();
    let commits = cluster.commits_of_all_groups(&metadata.brokers).await;
    let lags = cluster.lags(&commits, &metadata, |_| true).await.unwrap();
    assert_eq!((lags[0].positions[0].committed, lags[0].lag), (130, 20));
}
