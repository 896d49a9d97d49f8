//! The calls that must work with brokers from Kafka 2.1 on, in the versions that those serve.

use bytes::BytesMut;

use super::failures_test::metadata;
use super::offsets::IsolationLevel;
use crate::test_support::{Asked, fake_node_serving};
use crate::{ClientSettings, Cluster, Properties, text, topic_name};
use kavka_concepts::{ConfigResource, ConfigResourceType, TopicPartition};
use kavka_protocol::messages::*;
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_security::acl::AclFilter;

const KAFKA_2_1: usize = 0;
const KAFKA_2_8: usize = 1;
const VERSIONS: [(ApiKey, [i16; 2]); 12] = [
    (ApiKey::ApiVersions, [2, 3]),
    (ApiKey::DescribeAcls, [1, 2]),
    (ApiKey::DescribeConfigs, [2, 4]),
    (ApiKey::DescribeGroups, [2, 5]),
    (ApiKey::FindCoordinator, [2, 3]),
    (ApiKey::ListGroups, [2, 4]),
    (ApiKey::ListOffsets, [4, 6]),
    (ApiKey::Metadata, [7, 11]),
    (ApiKey::OffsetCommit, [6, 8]),
    (ApiKey::OffsetFetch, [5, 7]),
    (ApiKey::SaslAuthenticate, [0, 2]),
    (ApiKey::SaslHandshake, [1, 1]),
];

fn answer(asked: &Asked) -> Option<BytesMut> {
    match asked.key {
        ApiKey::Metadata => metadata(asked),
        ApiKey::SaslHandshake => asked.answer(SaslHandshakeResponse::default()),
        ApiKey::SaslAuthenticate => asked.answer(SaslAuthenticateResponse::default()),
        ApiKey::DescribeAcls => asked.answer(DescribeAclsResponse::default()),
        ApiKey::ListGroups => {
            asked.answer(ListGroupsResponse::default().with_groups(vec![Default::default()]))
        }
        ApiKey::DescribeConfigs => {
            let result = describe_configs_response::DescribeConfigsResult::default()
                .with_resource_type(ConfigResourceType::Topic.id())
                .with_resource_name(text("t"));
            asked.answer(DescribeConfigsResponse::default().with_results(vec![result]))
        }
        ApiKey::ListOffsets => {
            let partition = list_offsets_response::ListOffsetsPartitionResponse::default().with_offset(7);
            let topic = list_offsets_response::ListOffsetsTopicResponse::default()
                .with_name(topic_name("t"))
                .with_partitions(vec![partition]);
            asked.answer(ListOffsetsResponse::default().with_topics(vec![topic]))
        }
        _ => answer_about_groups(asked),
    }
}

fn answer_about_groups(asked: &Asked) -> Option<BytesMut> {
    match asked.key {
        ApiKey::FindCoordinator => {
            let response = FindCoordinatorResponse::default();
            asked.answer(match asked.decode::<FindCoordinatorRequest>().key.as_str() {
                "denied" => response.with_error_code(ErrorCode::GroupAuthorizationFailed.code()),
                _ => response
                    .with_node_id(BrokerId(1))
                    .with_host(text("127.0.0.1"))
                    .with_port(asked.port.into()),
            })
        }
        ApiKey::DescribeGroups => {
            let ids = asked.decode::<DescribeGroupsRequest>().groups.into_iter();
            let groups = ids.map(|id| describe_groups_response::DescribedGroup::default().with_group_id(id));
            asked.answer(DescribeGroupsResponse::default().with_groups(groups.collect()))
        }
        ApiKey::OffsetFetch => {
            // The metadata tells the test what was asked, and the epoch how much its connection has carried.
            let request: OffsetFetchRequest = asked.decode();
            let topics = request.topics.map(|topics| topics.len());
            let echo = format!(
                "{} {topics:?} {}",
                request.group_id.as_str(),
                request.require_stable
            );
            let partition = offset_fetch_response::OffsetFetchResponsePartition::default()
                .with_committed_offset(5)
                .with_committed_leader_epoch(asked.number as i32)
                .with_metadata(Some(text(&echo)));
            let topic = offset_fetch_response::OffsetFetchResponseTopic::default()
                .with_name(topic_name("t"))
                .with_partitions(vec![partition]);
            asked.answer(OffsetFetchResponse::default().with_topics(vec![topic]))
        }
        _ => {
            let request: OffsetCommitRequest = asked.decode();
            let commit = &request.topics[0].partitions[0];
            assert_eq!((commit.committed_offset, commit.committed_leader_epoch), (5, -1));
            assert_eq!(commit.committed_metadata, Some(text("note")));
            let topic = offset_commit_response::OffsetCommitResponseTopic::default()
                .with_name(topic_name("t"))
                .with_partitions(vec![Default::default()]);
            asked.answer(OffsetCommitResponse::default().with_topics(vec![topic]))
        }
    }
}

async fn cluster(release: usize) -> Cluster {
    let served = VERSIONS.map(|(key, versions)| (key, versions[release]));
    let mut properties = Properties::default();
    properties.set(
        "bootstrap.servers",
        fake_node_serving(served.to_vec(), answer).await,
    );
    properties.set("security.protocol", "SASL_PLAINTEXT");
    properties.set("sasl.mechanism", "PLAIN");
    properties.set(
        "sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=a password=b;",
    );
    Cluster::new(ClientSettings::new(&properties).unwrap())
}

#[tokio::test]
async fn topics_configs_and_acls_are_read() {
    for (release, epoch) in [(KAFKA_2_1, -1), (KAFKA_2_8, 3)] {
        let (cluster, partition) = (cluster(release).await, TopicPartition::new("t", 0));
        let metadata = cluster.metadata(None).await.unwrap();
        assert_eq!(metadata.partition(&partition).unwrap().leader_epoch, epoch);
        let offsets = cluster.list_offsets([partition.clone()], -1, IsolationLevel::ReadCommitted);
        assert_eq!(offsets.await.unwrap()[&partition], Ok(7));
        let topic = ConfigResource {
            resource_type: ConfigResourceType::Topic,
            name: "t".into(),
        };
        assert_eq!(cluster.configs_of(&topic).await, Ok(Vec::new()));
        let any = AclFilter {
            resource_type: 1,
            resource_name: None,
            pattern_type: 1,
            principal: None,
            host: None,
            operation: 1,
            permission_type: 1,
        };
        assert!(cluster.describe_acls(any).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn each_group_gets_its_own_answer() {
    for (release, is_stable) in [(KAFKA_2_1, false), (KAFKA_2_8, true)] {
        let (cluster, groups) = (cluster(release).await, ["a", "denied", "z"].map(String::from));
        assert_eq!(cluster.list_groups().await.unwrap().len(), 1);
        let described = cluster.describe_consumer_groups(&groups).await;
        assert!(described.values().map(Result::is_ok).eq([true, false, true]));
        for (found, is_stable) in [
            (cluster.offsets_of_groups(&groups).await, false),
            (cluster.stable_offsets_of_groups(&groups).await, is_stable),
        ] {
            for group in ["a", "z"] {
                let commit = found[group].clone().unwrap().remove(0).1.unwrap();
                assert_eq!(
                    (commit.offset, commit.metadata),
                    (5, format!("{group} None {is_stable}"))
                );
            }
            assert_eq!(
                found["denied"].as_ref().unwrap_err().code(),
                ErrorCode::GroupAuthorizationFailed
            );
        }
        let wanted = [TopicPartition::new("t", 0)];
        let found = cluster.committed_offsets("a", Some(&wanted), true).await.unwrap();
        assert_eq!(found[&wanted[0]].metadata, format!("a Some(1) {is_stable}"));
        let commits = [(wanted[0].clone(), 5, "note".to_owned())];
        assert_eq!(
            cluster.commit_with_metadata("a", &commits).await.unwrap()[&wanted[0]],
            Ok(())
        );
    }
}

#[tokio::test]
async fn many_groups_share_one_pipeline() {
    let cluster = cluster(KAFKA_2_8).await;
    let groups = Vec::from_iter((100..350).map(|number| number.to_string()));
    let mut numbers = Vec::new();
    for (group, offsets) in cluster.offsets_of_groups(&groups).await {
        let commit = offsets.unwrap().remove(0).1.unwrap();
        assert_eq!(commit.metadata, format!("{group} None false"));
        numbers.push(commit.leader_epoch);
    }
    // Only the first group is asked for by itself. The pipeline has carried a login and 249 look-ups.
    assert!(numbers[0] < 10);
    assert_eq!(numbers[1..], Vec::from_iter(251..500));
    let commits = cluster
        .commits_of_all_groups(&cluster.nodes().await.unwrap())
        .await;
    assert!(commits.failures.is_empty(), "{commits:?}");
}
