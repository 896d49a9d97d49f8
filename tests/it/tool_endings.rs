//! The exit code of a tool tells a script whether its work is complete.

use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};

#[test]
fn consumer_that_exits_at_the_end_fails_if_its_last_commit_does() {
    // A commit repeats the topic's name for each partition, so it alone is too large for the coordinator.
    let (name, partitions) = ("t".repeat(200), 20);
    let node = Node::start(&[("message.max.bytes", "2500")]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, &name, partitions, &[]);
    for index in 0..partitions {
        wait_until("the partition takes a record", || {
            topic::produce(&mut client, &name, index, topic::batch(None, &["x".to_owned()])).is_ok()
        });
    }
    // Without kavka's own flag, the exit code is that of Apache Kafka's tool.
    for (flags, code) in [("--group a --exit-at-end", 1), ("--group b --max-messages 20", 0)] {
        let line = format!("console-consumer --topic {name} --from-beginning {flags}");
        let ended = tool::run(node.address(), &line);
        assert_eq!(
            (ended.code, ended.stdout.lines().count()),
            (code, 20),
            "{ended:?}"
        );
        assert!(
            ended.stderr.contains("Some records may be delivered again"),
            "{ended:?}"
        );
    }
}
