//! The records of a streams group against those that Apache Kafka 4.4 wrote for the same heartbeats.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use serde_json::Value;

use super::super::fixture_test::*;
use super::super::heartbeat::StreamsClient;
use super::*;
use crate::group::consumer_fixture_test::topic_id;
use crate::group::kind::ReplayedKind;
use crate::group::shard::GroupShard;
use crate::runtime::CoordinatorShard;
use kavka_protocol::messages::GroupId;

const MEMBER: &str = "k2h9JDUCRH6y5WU17MAQxQ";
const PROCESS: &str = "0716ac9d-d36d-4f42-a9be-ee254d478b2a";

/// The records of `g-streams`, and a fixture with the topic that it reads.
fn golden() -> (Vec<(Bytes, Option<Bytes>)>, Fixture) {
    let path =
        kavka_test_support::repository().join("tests/golden/single/expected/__consumer_offsets-0.json");
    let golden: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let bytes = |value: &Value| Some(Bytes::from(STANDARD.decode(value.as_str()?).unwrap()));
    let records = golden["records"].as_array().unwrap().iter();
    let records = records.filter(|record| record["control"].as_str().is_none());
    let records = records.map(|record| (bytes(&record["key"]).unwrap(), bytes(&record["value"])));
    let is_of_streams =
        |key: &Bytes| StreamsGroup::group_id_of(&GroupRecordKey::decode(key.clone()).unwrap()).is_some();
    let id = uuid::Uuid::from_slice(&URL_SAFE_NO_PAD.decode("NVcgrKAHQxqqkUK0hScmkw").unwrap()).unwrap();
    let mut fixture = Fixture::new();
    fixture.topic("streams-in", id.as_u128() - topic_id(0).as_u128(), 2);
    (records.filter(|(key, _)| is_of_streams(key)).collect(), fixture)
}

#[test]
fn same_heartbeats_write_the_same_bytes_as_kafka() {
    let (expected, mut fixture) = golden();
    let client = StreamsClient {
        client_id: text(&format!("g-streams-{PROCESS}-StreamThread-1-consumer")),
        client_host: text("/127.0.0.1"),
        api_version: 1,
    };
    let topology = word_count().with_subtopologies(vec![subtopology("0", &["streams-in"], &[], &[])]);
    let join = joining(MEMBER)
        .with_rebalance_timeout_ms(300_000)
        .with_process_id(Some(text(PROCESS)))
        .with_topology(Some(topology));
    fixture.now_ms = 1_795_964_713_042;
    for request in [join, request(MEMBER, 1)] {
        let (context, request) = (
            fixture.context(),
            request.with_group_id(GroupId(text("g-streams"))),
        );
        let outcome = fixture.shard.streams_group_heartbeat(&context, &client, &request);
        fixture.apply(outcome.unwrap());
        fixture.sleep(3000);
    }
    let written: Vec<_> = fixture
        .log
        .iter()
        .map(|record| GroupShard::encode(record).unwrap())
        .collect();
    assert_eq!(written, expected);
}

#[test]
fn stable_group_of_kafka_keeps_its_epoch_and_its_tasks() {
    let (records, mut fixture) = golden();
    let records = records.into_iter();
    fixture.log = records
        .map(|(key, value)| GroupShard::decode(key, value).unwrap().unwrap())
        .collect();
    let mut loaded = fixture.reloaded();
    let request = owning(MEMBER, 2, &tasks("0_0 0_1")).with_group_id(GroupId(text("g-streams")));
    let client = StreamsClient {
        client_id: text(&format!("g-streams-{PROCESS}-StreamThread-1-consumer")),
        client_host: text("/127.0.0.1"),
        api_version: 0,
    };
    let context = loaded.context();
    let outcome = loaded
        .shard
        .streams_group_heartbeat(&context, &client, &request)
        .unwrap();
    assert_eq!(outcome.records, []);
    let response = outcome.response.response;
    assert_eq!(
        (response.member_epoch, assigned(&response), statuses(&response)),
        (2, None, vec![])
    );
}
