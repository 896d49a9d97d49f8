//! No request deletes a protected topic or its records, or lets them go sooner.

use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::{AlterConfigsRequest, DeleteTopicsRequest};

use crate::diagnosis::Operator;
use crate::mirror::copy_append::MARKED;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};

const KEY: &str = "kavka.protected.topics";
const DEFAULTS: &str = "configs --alter --entity-type brokers --entity-default";

#[track_caller]
pub(super) fn allowed(node: &Node, line: &str) -> String {
    let printed = tool::run(node.address(), line);
    assert_eq!(printed.code, 0, "{line}: {}{}", printed.stdout, printed.stderr);
    printed.stdout
}

#[track_caller]
pub(super) fn refused(node: &Node, line: &str, words: &str) {
    let printed = tool::run(node.address(), line);
    let text = printed.stdout + &printed.stderr;
    assert!(printed.code != 0 && text.contains(words), "{line}: {text}");
}

pub(super) fn create_with_record(node: &Node, name: &str, configs: &[(&str, &str)]) {
    let mut client = Client::connect(node.address());
    topic::create(&mut client, name, 1, configs);
    topic::produce(&mut client, name, 0, topic::batch(None, &["x".to_owned()])).unwrap();
}

fn has_lost_record(node: &Node, name: &str) -> bool {
    allowed(node, &format!("get-offsets --topic {name} --time earliest"))
        .trim()
        .ends_with(":1")
}

fn try_to_delete_record(node: &Node, name: &str) {
    let file =
        serde_json::json!({ "partitions": [{ "topic": name, "partition": 0, "offset": 1 }] }).to_string();
    tool::run_with_stdin(
        node.address(),
        "delete-records --offset-json-file /dev/stdin",
        file.as_bytes(),
    );
}

#[test]
fn lists_add_up_and_only_that_of_the_cluster_can_be_lifted_by_a_request() {
    let mut node = Node::start(&[(KEY, "orders")]);
    allowed(&node, &format!("{DEFAULTS} --add-config {KEY}=[app-*,other]"));
    node.terminate();
    node.start_again();
    for (name, is_purged) in [
        ("orders", false),
        ("app-events", false),
        ("app-x-repartition", true),
        ("orders2", true),
    ] {
        create_with_record(&node, name, &[]);
        try_to_delete_record(&node, name);
        assert_eq!(has_lost_record(&node, name), is_purged, "{name}");
    }
    refused(
        &node,
        "topics --delete --topic app-x-repartition",
        "take app-* out of kavka.protected.topics with",
    );
    let mut client = Client::connect(node.address());
    let by_id = DeleteTopicState::default().with_topic_id(topic::id_of(&mut client, "orders"));
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![by_id])
        .with_timeout_ms(30_000);
    assert_eq!(
        client.call(6, &request).responses[0].error_code,
        ErrorCode::PolicyViolation.code()
    );

    refused(
        &node,
        &format!("configs --alter --broker 1 --add-config {KEY}=none"),
        "only for the whole cluster",
    );
    refused(
        &node,
        &format!("{DEFAULTS} --add-config {KEY}=*-events"),
        "or a prefix",
    );
    allowed(&node, &format!("{DEFAULTS} --delete-config {KEY}"));
    allowed(&node, "topics --delete --topic app-events");
    refused(
        &node,
        "topics --delete --topic orders",
        "properties file of node 1",
    );
}

#[test]
fn no_config_at_any_level_lets_records_go_sooner() {
    let store = tempfile::tempdir().unwrap();
    let node = Node::start(&[
        (KEY, "p-*"),
        (
            "kavka.remote.storage.url",
            &format!("file://{}", store.path().display()),
        ),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "p-plain", 1, &[]);
    topic::create(
        &mut client,
        "p-keys",
        1,
        &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "9")],
    );
    topic::create(
        &mut client,
        "p-tiered",
        1,
        &[("remote.storage.enable", "true"), ("retention.ms", "-1")],
    );
    for (change, harm) in [
        (
            "--topic p-plain --add-config retention.ms=1000",
            "lowered from 604800000 to 1000",
        ),
        (
            "--topic p-plain --add-config retention.bytes=1000",
            "retention.bytes=1000",
        ),
        (
            "--topic p-plain --add-config cleanup.policy=compact",
            "become compacted",
        ),
        ("--topic p-plain --add-config max.message.bytes=+027", "the mark"),
        (
            "--topic p-keys --add-config cleanup.policy=[compact,delete]",
            "begin to lose",
        ),
        ("--topic p-keys --delete-config cleanup.policy", "begin to lose"),
        (
            "--topic p-keys --delete-config min.compaction.lag.ms",
            "from 9 to 0",
        ),
        (
            "--topic p-keys --add-config delete.retention.ms=1",
            "delete.retention.ms lowered",
        ),
        (
            "--topic p-keys --add-config min.cleanable.dirty.ratio=NaN",
            "from 0.5 to NaN",
        ),
        ("--topic p-tiered --delete-config retention.ms", "begin to lose"),
        (
            "--topic p-tiered --add-config remote.storage.enable=false,remote.log.delete.on.disable=true",
            "in tiered storage",
        ),
        (
            "--broker 1 --add-config log.retention.ms=1000",
            "p-plain is protected",
        ),
        (
            "--broker-defaults --add-config log.retention.bytes=1000",
            "begin to lose",
        ),
        (
            "--broker-defaults --add-config log.cleanup.policy=compact",
            "become compacted",
        ),
    ] {
        refused(&node, &format!("configs --alter {change}"), harm);
    }
    allowed(
        &node,
        "configs --alter --topic p-tiered --add-config local.retention.ms=1000",
    );
    allowed(
        &node,
        &format!("{DEFAULTS} --add-config log.retention.ms=900000000"),
    );
    refused(
        &node,
        &format!("{DEFAULTS} --delete-config log.retention.ms"),
        "from 900000000",
    );
    allowed(
        &node,
        "configs --alter --topic p-plain --add-config retention.ms=900000000",
    );

    // Each of these is harmless alone. The older request deletes the keys that it leaves out.
    let defaults = [("log.retention.ms", "5000"), ("min.insync.replicas", "1")].map(|(key, value)| {
        AlterableConfig::default()
            .with_name(key.into())
            .with_value(Some(value.into()))
    });
    let request = AlterConfigsRequest::default().with_resources(vec![
        AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(defaults.to_vec()),
        AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name("p-plain".into()),
    ]);
    for address in [node.controller_address(), node.address()] {
        let responses = Client::connect(address).call(2, &request).responses;
        assert_eq!(
            [0, 1].map(|index| responses[index].error_code),
            [0, ErrorCode::PolicyViolation.code()]
        );
    }
}

#[test]
fn retention_and_a_mirror_go_on_although_all_topics_are_protected() {
    let source = Node::start(&[]);
    let node = Node::start(&[
        (KEY, "*"),
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    create_with_record(&node, "brief", &[("retention.ms", "1")]);
    wait_until("retention has deleted", || has_lost_record(&node, "brief"));

    create_with_record(&source, "orders", &[("retention.ms", "3600000")]);
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    wait_until("the record is copied", || {
        tool::run(node.address(), "get-offsets --topic orders")
            .stdout
            .contains("orders:0:1")
    });
    refused(
        &node,
        "configs --alter --topic orders --add-config retention.ms=1",
        "is protected",
    );
    refused(
        &node,
        "configs --alter --topic _kavka_mirrors --delete-config max.message.bytes,cleanup.policy",
        "is protected",
    );
    try_to_delete_record(&source, "orders");
    wait_until("the copy follows its source", || has_lost_record(&node, "orders"));
    mirror.expect("promote --topics orders", 0, &[]);
    assert!(allowed(&node, "configs --describe --topic orders").contains("retention.ms=3600000"));
}

#[test]
fn removing_the_mark_may_set_a_retention_and_do_no_other_harm() {
    let node = Node::start(&[(KEY, "copy")]);
    let mut client = Client::connect(node.address());
    let stamped = ("message.timestamp.type", "LogAppendTime");
    topic::create(&mut client, "copy", 1, &[MARKED, ("retention.ms", "-1"), stamped]);
    let emptied = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("copy".into());
    let response = client.call(2, &AlterConfigsRequest::default().with_resources(vec![emptied]));
    assert_eq!(
        response.responses[0].error_code,
        ErrorCode::PolicyViolation.code()
    );
    let unmark = "configs --alter --topic copy --delete-config max.message.bytes";
    refused(&node, &format!("{unmark},retention.ms"), "begin to lose");
    refused(
        &node,
        &format!("{unmark} --add-config cleanup.policy=compact"),
        "become compacted",
    );
    allowed(
        &node,
        &format!("{unmark} --add-config retention.ms=5000,retention.bytes=5000"),
    );

    let by_producers = "configs --alter --topic copy --add-config message.timestamp.type=CreateTime";
    refused(&node, by_producers, "old timestamps");
    allowed(&node, &format!("{by_producers},retention.ms=-1"));
}

#[test]
fn mirror_leaves_a_protected_topic_as_it_is_and_says_how_to_lift_that() {
    let (source, node) = (Node::start(&[]), Node::start(&[(KEY, "*")]));
    let has = |node: &Node, name: &str, config: &str| {
        let printed = tool::run(node.address(), &format!("configs --describe --topic {name}"));
        printed.stdout.contains(&format!(" {config} "))
    };
    create_with_record(&source, "orders", &[("retention.ms", "3600000")]);
    let compacted = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "9")];
    topic::create(&mut Client::connect(source.address()), "keys", 1, &compacted);
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    wait_until("the record is copied", || {
        tool::run(node.address(), "get-offsets --topic orders")
            .stdout
            .contains("orders:0:1")
    });
    allowed(
        &source,
        "configs --alter --topic keys --add-config min.compaction.lag.ms=1",
    );
    allowed(
        &source,
        "configs --alter --topic orders --add-config cleanup.policy=compact",
    );
    // A copier compares the configs at its start, and then only rarely.
    mirror.kill();
    mirror.start("run");
    mirror.wait_for("keys keeps min.compaction.lag.ms=9: The topic keys is protected");
    mirror.expect(
        "promote --topics orders|keys",
        0,
        &["orders keeps cleanup.policy=delete"],
    );
    assert!(has(&node, "keys", "min.compaction.lag.ms=9"));
    assert!(
        has(&node, "orders", "retention.ms=-1"),
        "its source deletes nothing by time"
    );

    mirror.kill();
    allowed(&source, &format!("{DEFAULTS} --add-config {KEY}=orders"));
    mirror.start("reverse");
    mirror.wait_for("take orders out of kavka.protected.topics");
    assert!(has(&source, "orders", "retention.ms=3600000"));
    allowed(&source, &format!("{DEFAULTS} --delete-config {KEY}"));
    mirror.kill();
    mirror.start("reverse");
    wait_until("it is taken back", || {
        has(&source, "orders", "max.message.bytes=27")
    });
}

#[test]
fn controllers_whose_files_differ_are_named_and_lower_no_default_of_a_broker() {
    let mut cluster = Cluster::formatted(&[(1, "broker"), (7, "controller"), (8, "controller")], &[]);
    cluster
        .node(1)
        .configure(&[(KEY, "orders"), ("log.retention.hours", "1000")]);
    let mut cluster = cluster.started();
    cluster.create_topic("orders", &[&[1]], &[]);
    let operator = Operator::at(cluster.node(1));
    operator.sees(
        "protection_not_enforced",
        "orders is not enforced by nodes 7 and 8",
    );
    operator.run(
        "configs",
        &format!("--alter --broker-defaults --add-config '{KEY}=ord*'"),
    );
    operator.sees_it_go("protection_not_enforced");
    let versions = format!("Versions: kavka {} on nodes 1, 7, 8\n", env!("CARGO_PKG_VERSION"));
    wait_until("all tell their versions", || {
        operator.status("").1.ends_with(&versions)
    });

    // This is more than the controllers' default.
    let change = "configs --alter --topic orders --add-config retention.ms=900000000";
    refused(cluster.node(1), change, "lowered from 3600000000");
    let controller = cluster.node(7).controller_address();
    let (_, stdout, stderr) = operator.shell(&format!("kavka {change} --bootstrap-controller {controller}"));
    assert!(
        format!("{stdout}{stderr}").contains("bypasses the brokers"),
        "{stdout}{stderr}"
    );
}
