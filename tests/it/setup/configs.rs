//! Changed configs over the wire: acted on at once, kept over a restart, read by everyone who is asked.

use kavka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, DescribeProducersRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, alter_configs_request, describe_configs_request, describe_producers_request,
    incremental_alter_configs_request,
};
use kavka_protocol::{ErrorCode, StrBytes};

use crate::setup::check::assert_check;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::topic::{self, batch, produce};

pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const GROUP: i8 = 32;
pub const SET: i8 = 0;
pub const DELETE: i8 = 1;

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

type Answer = (ErrorCode, Option<String>);

pub fn alter(client: &mut Client, kind: i8, name: &str, changes: &[(&str, i8, &str)]) -> Answer {
    let configs = changes.iter().map(|(key, operation, value)| {
        incremental_alter_configs_request::AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(*operation)
            .with_value((*operation != DELETE).then(|| text(value)))
    });
    let resource = incremental_alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(1, &request);
    let answer = &response.responses[0];
    assert_eq!((answer.resource_type, &*answer.resource_name), (kind, name));
    let message = answer.error_message.as_ref().map(ToString::to_string);
    (ErrorCode::from_code(answer.error_code), message)
}

pub fn altered() -> Answer {
    (ErrorCode::None, None)
}

fn describe(client: &mut Client, kind: i8, name: &str, key: &str) -> (Option<String>, i8) {
    let resource = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(Some(vec![text(key)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(4, &request);
    let config = &response.results[0].configs[0];
    (
        config.value.as_ref().map(ToString::to_string),
        config.config_source,
    )
}

/// A batch of one record of this many bytes.
fn produce_bytes(client: &mut Client, topic: &str, bytes: usize) -> Result<i64, i16> {
    produce(client, topic, 0, batch(None, &["x".repeat(bytes)]))
}

const TOO_LARGE: i16 = 10;

#[test]
fn node_warns_of_a_future_timestamp_that_holds_up_retention() {
    let node = Node::start(&[
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "50"),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "early", 1, &[("retention.ms", "1")]);
    let mut records = kavka_record::BatchBuilder::new(Default::default());
    records.append(topic::now_ms() + 1_800_000, None, Some(b"value"), &[]);
    produce(&mut client, "early", 0, records.build().unwrap()).unwrap();
    wait_until("the node warns", || {
        node.output()
            .contains("early-0: the segment at offset 0 contains future timestamps")
    });
}

#[test]
fn changed_topic_and_its_defaults_are_acted_on_at_once_and_after_a_restart() {
    let mut node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    produce_bytes(&mut client, "t", 5000).unwrap();
    let limit = |client: &mut Client, kind, name: &str, key: &str, operation, value: &str| {
        assert_eq!(alter(client, kind, name, &[(key, operation, value)]), altered());
    };
    limit(&mut client, TOPIC, "t", "max.message.bytes", SET, "1000");
    assert_eq!(produce_bytes(&mut client, "t", 5000), Err(TOO_LARGE));
    limit(&mut client, TOPIC, "t", "max.message.bytes", DELETE, "");
    produce_bytes(&mut client, "t", 5000).unwrap();
    // The default of all topics; the topic's own comes first.
    limit(&mut client, BROKER, "", "message.max.bytes", SET, "2000");
    assert_eq!(produce_bytes(&mut client, "t", 5000), Err(TOO_LARGE));
    limit(&mut client, BROKER, "1", "message.max.bytes", SET, "6000");
    produce_bytes(&mut client, "t", 5000).unwrap();
    limit(&mut client, BROKER, "1", "message.max.bytes", DELETE, "");
    topic::create(&mut client, "own", 1, &[("max.message.bytes", "9000")]);
    produce_bytes(&mut client, "own", 5000).unwrap();
    drop(client);
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    assert_eq!(produce_bytes(&mut client, "t", 5000), Err(TOO_LARGE));
    produce_bytes(&mut client, "own", 5000).unwrap();
    assert_eq!(
        describe(&mut client, TOPIC, "t", "max.message.bytes"),
        (Some("2000".to_owned()), 3)
    );
    assert_eq!(
        describe(&mut client, TOPIC, "own", "max.message.bytes"),
        (Some("9000".to_owned()), 1)
    );
}

#[test]
fn whole_configs_are_replaced_by_the_old_request() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(
        &mut client,
        "t",
        1,
        &[("retention.ms", "7200000"), ("segment.ms", "60000")],
    );
    let config = alter_configs_request::AlterableConfig::default()
        .with_name(text("segment.ms"))
        .with_value(Some(text("70000")));
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    for version in 0..=2 {
        let response = client.call(version, &request);
        assert_eq!(
            (
                response.responses[0].error_code,
                &response.responses[0].error_message
            ),
            (0, &None)
        );
    }
    assert_eq!(
        describe(&mut client, TOPIC, "t", "segment.ms"),
        (Some("70000".to_owned()), 1)
    );
    assert_eq!(
        describe(&mut client, TOPIC, "t", "retention.ms"),
        (Some("604800000".to_owned()), 5)
    );
}

#[test]
fn connections_of_an_address_are_limited_as_the_node_is_told() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    let limit = [("max.connections.per.ip", SET, "1")];
    assert_eq!(alter(&mut client, BROKER, "1", &limit), altered());
    let list = ListConfigResourcesRequest::default();
    // One over the limit is closed without an answer.
    let mut second = Client::connect(node.address());
    assert!(second.try_call(1, &list).is_none());
    let unlimited = [("max.connections.per.ip", DELETE, "")];
    assert_eq!(alter(&mut client, BROKER, "1", &unlimited), altered());
    wait_until("the node lets another connection in", || {
        Client::connect(node.address()).try_call(1, &list).is_some()
    });
}

#[test]
fn loggers_are_changed_until_the_node_ends() {
    let mut node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    let level = |client: &mut Client, logger: &str| describe(client, BROKER_LOGGER, "1", logger);
    let root = |name: &str| (Some(name.to_owned()), 6);
    assert_eq!(level(&mut client, "root"), root("INFO"));
    let raft = [("kavka.raft", SET, "DEBUG")];
    assert_eq!(alter(&mut client, BROKER_LOGGER, "1", &raft), altered());
    assert_eq!(level(&mut client, "kavka.raft"), root("DEBUG"));
    assert_eq!(level(&mut client, "root"), root("INFO"));
    for class in [
        "kafka.network.SocketServer",
        "kafka.server.ControllerServer",
        "kafka.server.KafkaRequestHandler",
        "org.apache.kafka.common.network.Selector",
        "org.apache.kafka.raft.KafkaRaftClient",
    ] {
        assert_eq!(
            alter(&mut client, BROKER_LOGGER, "1", &[(class, SET, "WARN")]),
            altered()
        );
        assert_eq!(level(&mut client, class), root("WARN"));
    }
    assert_eq!(level(&mut client, "kavka.network"), root("WARN"));
    for (name, nearest) in [
        ("kafka.nope", "kafka"),
        ("kafka.network.a.Nope", "kafka.network"),
        ("kafka.network.socketserver", "kafka.network.SocketServer"),
        ("nope", "root"),
    ] {
        let refusal = format!("Logger {name} does not exist! The nearest one is {nearest}.");
        assert_eq!(
            alter(&mut client, BROKER_LOGGER, "1", &[(name, SET, "INFO")]),
            (ErrorCode::InvalidConfig, Some(refusal))
        );
    }
    assert_eq!(
        alter(&mut client, BROKER_LOGGER, "2", &raft),
        (
            ErrorCode::InvalidRequest,
            Some("Unexpected node id. Expected 1, but received 2".to_owned())
        )
    );
    drop(client);
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    assert_eq!(level(&mut client, "kavka.raft"), root("INFO"));
}

#[test]
fn what_has_configs_is_listed_by_kind() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    let timeout = [("consumer.session.timeout.ms", SET, "50000")];
    assert_eq!(alter(&mut client, GROUP, "g", &timeout), altered());
    let interval = [("interval.ms", SET, "1000")];
    assert_eq!(alter(&mut client, 16, "m", &interval), altered());
    let list = |client: &mut Client, version: i16, kinds: &[i8]| {
        let request = ListConfigResourcesRequest::default().with_resource_types(kinds.to_vec());
        let response = client.call(version, &request);
        let listed = response.config_resources.into_iter();
        let listed: Vec<(i8, String)> = listed
            .map(|resource| (resource.resource_type, resource.resource_name.to_string()))
            .collect();
        (ErrorCode::from_code(response.error_code), listed)
    };
    let named = |kind: i8, name: &str| (kind, name.to_owned());
    let all = [
        named(32, "g"),
        named(16, "m"),
        named(8, "1"),
        named(4, "1"),
        named(2, "t"),
    ];
    assert_eq!(list(&mut client, 1, &[]), (ErrorCode::None, all.to_vec()));
    assert_eq!(
        list(&mut client, 1, &[16, 32]),
        (ErrorCode::None, vec![named(32, "g"), named(16, "m")])
    );
    assert_eq!(list(&mut client, 0, &[]), (ErrorCode::None, vec![named(16, "m")]));
    assert_eq!(
        list(&mut client, 1, &[2, 0]),
        (ErrorCode::UnsupportedVersion, Vec::new())
    );
}

#[test]
fn producers_expire_at_their_own_interval_and_not_at_that_of_retention() {
    let node = Node::start(&[
        ("producer.id.expiration.check.interval.ms", "20"),
        ("log.initial.task.delay.ms", "3600000"),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    let producer = topic::Producer::initialize(&mut client);
    produce(&mut client, "t", 0, batch(Some(producer), &["value".to_owned()])).unwrap();
    let wanted = describe_producers_request::TopicRequest::default()
        .with_name(topic::name("t"))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![wanted]);
    let count = |client: &mut Client| {
        client.call(0, &request).topics[0].partitions[0]
            .active_producers
            .len()
    };
    assert_eq!(count(&mut client), 1);
    let change = [("producer.id.expiration.ms", SET, "1")];
    assert_eq!(alter(&mut client, BROKER, "", &change), altered());
    wait_until("the producer has expired", || count(&mut client) == 0);
}

#[test]
fn java_reporter_is_stored_and_passes_the_check_only_if_the_file_accepts_its_loss() {
    const WAIVER: &str = "kavka.unserved.metric.reporters.allowed";
    let mut node = Node::start(&[]);
    let change = [("metric.reporters", SET, "a.B")];
    let store = |node: &Node| alter(&mut Client::connect(node.address()), BROKER, "", &change);
    assert!(store(&node).1.unwrap().contains(WAIVER));
    assert_check(&node, "--override kafka.metrics.reporters=a.B", 1, &[WAIVER]);
    node.terminate();
    node.configure(&[(WAIVER, "true"), ("kafka.metrics.reporters", "a.B")]);
    node.start_again();
    assert_eq!(store(&node), altered());
    let running = format!("--bootstrap-server {}", node.address());
    assert_check(
        &node,
        &running,
        0,
        &["do not run", "dynamic configs: metric.reporters"],
    );
    let without = format!("{running} --override {WAIVER}=false");
    assert_check(&node, &without, 1, &["metric.reporters is set dynamically"]);
}
