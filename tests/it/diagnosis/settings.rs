//! Settings that are accepted, but do not do what they say.

use super::{Operator, kinds};
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};

/// The words must be in the node's log, and in a finding that is only advice.
fn assert_named(node: &Node, words: &str) {
    let finding = Operator::at(node).sees("setting", words);
    assert_eq!(
        (finding.json["level"].as_str(), finding.exit_code),
        (Some("advice"), 0)
    );
    wait_until(words, || node.output().contains(words));
}

#[test]
fn keys_of_the_file_without_effect_are_named() {
    let node = Node::start(&[
        ("num.io.threads", "99"),
        ("listener.name.PLAINTEXT.max.connections", "5"),
        ("listener.name.typo.ssl.client.auth", "required"),
        ("listener.name.plaintext.ssl.keystore.type", "PEM"),
        ("metadata.log.segment.ms", "0"),
    ]);
    for words in [
        "num.io.threads",
        "lower case",
        "no listener TYPO",
        "has no TLS",
        "rolls only by size",
    ] {
        assert_named(&node, words);
    }
}

#[test]
fn stored_configs_without_effect_are_named_until_they_are_deleted() {
    let node = Node::start(&[("log.retention.hours", "48")]);
    let operator = Operator::at(&node);
    operator.run("topics", "--create --topic orders");
    let configs = [
        (
            "--broker-defaults",
            "retention.ms=5",
            "the node's is log.retention.ms",
        ),
        (
            "--broker-defaults",
            "log.retention.ms=-1",
            "log.retention.hours=48 in the file is overruled",
        ),
        (
            "--broker 1",
            "num.io.threads=9",
            "num.io.threads is stored for this node",
        ),
        ("--broker 1", "pasword=hunter2", "pasword is stored for this node"),
        ("--topic orders", "preallocate=true", "preallocate has no effect"),
        ("--group app", "streams.num.warmup.replicas=1", "no warm-up tasks"),
    ];
    for (entity, config, _) in configs {
        operator.run("configs", &format!("--alter {entity} --add-config {config}"));
    }
    for (entity, config, words) in configs {
        assert_named(&node, words);
        let key = config.split('=').next().unwrap();
        operator.run("configs", &format!("--alter {entity} --delete-config {key}"));
    }
    operator.sees_it_go("setting");
    assert!(!node.output().contains("hunter2"));
}

#[test]
fn key_in_the_file_of_the_wrong_role_is_named_until_the_deciding_node_agrees() {
    let mut cluster = Cluster::formatted(&[(1, "broker"), (2, "controller")], &[("num.partitions", "3")]);
    let of_broker = [
        ("auto.leader.rebalance.enable", "false"),
        ("min.insync.replicas", "2"),
    ];
    cluster.node(1).configure(&of_broker);
    cluster
        .node(2)
        .configure(&[("auto.create.topics.enable", "false")]);
    let mut cluster = cluster.started();
    for words in [
        "auto.leader.rebalance.enable=false is overruled by the active controller's value true",
        "min.insync.replicas=2 in the file is overruled by the stored min.insync.replicas=1",
        "auto.create.topics.enable=false, which does not apply to this broker",
    ] {
        assert_named(cluster.node(1), words);
    }
    let operator = Operator::at(cluster.node(1));
    operator.run(
        "configs",
        "--alter --broker-defaults --add-config min.insync.replicas=2",
    );
    operator.waits_for("only two warnings", |_, document| {
        (kinds(document).iter().filter(|kind| **kind == "setting").count() == 2).then_some(())
    });
    cluster.node(2).terminate();
    cluster
        .node(2)
        .configure(&[of_broker[0], ("auto.create.topics.enable", "true")]);
    cluster.node(2).start_again();
    operator.sees_it_go("setting");
}

#[test]
fn capped_config_of_a_group_and_unknown_codec_are_named() {
    let mut node = Node::start(&[("share.coordinator.state.topic.compression.codec", "9")]);
    Operator::at(&node).run(
        "configs",
        "--alter --group workers --add-config share.delivery.count.limit=10",
    );
    node.terminate();
    node.configure(&[("group.share.max.delivery.count.limit", "6")]);
    node.start_again();
    assert_named(&node, "share.delivery.count.limit must be in the range 2 to 6");
    assert_named(&node, "none of the codecs");
}

#[test]
fn broker_without_a_retention_takes_that_of_another_and_a_shorter_one_is_named() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker"), (3, "broker")], &[]);
    cluster.node(1).configure(&[("log.retention.hours", "8760")]);
    cluster.node(3).configure(&[("log.retention.hours", "168")]);
    let mut cluster = cluster.started();
    assert_named(
        cluster.node(2),
        "takes log.retention.ms=31536000000 from broker 1",
    );
    assert_named(cluster.node(3), "so it deletes records that broker 1 keeps");
    let operator = Operator::at(cluster.node(1));
    let described = operator.run("configs", "--describe --broker 2 --all");
    assert!(
        described.contains(" log.retention.ms=31536000000 "),
        "{described}"
    );
    operator.run(
        "configs",
        "--alter --broker-defaults --add-config log.retention.ms=86400000",
    );
    operator.waits_for("the end of the warnings", |_, document| {
        let text = document.to_string();
        (!text.contains("from broker 1") && !text.contains("broker 1 keeps")).then_some(())
    });
}
