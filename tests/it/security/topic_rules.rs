//! Topics keep the cluster's rules, however they come to be.

use kavka_protocol::ErrorCode;
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::protected_topics::{allowed, create_with_record, refused};
use crate::backup::commands::Folder;
use crate::diagnosis::Operator;
use crate::support::client::Client;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};

const DEFAULTS: &str = "configs --alter --broker-defaults";
const RETENTION_RULE: &str = "kavka.topic.max.retention.ms=3600000";

fn first_use_ends_with(node: &Node, name: &str, error: ErrorCode) {
    let asked = MetadataRequestTopic::default().with_name(Some(topic::name(name)));
    let request = MetadataRequest::default().with_topics(Some(vec![asked]));
    let mut client = Client::connect(node.address());
    wait_until("the client gets a final answer", || {
        client.call(12, &request).topics[0].error_code == error.code()
    });
}

#[test]
fn rules_hold_for_tools_and_clients_and_status_names_the_older_topics() {
    let node = Node::start(&[("kavka.topic.max.partitions", "2")]);
    create_with_record(&node, "a-old", &[]);
    let rules = format!("{RETENTION_RULE},kavka.topic.name.pattern=a-.+");
    allowed(&node, &format!("{DEFAULTS} --add-config {rules}"));
    let bad_pattern = format!("{DEFAULTS} --add-config kavka.topic.name.pattern=+");
    refused(&node, &bad_pattern, "must be a regular expression");
    refused(
        &node,
        "topics --create --topic a-wide --partitions 3",
        "refused by the rule kavka.topic.max.partitions=2, because it would have 3 partitions",
    );
    first_use_ends_with(&node, "typo", ErrorCode::InvalidTopicException);
    first_use_ends_with(&node, "a-new", ErrorCode::PolicyViolation);
    first_use_ends_with(&node, "__consumer_offsets", ErrorCode::None);

    let operator = Operator::at(&node);
    operator.sees("topic_breaks_rule", "=3600000 is broken by the topic a-old.");
    let retention = "configs --alter --topic a-old --add-config retention.ms";
    refused(&node, &format!("{retention}=-1"), RETENTION_RULE);
    allowed(&node, &format!("{retention}=3600000"));
    operator.sees_it_go("topic_breaks_rule");
}

#[test]
fn copies_are_made_under_the_rules_or_refused_with_the_rule() {
    let rules = [
        ("kavka.topic.max.retention.ms", "3600000"),
        ("kavka.topic.max.partitions", "1"),
    ];
    let (source, node, backup) = (Node::start(&[]), Node::start(&rules), Folder::new());
    create_with_record(&source, "short", &[("retention.ms", "3600000")]);
    create_with_record(&source, "long", &[]);
    topic::create(&mut Client::connect(source.address()), "wide", 2, &[]);
    backup.expect(&source, "backup run --once", 0, &[]);
    backup.expect(&node, "restore --topics long", 1, &[RETENTION_RULE]);
    backup.expect(&node, "restore --topics short --rename short=restored", 0, &[]);

    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.start("run");
    mirror.wait_for("The topic wide is refused by the rule kavka.topic.max.partitions=1");
    wait_until("the record is copied", || {
        tool::run(node.address(), "get-offsets --topic long")
            .stdout
            .contains("long:0:1")
    });
    mirror.expect("promote --topics long", 0, &[]);
    Operator::at(&node).sees("topic_breaks_rule", "is broken by the topic long.");
}
