//! Share groups that give up records, or cannot write their dead letters.

use super::Operator;
use super::reports::Gauges;
use crate::support::node::Node;

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";

/// Returns a node with the topic `jobs`, which has one record.
fn queue() -> (Node, Gauges, Operator) {
    let settings = [
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("group.share.assignment.interval.ms", "0"),
    ];
    let mut node = Node::new(Vec::new(), &settings);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    operator.run("topics", "--create --topic jobs");
    operator.run("console-producer", "--topic jobs <<< poison");
    (node, gauges, operator)
}

/// The group fails to do a record until it reaches the delivery limit.
fn exhaust(operator: &Operator, group: &str, configs: &str) {
    let configs = format!("share.auto.offset.reset=earliest,share.delivery.count.limit=2{configs}");
    operator.run(
        "configs",
        &format!("--alter --group {group} --add-config {configs}"),
    );
    let release = "--topic jobs --release --max-messages 2";
    operator.run("console-share-consumer", &format!("--group {group} {release}"));
}

fn first_letter(operator: &Operator, topic: &str) -> String {
    let read = "--partition 0 --offset earliest --max-messages 1 --timeout-ms 30000";
    operator.run("console-consumer", &format!("--topic {topic} {read}"))
}

#[test]
fn group_that_gives_up_records_gets_a_dead_letter_topic() {
    let (_node, gauges, operator) = queue();
    exhaust(&operator, "workers", "");
    let finding = operator.sees("share_gives_up", "workers has given up 1 record of jobs");
    assert_eq!(finding.exit_code, 0);
    gauges.count("share_gives_up", 1);
    operator.follows(&finding, "dead-letter topic");
    operator.sees_it_go("share_gives_up");

    operator.run("console-producer", "--topic jobs <<< next");
    exhaust(&operator, "workers", "");
    assert_eq!(first_letter(&operator, "dlq.jobs"), "next\n");
    gauges.count("share_gives_up", 0);
}

#[test]
fn records_that_were_given_up_are_forgotten_with_a_reset_or_with_the_group() {
    let (_node, gauges, operator) = queue();
    exhaust(&operator, "reset", "");
    exhaust(&operator, "deleted", "");
    gauges.count("share_gives_up", 2);
    operator.run(
        "share-groups",
        "--reset-offsets --group reset --topic jobs --to-latest --execute",
    );
    gauges.count("share_gives_up", 1);
    operator.run("share-groups", "--delete --group deleted");
    operator.sees_it_go("share_gives_up");
}

#[test]
fn dead_letters_that_wait_are_written_or_given_up() {
    let (_node, gauges, operator) = queue();
    operator.run("topics", "--create --topic dlq.plain");
    let cases = [
        ("first", "dlq.missing", "Create the topic"),
        ("second", "dlq.plain", "Let the topic take"),
        ("third", "without-prefix", "do without dead letters"),
    ];
    for (group, topic, _) in cases {
        exhaust(&operator, group, &format!(",{TOPIC_KEY}={topic}"));
    }
    gauges.count("dead_letters_wait", 3);
    operator.sees("dead_letters_wait", "must begin with 'dlq.'");
    for (group, topic, step) in cases {
        let finding = operator.sees("dead_letters_wait", &format!("{group} to {topic}"));
        assert_eq!(finding.exit_code, 2);
        operator.follows(&finding, step);
    }
    operator.sees_it_go("dead_letters_wait");
    for topic in ["dlq.missing", "dlq.plain"] {
        assert_eq!(first_letter(&operator, topic), "poison\n");
    }
}

#[test]
fn unfit_dead_letter_topic_is_named_before_any_letter_waits() {
    let (_node, gauges, operator) = queue();
    operator.run(
        "configs",
        &format!("--alter --group workers --add-config {TOPIC_KEY}=dlq.jobs"),
    );
    let finding = operator.sees("dead_letter_topic_unfit", "workers");
    assert_eq!(finding.exit_code, 0);
    gauges.count("dead_letter_topic_unfit", 1);
    operator.follows(&finding, "Create the topic");
    operator.sees_it_go("dead_letter_topic_unfit");
}
