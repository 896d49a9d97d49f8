//! The offsets of groups that move early, are odd or hidden, or wait for another topic.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::{GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest};
use kavka_protocol::special_timestamps::EARLIEST;

use crate::backup::commands::Folder;
use crate::diagnosis::Operator;
use crate::mirror::acls::{change, create_topics};
use crate::mirror::commands::{commit, produce, run, wait_for};
use crate::support::client::Client;
use crate::support::front::{node_behind_proxy, rewrite};
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::tool::RunningTool;
use crate::support::topic;

const OPEN_UNLESS_DENIED: [(&str, &str); 2] = [
    ("authorizer.class.name", STANDARD_AUTHORIZER),
    ("allow.everyone.if.no.acl.found", "true"),
];

fn offsets(node: &Node, group: &str) -> Vec<i64> {
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(group.to_owned().into()))
        .with_topics(None);
    let topics = Client::connect(node.address()).call(7, &request).topics;
    topics
        .iter()
        .flat_map(|it| &it.partitions)
        .map(|it| it.committed_offset)
        .collect()
}

fn await_offset(node: &Node, group: &str, offset: i64) {
    wait_until(&format!("{group} is at {offset}"), || {
        offsets(node, group) == [offset]
    });
}

fn commit_with_metadata(node: &Node, group: &str, index: i32, length: usize) {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(index)
        .with_committed_metadata(Some("m".repeat(length).into()));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic::name("orders"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(group.to_owned().into()))
        .with_topics(vec![topic]);
    let mut client = Client::connect(node.address());
    wait_until("the commit is taken", || {
        client.call(8, &request).topics[0].partitions[0].error_code == 0
    });
}

fn deny_reading(node: &Node, topic: &str) {
    change(node, "add", "topic", &format!("ANONYMOUS@{topic}"));
    run(
        node,
        &format!("acls --add --deny-principal User:ANONYMOUS --operation Read --topic {topic}"),
    );
}

/// Creates a topic that stays in its first copy.
fn create_unreadable(node: &Node, topic: &str) {
    create_topics(node, topic);
    produce(node, topic, "a").unwrap();
    deny_reading(node, topic);
}

#[test]
fn topic_that_waits_keeps_no_group_from_its_floor_and_no_log_from_its_start() {
    let (old, new) = (Node::start(&OPEN_UNLESS_DENIED), Node::start(&[]));
    create_topics(&old, "orders views");
    produce(&old, "orders", "a b c d").unwrap();
    produce(&old, "views", "a").unwrap();
    commit(&old, "billing", 3);
    deny_reading(&old, "views");
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic orders", "orders:0:4");
    let cut = old.data().with_file_name("cut.json");
    std::fs::write(
        &cut,
        r#"{"partitions":[{"topic":"orders","partition":0,"offset":2}]}"#,
    )
    .unwrap();
    run(
        &old,
        &format!("delete-records --offset-json-file {}", cut.display()),
    );
    await_offset(&new, "billing", 0);
    mirror.expect(
        "verify --topics orders",
        0,
        &["billing would read orders-0 again"],
    );
    mirror.expect("verify --topics views", 1, &["views could not be compared"]);
    wait_for(&new, "get-offsets --topic orders --time earliest", "orders:0:2");
    assert_eq!(offsets(&new, "billing"), [2]);
    mirror.kill();
    change(&old, "add", "topic", "admin@orders");
    mirror.expect(
        "verify --topics orders",
        1,
        &["with it the committed offsets on it"],
    );
}

#[test]
fn deleted_topic_and_running_group_hold_up_nothing_after_a_restart() {
    let [old, new] = [(); 2].map(|()| Node::start(&[("group.initial.rebalance.delay.ms", "0")]));
    create_topics(&old, "orders scratch");
    produce(&old, "orders", "a b").unwrap();
    commit(&old, "early", 2);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    await_offset(&new, "early", 2);
    run(&old, "topics --delete --topic scratch");
    let _member = RunningTool::start(
        new.address(),
        "console-consumer --topic orders --group early",
        b"",
    );
    wait_for(&new, "consumer-groups --list --state", "Stable");
    mirror.wait_for("scratch is stopped");
    commit(&old, "billing", 1);
    await_offset(&new, "billing", 1);
    mirror.kill();
    commit(&old, "billing", 2);
    mirror.start("run");
    await_offset(&new, "billing", 2);
    mirror.wait_for("early is in use at the destination");
    let log = mirror.log();
    assert!(!log.lines().any(|it| it.contains("fails") && it.contains("early")));
    mirror.expect("promote --topics orders --force", 0, &[]);
    assert_eq!(offsets(&new, "billing"), [2]);
}

#[test]
fn wide_odd_and_hidden_groups_hold_up_no_other() {
    let old = Node::start(&OPEN_UNLESS_DENIED);
    let new = Node::start(&[
        OPEN_UNLESS_DENIED[0],
        OPEN_UNLESS_DENIED[1],
        ("message.max.bytes", "4000"),
        ("offset.metadata.max.bytes", "1000"),
    ]);
    topic::create(&mut Client::connect(old.address()), "orders", 8, &[]);
    commit(&old, "denied", 0);
    (0..8).for_each(|index| commit_with_metadata(&old, "wide", index, 900));
    commit_with_metadata(&old, "wordy", 0, 2000);
    change(&new, "add", "group", "admin@denied");
    commit(&old, "secret", 0);
    let backup = Folder::new();
    backup.expect(&old, "backup run --once", 0, &[]);
    change(&old, "add", "group", "admin@secret");
    change(&old, "add", "cluster", "admin@");
    let (mut mirror, hidden) = (MirrorFile::new(&old, &new, "acls=none"), "groups may be hidden");
    mirror.expect("check", 1, &[hidden]);
    mirror.start("run");
    mirror.wait_for(hidden);
    let second = Folder::new();
    second.expect(&old, "backup run --once", 1, &[hidden, "--accept-loss"]);
    second.expect(None, "backup verify", 1, &[hidden]);
    let line = "restore --dry-run --rename orders=copy";
    second.expect(&new, &format!("{line} --no-acls"), 1, &[hidden]);
    second.expect(
        &new,
        &format!("{line} --no-groups"),
        1,
        &["The backup has no ACLs"],
    );
    second.expect(&old, "backup run --once --groups wide", 0, &[]);
    await_offset(&new, "wordy", 0);
    let operator = Operator::at(&new);
    operator.sees("mirror_incomplete", "the group ");
    mirror.kill();
    mirror.expect(
        "promote --topics orders --force",
        1,
        &[
            "group denied",
            "wordy has its offsets, but not their metadata",
            "and skip records: denied.",
        ],
    );
    assert_eq!(offsets(&new, "wide"), [0; 8]);
    change(&new, "remove", "group", "admin@denied");
    operator.sees("promotion_unfinished", "could skip records: denied.");
    mirror.expect("promote --topics orders --force", 0, &[]);
    operator.sees_it_go("promotion_unfinished");
    assert_eq!(offsets(&new, "denied"), [0; 8]);
    commit(&old, "later", 0);
    backup.expect(&old, "backup run --once", 1, &["older or missing: secret."]);
    backup.expect(
        &new,
        "restore --rename orders=restored --groups wide,later",
        0,
        &[],
    );
    assert_eq!(offsets(&new, "wide"), [0; 16]);
    assert_eq!(offsets(&new, "later"), [0; 8]);
}

#[test]
fn planned_promotion_fails_if_groups_may_be_hidden_unless_the_file_names_them() {
    let (old, new) = (Node::start(&OPEN_UNLESS_DENIED), Node::start(&[]));
    create_topics(&old, "orders");
    produce(&old, "orders", "a").unwrap();
    commit(&old, "billing", 1);
    change(&old, "add", "group", "admin@secret");
    change(&old, "add", "cluster", "admin@");
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic orders", "orders:0:1");
    mirror.expect(
        "promote --topics orders",
        1,
        &["groups may be hidden", "--accept-loss"],
    );
    let with = |groups| MirrorFile::new(&old, &new, &format!("acls=none\ngroups={groups}"));
    with("bill.*").expect("check", 1, &["groups may be hidden"]);
    with("billing,secret").expect("check", 1, &["are not copied: secret."]);
    with("billing").expect("promote --topics orders", 0, &[]);
    assert_eq!(offsets(&new, "billing"), [1]);
}

#[test]
fn forced_promotion_fails_while_it_cannot_set_a_group_back() {
    let (old, new) = (Node::start(&[]), Node::start(&OPEN_UNLESS_DENIED));
    create_topics(&old, "orders views");
    produce(&old, "orders", "a b c").unwrap();
    commit(&old, "billing", 2);
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    await_offset(&new, "billing", 2);
    mirror.expect("promote --topics views --force", 0, &[]);
    produce(&old, "views", "a").unwrap();
    commit(&old, "billing", 3);
    await_offset(&new, "billing", 3);
    mirror.kill();
    change(&new, "add", "group", "admin@billing");
    let promote = "promote --topics orders --force";
    mirror.expect(
        promote,
        1,
        &["orders is promoted", "could not be set back: billing"],
    );
    change(&new, "remove", "group", "admin@billing");
    mirror.expect(promote, 0, &[]);
    assert_eq!(offsets(&new, "billing"), [2]);
}

#[test]
fn forced_promotion_fails_while_it_leaves_a_group_without_offsets() {
    let (old, new) = (Node::start(&[]), Node::start(&OPEN_UNLESS_DENIED));
    create_topics(&old, "orders");
    produce(&old, "orders", "a b c").unwrap();
    commit(&old, "billing", 2);
    commit(&old, "witness", 2);
    // The mirror can read this group's offsets, but cannot commit any.
    let denial = "--group billing --deny-principal User:ANONYMOUS --operation Read";
    change(&new, "add", "group", "ANONYMOUS@billing");
    run(&new, &format!("acls --add {denial}"));
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    await_offset(&new, "witness", 2);
    mirror.kill();
    let promote = "promote --topics orders --force";
    // The second run finds the topic open, and takes another way.
    for _ in 0..2 {
        mirror.expect(promote, 1, &["orders is promoted", "and skip records: billing."]);
    }
    run(&new, &format!("acls --remove --force {denial}"));
    mirror.expect(promote, 0, &[]);
    assert_eq!(offsets(&new, "billing"), [2]);
}

/// Two nodes that both have `orders`, its output `views`, and `billing` at offset 2. No copier runs.
fn with_copied_group() -> (Node, Node, MirrorFile) {
    let [old, new] = [(); 2].map(|()| Node::start(&OPEN_UNLESS_DENIED));
    copy_group(old, new)
}

fn copy_group(old: Node, new: Node) -> (Node, Node, MirrorFile) {
    create_topics(&old, "orders views");
    produce(&old, "orders", "a b c").unwrap();
    produce(&old, "views", "a").unwrap();
    commit(&old, "billing", 2);
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    await_offset(&new, "billing", 2);
    mirror.kill();
    (old, new, mirror)
}

/// Deletes the output at `node` and promotes `orders` there. The node must deny `billing` at first.
fn expect_group_to_be_set_back(node: &Node, mirror: &MirrorFile, promote: &str) {
    run(node, "topics --delete --topic views");
    let failure = ["orders is promoted", "could not be set back: billing"];
    mirror.expect(promote, 1, &failure);
    // The topic is open now, so this run takes another way.
    mirror.expect(promote, 1, &failure);
    change(node, "remove", "group", "admin@billing");
    let printed = mirror.expect(promote, 0, &["begin at the log's start"]);
    assert!(!printed.contains("still read-only"), "{printed}");
    assert_eq!(offsets(node, "billing"), [0]);
}

#[test]
fn forced_promotion_fails_while_it_cannot_put_a_group_at_the_log_start() {
    let (_old, new, mirror) = with_copied_group();
    change(&new, "add", "group", "admin@billing");
    expect_group_to_be_set_back(&new, &mirror, "promote --topics orders --force");
}

/// After a failover, `billing` has committed `offset`. The old node has denied it during the way back.
fn with_group_denied_on_the_way_back(offset: i64) -> (Node, Node, MirrorFile) {
    let (old, new, mut mirror) = with_copied_group();
    mirror.expect("promote --topics .* --force", 0, &[]);
    change(&old, "add", "group", "admin@billing");
    commit(&new, "billing", offset);
    commit(&new, "witness", 3);
    mirror.start("reverse");
    await_offset(&old, "witness", 3);
    mirror.kill();
    (old, new, mirror)
}

#[test]
fn forced_way_back_sets_back_a_group_that_the_reversal_could_not_read() {
    let (old, _new, mirror) = with_group_denied_on_the_way_back(3);
    expect_group_to_be_set_back(&old, &mirror, "promote --reverse --topics orders --force");
}

#[test]
fn way_back_copies_a_topic_that_has_got_an_empty_partition_since_the_failover() {
    let (old, new, mut mirror) = with_copied_group();
    mirror.expect("promote --topics .* --force", 0, &[]);
    run(&old, "topics --alter --topic orders --partitions 2");
    produce(&new, "orders", "d").unwrap();
    mirror.start("reverse");
    wait_for(&old, "get-offsets --topic orders", "orders:0:4");
}

#[test]
fn second_promotion_replaces_an_offset_from_before_the_failover() {
    // The old offset is 2, so only the first of these sets the group back.
    for (offset, risk) in [
        (1, "could not be set back: billing."),
        (3, "and skip records: billing."),
    ] {
        let (old, _new, mirror) = with_group_denied_on_the_way_back(offset);
        let promote = "promote --reverse --topics .* --force";
        mirror.expect(
            promote,
            1,
            &[&format!("should begin at the offsets {offset} in orders-0"), risk],
        );
        change(&old, "remove", "group", "admin@billing");
        mirror.expect(promote, 0, &[]);
        assert_eq!(offsets(&old, "billing"), [offset]);
    }
}

#[test]
fn groups_are_set_back_while_a_topic_that_was_not_promoted_is_copied_again() {
    let (old, new, mut mirror) = with_copied_group();
    mirror.expect("promote --topics orders --force", 0, &[]);
    run(&new, "topics --delete --topic views");
    deny_reading(&old, "views");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic v.*", "views:0:0");
    mirror.expect("promote --topics .* --force", 0, &["begin at the log's start"]);
    assert_eq!(offsets(&new, "billing"), [0]);
}

#[test]
fn groups_are_set_back_if_a_topic_that_could_not_be_promoted_is_deleted() {
    // With only Read, the topic cannot be sealed. With all but AlterConfigs, it cannot be opened.
    for acl in [
        "--allow-principal User:ANONYMOUS --operation Read --operation Delete",
        "--deny-principal User:ANONYMOUS --operation AlterConfigs",
    ] {
        let (_old, new, mirror) = with_copied_group();
        if acl.contains("deny") {
            change(&new, "add", "topic", "ANONYMOUS@views");
        }
        run(&new, &format!("acls --add --topic views {acl}"));
        let promote = "promote --topics .* --force";
        mirror.expect(promote, 1, &["orders is promoted", "views could not be promoted"]);
        assert_eq!(offsets(&new, "billing"), [2]);
        run(&new, "topics --delete --topic views");
        mirror.expect(promote, 0, &["begin at the log's start"]);
        assert_eq!(offsets(&new, "billing"), [0]);
    }
}

#[test]
fn group_that_has_started_is_left_alone_while_another_topic_cannot_be_promoted() {
    let (_old, new, mirror) = with_copied_group();
    change(&new, "add", "topic", "ANONYMOUS@views");
    run(
        &new,
        "acls --add --topic views --deny-principal User:ANONYMOUS --operation Write",
    );
    let promote = "promote --topics .* --force";
    mirror.expect(promote, 1, &["orders is promoted", "views could not be promoted"]);
    commit(&new, "billing", 3);
    let second = mirror.expect(promote, 1, &["views could not be promoted"]);
    run(&new, "topics --delete --topic views");
    let printed = second + &mirror.expect(promote, 0, &[]);
    assert!(!printed.contains("billing"), "{printed}");
    assert_eq!(offsets(&new, "billing"), [3]);
}

/// `billing` has started on `orders`, and has not committed on `refunds`. If it `was_denied`, the first
/// promotion could not read it either.
fn expect_started_group_to_be_left_alone(was_denied: bool) {
    let [old, new] = [(); 2].map(|()| Node::start(&OPEN_UNLESS_DENIED));
    create_topics(&old, "orders refunds views");
    for (topic, values) in [("orders", "a b c"), ("refunds", "a"), ("views", "a")] {
        produce(&old, topic, values).unwrap();
    }
    run(
        &old,
        "consumer-groups --group billing --topic refunds --reset-offsets --to-offset 1 --execute",
    );
    commit(&old, "billing", 2);
    commit(&old, "idle", 2);
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    let sorted = || BTreeSet::from_iter(offsets(&new, "billing"));
    wait_until("both offsets are copied", || sorted() == [1, 2].into());
    await_offset(&new, "idle", 2);
    mirror.kill();
    let (promote, acl) = ("promote --topics orders,refunds --force", |verb| {
        change(&new, verb, "group", "admin@billing")
    });
    was_denied.then(|| acl("add"));
    mirror.expect(promote, was_denied.into(), &[]);
    was_denied.then(|| acl("remove"));
    commit(&new, "billing", 3);
    run(&new, "topics --delete --topic views");
    acl("add");
    let unchecked = "could not be checked: billing.";
    mirror.expect(promote, 1, &[unchecked, "the group billing: "]);
    let with_failing_topic = "promote --topics orders,refunds,views --force";
    mirror.expect(with_failing_topic, 1, &["not finished for views", unchecked]);
    assert_eq!(offsets(&new, "idle"), [0]);
    acl("remove");
    let printed = mirror.expect(promote, 0, &[]);
    assert_eq!(sorted(), [1, 3].into());
    // Only a group that no promotion has seen may have got its offset from a trial read.
    assert_eq!(
        printed.contains("billing has its own offset 3"),
        was_denied,
        "{printed}"
    );
}

#[test]
fn group_that_a_later_promotion_cannot_read_is_not_taken_for_one_that_has_not_started() {
    expect_started_group_to_be_left_alone(false);
}

#[test]
fn later_promotion_does_not_set_back_a_started_group_that_is_still_owed_its_offsets() {
    expect_started_group_to_be_left_alone(true);
}

#[test]
fn later_promotion_fails_if_a_log_does_not_tell_where_a_group_must_go_back_to() {
    static IS_SILENT: AtomicBool = AtomicBool::new(false);
    let old = Node::start(&[]);
    let (new, _) = node_behind_proxy(&[], |request, response| {
        rewrite::<ListOffsetsRequest>(request, response, |request, response| {
            let asks_for_start = request.topics[0].partitions[0].timestamp == EARLIEST;
            for topic in response.topics.iter_mut().filter(|it| *it.name.0 == *"orders") {
                if asks_for_start && IS_SILENT.load(Ordering::SeqCst) {
                    topic.partitions[0].error_code = ErrorCode::UnknownServerError as i16;
                }
            }
        })
    });
    let (_old, new, mirror) = copy_group(old, new);
    let promote = "promote --topics orders --force";
    mirror.expect(promote, 0, &[]);
    run(&new, "topics --delete --topic views");
    IS_SILENT.store(true, Ordering::SeqCst);
    mirror.expect(promote, 1, &["could not be checked: billing."]);
    IS_SILENT.store(false, Ordering::SeqCst);
    mirror.expect(promote, 0, &[]);
    assert_eq!(offsets(&new, "billing"), [0]);
}

#[test]
fn later_promotion_keeps_a_group_that_has_read_up_to_a_withdrawn_offset_or_on_another_topic() {
    let (old, new) = (Node::start(&[]), Node::start(&[]));
    create_topics(&old, "drill orders refunds views");
    for (topic, values) in [("orders", "a b c"), ("refunds", "a"), ("views", "a")] {
        produce(&old, topic, values).unwrap();
    }
    commit(&old, "billing", 2);
    run(
        &old,
        "consumer-groups --group billing --topic refunds --reset-offsets --to-offset 1 --execute",
    );
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    let sorted = || BTreeSet::from_iter(offsets(&new, "billing"));
    wait_until("both offsets are copied", || sorted() == [1, 2].into());
    mirror.expect("promote --topics drill --force", 0, &[]);
    produce(&old, "drill", "a").unwrap();
    commit(&old, "billing", 3);
    wait_until("the provisional offset is copied", || sorted() == [1, 3].into());
    mirror.kill();
    mirror.expect("promote --topics orders,refunds --force", 0, &[]);
    assert_eq!(sorted(), [1, 2].into());
    commit(&new, "billing", 3);
    run(&new, "topics --delete --topic views");
    for topics in ["orders", "refunds"] {
        mirror.expect(&format!("promote --topics {topics} --force"), 0, &[]);
        assert_eq!(sorted(), [1, 3].into());
    }
}

#[test]
fn planned_promotion_does_not_pass_over_an_unfinished_topic_that_was_hidden() {
    let (_old, new, mut mirror) = with_copied_group();
    let deny = |verb: &str, operation: &str| {
        run(
            &new,
            &format!("acls --{verb} --topic views --deny-principal User:ANONYMOUS --operation {operation}"),
        );
    };
    change(&new, "add", "topic", "ANONYMOUS@views");
    deny("add", "Write");
    mirror.expect(
        "promote --topics views --force",
        1,
        &["views could not be promoted"],
    );
    deny("add", "Describe");
    mirror.start("promote --topics .*");
    mirror.wait_for("Waiting until the source has been idle");
    deny("remove --force", "Describe");
    mirror.wait_for("appeared meanwhile: views.");
}

#[test]
fn topic_that_could_not_be_promoted_hides_no_group_that_is_ahead() {
    let (_old, new, mirror) = with_copied_group();
    run(&new, "topics --delete --topic views");
    change(&new, "add", "group", "admin@billing");
    mirror.expect(
        "promote --topics orders,views --force",
        1,
        &["not finished for views", "could not be set back: billing"],
    );
}

#[test]
fn forced_promotion_does_not_run_ahead_of_a_drilled_or_newly_chosen_topic() {
    let (old, new) = (Node::start(&OPEN_UNLESS_DENIED), Node::start(&[]));
    let excluding = |topics| MirrorFile::new(&old, &new, &format!("acls=none\ntopics.exclude={topics}"));
    create_unreadable(&old, "archive");
    create_topics(&old, "orders taken views");
    create_topics(&new, "taken");
    produce(&old, "taken", "a").unwrap();
    produce(&old, "orders", "a b c").unwrap();
    produce(&old, "views", "a").unwrap();
    commit(&old, "billing", 2);
    commit(&old, "trial", 1);
    let mut mirror = excluding("archive");
    mirror.start("run");
    await_offset(&new, "billing", 2);
    mirror.expect("promote --topics views --force", 0, &[]);
    produce(&old, "views", "b").unwrap();
    commit(&old, "billing", 3);
    mirror.wait_for("where they were when views was promoted");
    mirror.kill();
    commit(&new, "trial", 3);
    deny_reading(&old, "views");
    run(&new, "topics --delete --topic views");
    create_unreadable(&old, "fresh");
    let (mut mirror, promote) = (excluding("nothing"), "promote --topics orders --force");
    mirror.start("run");
    mirror.wait_for("begins to copy archive, fresh");
    mirror.expect(
        promote,
        0,
        &[
            "The copy of archive, taken, views is missing",
            "trial has its own offset 3",
        ],
    );
    assert_eq!(offsets(&new, "billing"), [0]);
    excluding("archive,taken,views").expect(promote, 0, &[]);
    assert_eq!([offsets(&new, "billing"), offsets(&new, "trial")], [[2], [3]]);
    commit(&old, "unseen", 1);
    mirror.expect("verify --topics orders", 1, &["unseen is at offset 1"]);
    mirror.expect(
        "promote --topics orders",
        1,
        &["unseen is at offset 1", "may lack their committed offsets"],
    );
    // A copier compares both sides as soon as it starts.
    mirror.kill();
    mirror.start("run");
    for words in ["unseen is at offset 1", "may not read archive"] {
        Operator::at(&new).sees("mirror_incomplete", words);
    }
}

#[test]
fn restore_does_not_run_ahead_of_a_newly_chosen_topic_and_names_a_group_that_is_ahead() {
    let [old, new] = [(); 2].map(|()| Node::start(&OPEN_UNLESS_DENIED));
    create_unreadable(&old, "archive");
    create_topics(&old, "orders");
    produce(&old, "orders", "a b c").unwrap();
    commit(&old, "billing", 2);
    commit(&old, "hasty", 1);
    let mut backup = Folder::new();
    backup.expect(&old, "backup run --once --topics orders", 0, &[]);
    create_unreadable(&old, "fresh");
    backup.1 = Some(
        backup
            .command(Some(&old), "backup run --interval 1s")
            .spawn()
            .unwrap(),
    );
    wait_until("a checkpoint has the new topics", || {
        backup.expect(None, "backup list", 0, &[]).contains("fresh")
    });
    backup.1.as_mut().unwrap().kill().unwrap();
    change(&new, "add", "group", "admin@hasty");
    // The DENYs that have kept the backup from reading would shut out the restore too.
    backup.expect(&new, "restore --no-acls", 1, &["lacks records of archive, which"]);
    assert_eq!(offsets(&new, "billing"), [0]);
    change(&new, "remove", "group", "admin@hasty");
    commit(&new, "hasty", 3);
    backup.expect(
        &new,
        "restore --no-acls --accept-loss",
        0,
        &["hasty has its own offset 3"],
    );
    assert_eq!(offsets(&new, "billing"), [2]);
}
