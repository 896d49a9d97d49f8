//! `kavka mirror` between two nodes, as its user calls it. The simulation has the faults.

use std::fs;

use crate::log_store::full_disk::delete_records;
use crate::support::client::Client;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};

pub fn run(node: &Node, line: &str) -> String {
    let printed = tool::run(node.address(), line);
    assert_eq!(printed.code, 0, "{printed:?}");
    printed.stdout
}

pub fn produce(node: &Node, name: &str, values: &str) -> Result<i64, i16> {
    let values = Vec::from_iter(values.split(' ').map(str::to_owned));
    topic::produce(
        &mut Client::connect(node.address()),
        name,
        0,
        topic::batch(None, &values),
    )
}

pub fn values(node: &Node, name: &str) -> String {
    Vec::from_iter(
        topic::read_all(node.address(), name, 0)
            .iter()
            .map(topic::value_of),
    )
    .join(" ")
}

pub fn wait_for(node: &Node, line: &str, phrase: &str) {
    wait_until(phrase, || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        tool::run(node.address(), line).stdout.contains(phrase)
    });
}

pub fn commit(node: &Node, group: &str, offset: i64) {
    run(
        node,
        &format!(
            "consumer-groups --group {group} --topic orders --reset-offsets --to-offset {offset} --execute"
        ),
    );
}

pub fn next_value(node: &Node, group: &str) -> String {
    run(
        node,
        &format!("console-consumer --topic orders --group {group} --from-beginning --max-messages 1"),
    )
}

/// Two nodes, with the topics `orders` and `other` copied.
fn mirrored() -> (Node, Node, MirrorFile) {
    let [old, new] = [(); 2].map(|()| Node::start(&[("group.initial.rebalance.delay.ms", "0")]));
    for name in ["orders", "other"] {
        topic::create(
            &mut Client::connect(old.address()),
            name,
            1,
            &[("max.message.bytes", "5000"), ("retention.ms", "77000000")],
        );
        produce(&old, name, "a b c d").unwrap();
    }
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.expect("check", 0, &["2 topics"]);
    mirror.start("run");
    wait_for(&new, "get-offsets --topic o.*", "orders:0:4\nother:0:4");
    (old, new, mirror)
}

#[test]
fn groups_go_on_where_they_would_at_the_source() {
    let (old, new, mirror) = mirrored();
    for group in ["deleted", "early", "plain"] {
        commit(&old, group, 2);
    }
    wait_for(&new, "consumer-groups --list", "plain");
    run(&old, "consumer-groups --delete --group deleted");
    wait_for(&new, "consumer-groups --list", "early");
    commit(&new, "early", 3);
    let cut = old.data().with_file_name("cut.json");
    fs::write(
        &cut,
        r#"{"partitions":[{"topic":"orders","partition":0,"offset":1}]}"#,
    )
    .unwrap();
    run(
        &old,
        &format!("delete-records --offset-json-file {}", cut.display()),
    );
    wait_for(&new, "get-offsets --topic orders --time earliest", "orders:0:1");
    MirrorFile::new(&old, &new, "groups=plain,eraly").expect(
        "check",
        0,
        &["get no committed offsets: early."],
    );
    mirror.expect("promote --topics orders,odrers", 1, &["'odrers'"]);
    // Nothing tells a group that has moved and stopped from one that has had a trial read.
    let trial = ["early has its own offset 3", "--accept-loss"];
    mirror.expect("verify", 1, &trial);
    mirror.expect("promote --topics orders", 1, &trial);
    assert_eq!(produce(&new, "orders", "e"), Err(44));
    mirror.expect(
        "promote --topics orders --accept-loss",
        0,
        &[
            "early keeps its own offset 3",
            "deleted keeps the committed offsets",
            "still read-only: other.",
        ],
    );
    assert_eq!(
        ["deleted", "plain", "early"].map(|group| next_value(&new, group)),
        ["c\n", "c\n", "d\n"]
    );
    assert_eq!(
        (produce(&new, "orders", "e"), produce(&new, "other", "e")),
        (Ok(4), Err(44))
    );
    let configs = run(&new, "topics --describe --topic orders");
    assert!(
        configs.contains("max.message.bytes=5000") && configs.contains("retention.ms=77000000"),
        "{configs}"
    );
    produce(&old, "orders", "late").unwrap();
    mirror.expect("promote --topics orders", 1, &["offsets 4 to 4 of orders-0"]);
}

#[test]
fn way_back_discards_records_only_on_request() {
    let (mut old, new, mut mirror) = mirrored();
    mirror.kill();
    produce(&old, "orders", "uncopied").unwrap();
    old.kill();
    mirror.start("run");
    wait_for(&new, "status --output text", "cannot reach its source");
    mirror.kill();
    mirror.expect("promote --force --topics .*", 0, &["2 topics", "processed twice"]);
    for name in ["orders", "other"] {
        produce(&new, name, "e f").unwrap();
    }
    old.start_again();
    mirror.start("reverse");
    mirror.wait_for("orders is stopped");
    assert_eq!(produce(&old, "orders", "stray"), Err(44));
    mirror.expect("verify --topics orders", 1, &["offsets 4 to 4 of orders-0"]);
    mirror.expect("verify --reverse", 1, &["orders-0: the source has other records"]);
    mirror.expect(
        "recopy --topics .* --execute",
        1,
        &["None of these topics is stopped"],
    );
    mirror.expect("recopy --topics orders --execute", 1, &["the other way"]);
    mirror.expect("recopy --reverse --topics .*", 0, &["1 offset from 4 to 4"]);
    assert_eq!(values(&old, "orders"), "a b c d uncopied");
    mirror.expect(
        "recopy --reverse --topics .* --execute",
        0,
        &["orders is deleted"],
    );
    wait_for(&old, "get-offsets --topic o.*", "orders:0:6\nother:0:6");
    assert_eq!(
        [values(&old, "orders"), values(&old, "other")],
        ["a b c d e f"; 2]
    );
    mirror.expect("verify --reverse", 0, &["orders: 6 records equal"]);
}

#[test]
fn way_back_that_is_left_running_copies_nothing_of_a_drill() {
    let (old, new, mut mirror) = mirrored();
    mirror.expect("promote --force --topics orders", 0, &[]);
    produce(&new, "orders", "e").unwrap();
    mirror.start("reverse");
    wait_for(&old, "get-offsets --topic orders", "orders:0:5");

    mirror.expect("promote --force --topics other", 0, &[]);
    topic::create(&mut Client::connect(new.address()), "output", 1, &[]);
    for name in ["other", "output"] {
        produce(&new, name, "drill").unwrap();
    }
    // A supervisor may restart it at any time. A copier also looks at the topics as soon as it starts.
    mirror.kill();
    mirror.start("reverse");
    wait_until("the copier has seen the drill", || {
        assert_eq!(values(&old, "other"), "a b c d");
        mirror.log().contains("output is left out")
    });
    mirror.wait_for("other is left out");
    assert!(!run(&old, "topics --list").contains("output"));
    assert!(run(&old, "topics --describe --topic other").contains("max.message.bytes=5000"));

    mirror.kill();
    mirror.expect(
        "reverse --confirm-failover",
        0,
        &["it copies back other, output."],
    );
    mirror.start("reverse");
    wait_for(&old, "get-offsets --topic o.*", "other:0:5\noutput:0:1");
}

#[test]
fn commands_of_the_way_back_leave_production_alone_during_a_drill() {
    let (old, new, mut mirror) = mirrored();
    let fail_over = "promote --force --topics orders";
    let fail_back = "promote --reverse --topics orders";
    mirror.expect(fail_over, 0, &[]);
    mirror.kill();
    produce(&new, "orders", "e").unwrap();
    mirror.start("reverse");
    wait_for(&old, "get-offsets --topic orders", "orders:0:5");
    mirror.expect(fail_back, 0, &[]);
    mirror.kill();
    mirror.expect("reverse --confirm-failover", 0, &["No topic waits"]);
    mirror.start("run");
    produce(&old, "orders", "f").unwrap();
    wait_for(&new, "get-offsets --topic orders", "orders:0:6");

    mirror.expect(fail_over, 0, &[]);
    produce(&old, "orders", "production").unwrap();
    for command in ["recopy --reverse --topics orders --execute", fail_back] {
        mirror.expect(command, 1, &["nothing was changed", "records of a drill"]);
    }
    assert_eq!(values(&old, "orders"), "a b c d e f production");
}

#[test]
fn topic_that_was_deleted_during_a_failover_does_not_make_it_last() {
    let (old, new, mut mirror) = mirrored();
    mirror.expect("promote --force --topics orders", 0, &[]);
    produce(&new, "orders", "e").unwrap();
    mirror.start("reverse");
    wait_for(&old, "get-offsets --topic orders", "orders:0:5");
    run(&new, "topics --delete --topic orders");
    topic::create(&mut Client::connect(new.address()), "output", 1, &[]);
    wait_until("the copier has seen the new topic", || {
        assert!(!run(&old, "topics --list").contains("output"));
        mirror.log().contains("no topic has failed over")
    });
}

#[test]
fn record_that_was_written_while_the_mark_was_off_is_not_taken_for_a_copy() {
    let (old, new, mirror) = mirrored();
    let set_limit = |bytes| {
        run(
            &new,
            &format!("configs --alter --topic orders --add-config max.message.bytes={bytes}"),
        )
    };
    set_limit(5000);
    wait_until("the mark is off", || produce(&new, "orders", "local").is_ok());
    set_limit(27);
    produce(&old, "orders", "e f").unwrap();
    mirror.wait_for("orders is stopped");
    produce(&old, "other", "e").unwrap();
    wait_for(&new, "get-offsets --topic o.*", "orders:0:5\nother:0:5");
    mirror.expect("promote --topics orders", 1, &["orders is stopped"]);
}

#[test]
fn forced_promotion_names_a_group_that_needs_what_streams_has_purged() {
    let ([mut old, new], name) = ([(); 2].map(|()| Node::start(&[])), "app-counts-repartition");
    topic::create(&mut Client::connect(old.address()), name, 1, &[]);
    produce(&old, name, "a b").unwrap();
    let reset = format!("--group app --topic {name} --reset-offsets --to-offset 1 --execute");
    run(&old, &format!("consumer-groups {reset}"));
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(&new, "consumer-groups --describe --group app", name);
    mirror.kill();
    produce(&old, name, "c d e").unwrap();
    delete_records(&mut Client::connect(old.address()), name, 4);
    mirror.start("run");
    wait_for(&new, &format!("get-offsets --topic {name}"), ":0:5");
    mirror.kill();
    old.kill();
    mirror.expect(
        "promote --force --topics .*",
        0,
        &["The group app needs records of app-counts-repartition-0"],
    );
}
