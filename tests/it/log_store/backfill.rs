//! Records that arrive with timestamps older than the retention.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use kavka_record::BatchBuilder;

use crate::diagnosis::Operator;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::topic;

const HOUR: Duration = Duration::from_hours(1);

/// Makes it seem that the topic's first partition has had no append for so many hours.
pub fn age_segments(node: &Node, name: &str, hours: u32) {
    let files = fs::read_dir(node.data().join(format!("{name}-0"))).unwrap();
    let paths = files.map(|it| it.unwrap().path());
    for path in paths.filter(|it| it.extension().is_some_and(|it| it == "log")) {
        // Retention may have taken the file meanwhile.
        if let Ok(file) = File::open(path) {
            file.set_modified(SystemTime::now() - HOUR * hours).unwrap();
        }
    }
}

fn start_of(node: &Node, name: &str) -> String {
    Operator::at(node).run("get-offsets", &format!("--topic {name} --time earliest"))
}

/// Each record that expires proves a check of retention, of which the first may have begun earlier.
fn await_whole_check(node: &Node) {
    for _ in 0..3 {
        let batch = topic::batch(None, &["short-lived".to_owned()]);
        let offset = topic::produce(&mut Client::connect(node.address()), "control", 0, batch).unwrap();
        wait_until("retention runs", || {
            start_of(node, "control") == format!("control:0:{}\n", offset + 1)
        });
    }
}

#[test]
fn backfill_stays_for_a_day_after_its_append_also_over_a_restart() {
    let mut node = Node::start(&[
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    let (mut client, mut batch) = (
        Client::connect(node.address()),
        BatchBuilder::new(Default::default()),
    );
    topic::create(&mut client, "control", 1, &[("retention.ms", "1")]);
    topic::create(&mut client, "events", 1, &[]);
    batch.append(topic::now_ms() - 30 * 86_400_000, None, Some(b"old"), &[]);
    topic::produce(&mut client, "events", 0, batch.build().unwrap()).unwrap();
    await_whole_check(&node);
    assert_eq!(start_of(&node, "events"), "events:0:0\n");

    node.terminate();
    age_segments(&node, "events", 23);
    node.start_again();
    wait_until("the node leads", || start_of(&node, "control") == "control:0:3\n");
    await_whole_check(&node);
    assert_eq!(start_of(&node, "events"), "events:0:0\n");

    // Not even a recovery begins the day anew.
    node.kill();
    age_segments(&node, "events", 25);
    node.start_again();
    wait_until("the backfill expires", || {
        start_of(&node, "events") == "events:0:1\n"
    });
}
