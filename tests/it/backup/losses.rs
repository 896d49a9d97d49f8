//! What `kavka backup` and `kavka restore` do and say when something is lost, odd or not as it was meant.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{ListOffsetsRequest, OffsetFetchRequest, ProduceRequest};
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use serde_json::{Value, json};

use crate::backup::commands::{Folder, node_with_orders};
use crate::log_store::full_disk::delete_records;
use crate::mirror::acls::create_topics;
use crate::mirror::commands::{commit, next_value, produce, run, values, wait_for};
use crate::support::client::Client;
use crate::support::front::{node_behind_proxy, rewrite};
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::topic;

const ONCE: &str = "backup run --once";
const EXPIRING: &str = "backup run --once --keep 1s";

fn position(node: &Node, group: &str, topic: &str) -> i64 {
    let described = run(node, &format!("consumer-groups --describe --group {group}"));
    let mut rows = described
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()));
    rows.find(|row| row.get(1) == Some(&topic)).expect(&described)[3]
        .parse()
        .unwrap()
}

fn sha256(document: &Value) -> String {
    let hasher = TLS13_AES_128_GCM_SHA256.tls13().unwrap().common.hash_provider;
    let hash = hasher.hash(document.to_string().as_bytes());
    String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")))
}

pub fn edit_checkpoints(backup: &Folder, edit: impl Fn(&mut Value)) {
    for entry in backup.0.path().join("checkpoints").read_dir().unwrap() {
        let path = entry.unwrap().path();
        let mut document: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        edit(&mut document["content"]);
        document["sha256"] = sha256(&document["content"]).into();
        fs::write(path, document.to_string()).unwrap();
    }
}

/// Stores an edited copy of the object, and lets `reference` lead to that.
pub fn edit_object(backup: &Folder, reference: &mut Value, edit: impl Fn(&mut Value)) {
    let (root, key) = (backup.0.path(), reference["key"].as_str().unwrap());
    let mut document: Value = serde_json::from_slice(&fs::read(root.join(key)).unwrap()).unwrap();
    edit(&mut document);
    let key = format!("{}-{}.json", key.split_once('-').unwrap().0, sha256(&document));
    fs::write(root.join(&key), document.to_string()).unwrap();
    *reference = json!({ "key": key, "bytes": document.to_string().len() });
}

fn edit_manifest_of_orders(backup: &Folder, edit: impl Fn(&mut Value)) {
    let in_catalog = |it: &mut Value| edit_object(backup, &mut it["topics"]["orders"]["manifest"], &edit);
    edit_checkpoints(backup, |it| edit_object(backup, &mut it["catalog"], in_catalog));
}

#[test]
fn restore_names_what_the_cluster_cannot_give_a_topic() {
    let (source, node, backup) = (
        Node::start(&[("min.insync.replicas", "2")]),
        Node::start(&[]),
        Folder::new(),
    );
    create_topics(&source, "orders");
    let object = backup.add(&source, "a");
    edit_manifest_of_orders(&backup, |it| {
        it["replicas"] = json!(3);
        it["configs"]["compression.type"] = json!("none");
        it["configs"]["cleanup.policy"] = json!("archive");
    });
    // The run that goes on must not put back the retention either.
    fs::rename(&object, object.with_extension("away")).unwrap();
    backup.expect(&node, "restore", 1, &["min.insync.replicas drops from 2 to 1"]);
    fs::rename(object.with_extension("away"), &object).unwrap();
    backup.expect(
        &node,
        "restore --dry-run",
        1,
        &["drops from 3 to 1", "--accept-loss"],
    );
    backup.expect(
        &node,
        "restore --replication-factor 1",
        0,
        &["cleanup.policy is refused"],
    );
    let described = run(&node, "topics --describe --topic orders");
    assert!(
        described.contains("=uncompressed") && described.contains(",retention.ms=-1"),
        "{described}"
    );

    edit_manifest_of_orders(&backup, |it| {
        it["pieces"][0]["spans"][0]["bytes"] = json!(1u64 << 60)
    });
    backup.expect(
        &node,
        "restore --rename orders=large --replication-factor 1 --dry-run",
        0,
        &["does not fit"],
    );
}

#[test]
fn last_copy_of_a_vanished_cluster_expires_only_on_request() {
    let (lost, backup) = node_with_orders(&[]);
    let records = backup.add(&lost, "a b");
    let id = run(&lost, "cluster cluster-id");
    let mut empty = lost;
    empty.kill();
    fs::remove_dir_all(empty.data()).unwrap();
    let mut format = kavka_command(&[]);
    format.args([
        "format",
        "--standalone",
        &format!("--cluster-id={}", id.split_whitespace().last().unwrap()),
        "-c",
    ]);
    let formatted = format.arg(empty.properties_path()).output().unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    empty.start_again();
    create_topics(&empty, "orders");
    produce(&empty, "orders", "new").unwrap();
    backup.expect(&empty, EXPIRING, 0, &["the only copy", "--force-expiry"]);
    let (times, since_ms) = (backup.times(), topic::now_ms());
    backup.expect(
        &empty,
        "restore --rename orders=old",
        1,
        &["Choose a checkpoint", "--accept-loss"],
    );
    wait_until("--keep has passed", || topic::now_ms() > since_ms + 1000);
    for _ in 0..2 {
        backup.expect(&empty, EXPIRING, 0, &["the only copy"]);
    }
    assert!(records.exists() && backup.times().starts_with(&times));
    backup.expect(&empty, &format!("{EXPIRING} --force-expiry"), 0, &[]);
    assert!(!records.exists());
}

#[test]
fn expiry_goes_on_when_all_records_are_restored() {
    let (node, backup) = node_with_orders(&[]);
    create_topics(&node, "idle");
    backup.add(&node, "a");
    run(&node, "topics --delete --topic orders");
    run(&node, "topics --delete --topic idle");
    backup.expect(&node, ONCE, 0, &["the only copy"]);
    backup.expect(&node, "restore --topics orders", 0, &[]);
    backup.expect(&node, ONCE, 0, &[]);
    let listed = backup.expect(None, "backup list", 0, &[]);
    assert!(!listed.contains("the only copy"), "{listed}");
}

#[test]
fn clock_that_has_jumped_expires_nothing() {
    let (node, backup) = node_with_orders(&[]);
    backup.add(&node, "a");
    backup.add(&node, "b");
    edit_checkpoints(&backup, |it| {
        for field in ["at_ms", "complete_ms"] {
            it[field] = json!(it[field].as_i64().unwrap() - 365 * 24 * 3_600_000);
        }
    });
    let times = backup.times();
    for _ in 0..2 {
        backup.expect(
            &node,
            "backup run --once --keep 30d",
            0,
            &["may have jumped", "--force-expiry"],
        );
    }
    assert!(backup.times().starts_with(&times));
}

#[test]
fn partial_copy_excuses_no_first_copy_and_no_group_passes_it() {
    let (node, backup) = node_with_orders(&[]);
    create_topics(&node, "output");
    produce(&node, "orders", "a").unwrap();
    commit(&node, "shop", 1);
    backup.expect(&node, ONCE, 0, &[]);
    edit_manifest_of_orders(&backup, |it| {
        it["first_bytes"] = Value::Null;
        it["partitions"][0]["has_caught_up"] = json!(false);
    });
    let renew = |it: &mut Value| {
        let entry = &mut it["topics"]["output"];
        entry["previous"] = entry["manifest"].clone();
    };
    edit_checkpoints(&backup, |it| edit_object(&backup, &mut it["catalog"], renew));
    let line = "restore --rename orders=in --rename output=out --partial-copy";
    backup.expect(&node, line, 1, &["Problem: The backup had only a part of orders"]);
    assert_eq!(position(&node, "shop", "in"), 0);
}

#[test]
fn backup_that_was_never_complete_passes_only_on_request() {
    let (node, backup) = node_with_orders(&[]);
    create_topics(&node, "other");
    commit(&node, "shop", 0);
    backup.add(&node, "a");
    edit_checkpoints(&backup, |it| it["complete_ms"] = Value::Null);
    backup.expect(
        &node,
        "restore --topics other --rename other=blind",
        1,
        &["had not read all groups"],
    );
    let note_groups = |it: &mut Value| it["lacks"]["knows_groups"] = json!(true);
    edit_checkpoints(&backup, |it| {
        edit_object(&backup, &mut it["catalog"], note_groups)
    });
    backup.expect(
        &node,
        "restore --topics other --rename other=a",
        0,
        &["never complete"],
    );
    backup.expect(
        &node,
        "restore --topics orders --rename orders=b",
        1,
        &["log start: shop"],
    );
    backup.expect(None, "backup list", 0, &["never complete"]);
    for (node, line) in [
        (None, "backup verify"),
        (
            Some(&node),
            "restore --rename orders=old --rename other=a --no-groups",
        ),
    ] {
        backup.expect(node, line, 1, &["never complete", "--accept-loss"]);
        backup.expect(node, &format!("{line} --accept-loss"), 0, &["never complete"]);
    }
}

#[test]
fn damaged_newest_checkpoint_is_passed_over_only_on_request() {
    let (node, backup) = node_with_orders(&[]);
    backup.add(&node, "a");
    fs::write(backup.0.path().join("checkpoints/000000000099.json"), "torn").unwrap();
    let line = "restore --rename orders=old --dry-run";
    backup.expect(&node, line, 1, &["newest checkpoint is damaged"]);
    backup.expect(&node, &format!("{line} --skip-damaged"), 0, &[]);
}

#[test]
fn restore_knows_which_time_has_the_records() {
    let node = Node::start(&[
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "50"),
    ]);
    let (backup, plan) = (
        Folder::new(),
        "restore --topics orders --rename orders=old --dry-run",
    );
    create_topics(&node, "orders");
    create_topics(&node, "other");
    backup.add(&node, "a b");
    run(&node, "topics --delete --topic orders");
    backup.expect(&node, ONCE, 0, &["orders was deleted"]);
    backup.expect(&node, "restore --topics orders", 0, &[]);
    backup.add(&node, "c");
    let fullest = backup.times().pop().unwrap();
    backup.expect(&node, plan, 0, &[&fullest]);
    backup.expect(
        &node,
        &format!("{plan} --at 2200-01-01"),
        0,
        &["lies in the future"],
    );

    run(
        &node,
        "configs --alter --topic orders --add-config retention.ms=7",
    );
    wait_for(&node, "get-offsets --topic orders --time earliest", "orders:0:3");
    let printed = backup.expect(&node, ONCE, 0, &[]);
    backup.expect(
        &node,
        plan,
        0,
        &[&format!("--at {fullest}` brings back the 3 offsets")],
    );

    let claim = printed
        .lines()
        .find_map(|line| line.split_once("complete as of "))
        .unwrap()
        .1;
    backup.expect(
        &node,
        &format!("{ONCE} --topics other"),
        0,
        &["not chosen: orders"],
    );
    backup.expect(&node, plan, 0, &[claim, "orders is no longer chosen"]);
}

#[test]
fn group_that_a_later_run_chooses_does_not_pass_the_damaged_topic() {
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "output");
    backup.add(&source, "a b c");
    assert_eq!(
        delete_records(&mut Client::connect(source.address()), "orders", 1),
        0
    );
    commit(&source, "idle", 2);
    backup.expect(&source, ONCE, 0, &[]);
    let before = backup.files();
    produce(&source, "output", "C").unwrap();
    commit(&source, "shop", 3);
    backup.expect(&source, ONCE, 0, &[]);
    let new = &backup.files() - &before;
    let object = new
        .iter()
        .find(|it| it.extension().unwrap() == "records")
        .unwrap();
    let away = object.with_extension("away");
    for (first_choice, log_start, expected) in [("--groups idle", 1, [2, 1]), ("--no-groups", 2, [2, 2])] {
        let node = Node::start(&[]);
        let positions = || ["idle", "shop"].map(|group| position(&node, group, "orders"));
        fs::rename(object, &away).unwrap();
        backup.expect(
            &node,
            &format!("restore {first_choice}"),
            1,
            &["not finished: output"],
        );
        assert_eq!(
            delete_records(&mut Client::connect(node.address()), "orders", log_start),
            0
        );
        let printed = backup.expect(&node, "restore --topics orders", 0, &["lacked records of output"]);
        assert!(
            !printed.contains("own offset") && !printed.contains("not set back"),
            "{printed}"
        );
        assert_eq!(positions(), expected);
        fs::rename(&away, object).unwrap();
        backup.expect(&node, "restore", 0, &[]);
        assert_eq!(positions(), [2, 3]);
    }
    // No run has both topics until the last, so the groups are not set back.
    let node = Node::start(&[]);
    fs::rename(object, &away).unwrap();
    backup.expect(&node, "restore --topics output", 1, &[]);
    for line in ["restore --topics orders", "restore --skip-damaged", "restore"] {
        backup.expect(
            &node,
            line,
            0,
            &["groups on orders were not set back", "records of output"],
        );
    }
    // The run that sets back one group leaves another where an earlier run has put it.
    let node = Node::start(&[]);
    backup.expect(&node, "restore --topics orders --groups shop", 0, &[]);
    backup.expect(&node, "restore", 1, &["groups on orders were not set back"]);
}

#[test]
fn damaged_topic_holds_up_no_other_and_no_group_passes_it() {
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "output");
    backup.add(&source, "a b c");
    create_topics(&source, "other");
    commit(&source, "shop", 1);
    backup.expect(&source, ONCE, 0, &[]);
    let before = backup.files();
    produce(&source, "output", "B C").unwrap();
    commit(&source, "shop", 3);
    backup.expect(&source, ONCE, 0, &[]);
    let new = &backup.files() - &before;
    let object = new
        .iter()
        .find(|it| it.extension().unwrap() == "records")
        .unwrap();
    let (node, away) = (Node::start(&[]), object.with_extension("away"));
    fs::rename(object, &away).unwrap();

    backup.expect(
        &node,
        "restore --exclude-topics other",
        1,
        &["not finished: output", "--skip-damaged"],
    );
    assert_eq!(
        [produce(&node, "orders", "d"), produce(&node, "output", "D")],
        [Ok(3), Err(44)]
    );
    assert_eq!(position(&node, "shop", "orders"), 1);
    // A run without the output does not move the group on, whatever else it restores.
    backup.expect(&node, "restore --topics orders,other", 0, &[]);
    assert_eq!(position(&node, "shop", "orders"), 1);
    let skipping = "restore --rename orders=in --rename output=out --skip-damaged";
    for (flag, expected) in [("", 1), ("", 1), (" --accept-loss", 3)] {
        backup.expect(&node, &format!("{skipping}{flag}"), 0, &[]);
        assert_eq!(position(&node, "shop", "in"), expected);
    }
    // `out` is finished, but it still has its gap.
    backup.expect(
        &node,
        "restore --rename orders=late --rename output=out",
        0,
        &["an earlier run has skipped"],
    );
    assert_eq!(position(&node, "shop", "late"), 1);
    fs::rename(&away, object).unwrap();
    backup.expect(&node, "restore --rename orders=later --rename output=out", 0, &[]);
    assert_eq!(position(&node, "shop", "later"), 1);
    backup.expect(&node, "restore", 0, &["Restored 3 topics"]);
    assert_eq!(
        (position(&node, "shop", "orders"), &*values(&node, "output")),
        (3, "B C")
    );

    fs::remove_dir_all(object.parent().unwrap()).unwrap();
    let line = "restore --rename orders=alone --rename output=lost";
    backup.expect(&node, line, 1, &["all offsets of output", "Restored 2 topics"]);
    assert_eq!(position(&node, "shop", "alone"), 0);
}

#[test]
fn denied_topic_or_group_holds_up_no_other() {
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "other");
    produce(&source, "orders", "a b").unwrap();
    commit(&source, "shop", 1);
    commit(&source, "audit", 2);
    backup.expect(&source, ONCE, 0, &["groups are chosen"]);
    let node = Node::start(&[
        (
            "authorizer.class.name",
            kavka_config::authorizer_config::STANDARD_AUTHORIZER,
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    let acls = "--force --topic other --group audit --deny-principal User:ANONYMOUS";
    run(&node, &format!("acls --add {acls}"));
    backup.expect(
        &node,
        "restore",
        1,
        &["other cannot be restored", "the group audit"],
    );
    assert_eq!(
        (produce(&node, "orders", "c"), position(&node, "shop", "orders")),
        (Ok(2), 1)
    );
    commit(&node, "shop", 3);
    run(
        &node,
        "configs --alter --topic orders --add-config retention.ms=9876543210",
    );
    run(&node, &format!("acls --remove {acls}"));
    backup.expect(&node, "restore", 0, &["Restored 2 topics"]);
    assert!(run(&node, "topics --describe --topic orders").contains("retention.ms=9876543210"));
    assert_eq!(["shop", "audit"].map(|it| position(&node, it, "orders")), [3, 2]);

    // Rights that are revoked after a complete backup are no lag.
    let mut second = Folder::new();
    second.expect(&node, ONCE, 0, &[]);
    for acl in [
        "--topic orders --allow-principal User:ANONYMOUS",
        "--topic orders --deny-principal User:ANONYMOUS --operation Read",
        "--topic other --deny-principal User:ANONYMOUS",
    ] {
        run(&node, &format!("acls --add --force {acl}"));
    }
    second.1 = Some(
        second
            .command(Some(&node), "backup run --interval 1s")
            .spawn()
            .unwrap(),
    );
    wait_until("the backup has noticed both", || {
        let listed = second.expect(None, "backup list", 0, &[]);
        listed.contains("orders is left out") && listed.contains("other is left out")
    });
    second.expect(None, "backup verify", 1, &["may not read it"]);
}

/// The steps of a restore of `other`, as a proxy can tell them apart.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Step {
    Creating,
    Copying,
    Compared,
    ReadingGroups,
    Never,
}

/// The present step, and the one from which on `other` has no leader.
type Steps = Arc<Mutex<(Step, Step)>>;

fn node_that_loses_a_leader(steps: Steps) -> Node {
    let answer = move |request: bytes::Bytes, response| {
        let (step, failing) = *steps.lock().unwrap();
        let go_on = |from, to| {
            if step == from {
                steps.lock().unwrap().0 = to;
            }
        };
        let error = (step >= failing).then_some(ErrorCode::LeaderNotAvailable as i16);
        let response = rewrite::<OffsetFetchRequest>(request.clone(), response, |_, _| {
            go_on(Step::Compared, Step::ReadingGroups)
        });
        let response = rewrite::<ProduceRequest>(request.clone(), response, |_, response| {
            for topic in response.responses.iter_mut().filter(|it| *it.name.0 == *"other") {
                let code = &mut topic.partition_responses[0].error_code;
                *code = error.unwrap_or(*code);
                go_on(Step::Creating, Step::Copying);
            }
        });
        rewrite::<ListOffsetsRequest>(request, response, |request, response| {
            for topic in response.topics.iter_mut().filter(|it| *it.name.0 == *"other") {
                let code = &mut topic.partitions[0].error_code;
                *code = error.unwrap_or(*code);
                // A comparison of the logs asks for their ends last.
                if request.topics[0].partitions[0].timestamp == -1 {
                    go_on(Step::Copying, Step::Compared);
                }
            }
        })
    };
    node_behind_proxy(&[], answer).0
}

/// If `is_second_run`, an earlier run has restored both topics without their group.
fn expect_leaderless_topic_to_hold_up_no_other(failing: Step, is_second_run: bool) {
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "other");
    for topic in ["orders", "other"] {
        produce(&source, topic, "a b").unwrap();
        let flags = format!("--topic {topic} --reset-offsets --to-offset 1 --execute");
        run(&source, &format!("consumer-groups --group shop {flags}"));
    }
    backup.expect(&source, ONCE, 0, &[]);
    let steps = Steps::new(Mutex::new((Step::Creating, Step::Never)));
    let (node, mut first) = (node_that_loses_a_leader(steps.clone()), Step::Creating);
    if is_second_run {
        backup.expect(&node, "restore --groups nobody", 0, &[]);
        first = Step::Copying;
    }
    *steps.lock().unwrap() = (first, failing);
    backup.expect(
        &node,
        "restore",
        1,
        &["not finished: other.", "Restored 1 topic."],
    );
    steps.lock().unwrap().1 = Step::Never;
    // The next run must keep to the checkpoint that was begun.
    backup.add(&source, "x");
    assert_eq!(produce(&node, "orders", "c"), Ok(2));
    // Until `other` is known to have all its records, the group must not run ahead of them.
    assert_eq!(
        position(&node, "shop", "orders"),
        i64::from(failing == Step::ReadingGroups)
    );
    backup.expect(&node, "restore", 0, &["Restored 2 topics"]);
    assert_eq!(["orders", "other"].map(|it| position(&node, "shop", it)), [1, 1]);
}

#[test]
fn topic_without_a_leader_holds_up_no_other_at_any_step() {
    // Each run waits as long as a fail-over may take, so they run side by side.
    std::thread::scope(|scope| {
        for (failing, is_second_run) in [
            (Step::Creating, false),
            (Step::Compared, false),
            (Step::Copying, true),
            (Step::ReadingGroups, true),
        ] {
            scope.spawn(move || expect_leaderless_topic_to_hold_up_no_other(failing, is_second_run));
        }
    });
}

#[test]
fn restore_keeps_its_checkpoint_while_a_finished_topic_is_set_aside() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "output");
    backup.add(&source, "a b");
    let before = backup.files();
    produce(&source, "output", "A B").unwrap();
    commit(&source, "shop", 2);
    backup.expect(&source, ONCE, 0, &[]);
    let mut new = (&backup.files() - &before).into_iter();
    let object = new.find(|it| it.extension().unwrap() == "records").unwrap();
    let (node, _) = node_behind_proxy(&[], |request, response| {
        rewrite::<ListOffsetsRequest>(request, response, |_, response| {
            for topic in &mut response.topics {
                if ["orders", "out"].contains(&&*topic.name.0) && IS_BROKEN.load(Ordering::SeqCst) {
                    topic.partitions[0].error_code = ErrorCode::UnknownServerError as i16;
                }
            }
        })
    });
    fs::rename(&object, object.with_extension("away")).unwrap();
    backup.expect(&node, "restore", 1, &["not finished: output."]);
    fs::rename(object.with_extension("away"), &object).unwrap();
    IS_BROKEN.store(true, Ordering::SeqCst);
    backup.expect(&node, "restore", 1, &["not finished: orders."]);
    IS_BROKEN.store(false, Ordering::SeqCst);
    backup.add(&source, "c");
    backup.expect(&node, "restore", 0, &[]);
    assert_eq!(position(&node, "shop", "orders"), 2);

    // This time the finished topic is the output, for which the group is set back.
    backup.expect(&node, "restore --topics output --rename output=out", 0, &[]);
    backup.add(&source, "e");
    let both = "restore --rename orders=in --rename output=out";
    IS_BROKEN.store(true, Ordering::SeqCst);
    backup.expect(&node, both, 1, &["not finished: out."]);
    IS_BROKEN.store(false, Ordering::SeqCst);
    assert_eq!(position(&node, "shop", "in"), 0);
    backup.add(&source, "d");
    backup.expect(&node, both, 0, &[]);
    assert_eq!(position(&node, "shop", "in"), 2);
}

#[test]
fn group_without_a_coordinator_holds_up_no_later_run() {
    static IS_DOWN: AtomicBool = AtomicBool::new(false);
    let (source, backup) = node_with_orders(&[]);
    create_topics(&source, "other");
    produce(&source, "orders", "a b").unwrap();
    commit(&source, "shop", 1);
    commit(&source, "audit", 2);
    backup.expect(&source, ONCE, 0, &[]);
    let (node, _) = node_behind_proxy(&[], |request, response| {
        rewrite::<OffsetFetchRequest>(request, response, |_, response| {
            for group in &mut response.groups {
                if *group.group_id.0 == *"audit" && IS_DOWN.load(Ordering::SeqCst) {
                    group.error_code = ErrorCode::CoordinatorLoadInProgress as i16;
                }
            }
        })
    });
    backup.expect(&node, "restore --topics orders --groups nobody", 0, &[]);
    IS_DOWN.store(true, Ordering::SeqCst);
    let words = ["group audit cannot be read", "not finished: orders."];
    backup.expect(&node, "restore --accept-loss", 1, &words);
    assert_eq!(
        (produce(&node, "other", "a"), position(&node, "shop", "orders")),
        (Ok(0), 1)
    );
    IS_DOWN.store(false, Ordering::SeqCst);
    backup.expect(&node, "restore", 0, &[]);
    assert_eq!(position(&node, "audit", "orders"), 2);
}

#[test]
fn second_run_notices_what_the_restored_topics_have_lost() {
    let (mut node, backup) = node_with_orders(&[]);
    backup.add(&node, "a");
    let object = backup.add(&node, "b");
    backup.expect(&node, "restore --rename orders=short", 0, &[]);
    fs::rename(&object, object.with_extension("away")).unwrap();
    backup.expect(&node, "restore --rename orders=purged", 1, &[]);
    fs::rename(object.with_extension("away"), &object).unwrap();
    node.kill();
    fs::write(node.data().join("short-0/00000000000000000000.log"), "").unwrap();
    node.start_again();
    let file = backup.0.path().join("purge.json");
    let purge = json!({ "version": 1, "partitions": [{ "topic": "purged", "partition": 0, "offset": 1 }] });
    fs::write(&file, purge.to_string()).unwrap();
    run(
        &node,
        &format!("delete-records --offset-json-file {}", file.display()),
    );
    for (name, last) in [("short", 1), ("purged", 0)] {
        let line = format!("restore --rename orders={name}");
        let loss = format!("{name}-0 has lost the restored offsets 0 to {last}");
        backup.expect(&node, &line, 1, &[&loss]);
        backup.expect(&node, &format!("{line} --accept-loss"), 0, &[&loss]);
    }
}

#[test]
fn later_run_gives_positions_to_new_groups_and_takes_its_own_configs() {
    let (source, backup) = node_with_orders(&[]);
    commit(&source, "shop", 0);
    let (node, object) = (Node::start(&[]), backup.add(&source, "a b"));
    run(
        &source,
        "configs --alter --topic orders --add-config retention.ms=1,cleanup.policy=compact",
    );
    commit(&source, "shop", 1);
    backup.expect(&source, ONCE, 0, &[]);
    fs::rename(&object, object.with_extension("away")).unwrap();
    backup.expect(
        &node,
        "restore --no-groups --config cleanup.policy=delete",
        1,
        &[],
    );
    fs::rename(object.with_extension("away"), &object).unwrap();
    let line = "restore --no-groups --config segment.ms=777777 --replication-factor 2";
    backup.expect(
        &node,
        line,
        0,
        &["keeps retention.ms=-1", "--replication-factor is not used"],
    );
    assert!(run(&node, "topics --describe --topic orders").contains("segment.ms=777777"));
    backup.expect(&node, "restore", 0, &["an earlier run has left out: shop"]);
    assert_eq!(position(&node, "shop", "orders"), 1);
}

#[test]
fn later_run_does_not_take_the_start_of_a_paused_group_for_its_own_offset() {
    let (node, backup) = node_with_orders(&[]);
    produce(&node, "orders", "a b").unwrap();
    next_value(&node, "shop");
    backup.expect(&node, ONCE, 0, &[]);
    run(&node, "topics --delete --topic orders");
    backup.expect(&node, "restore --no-groups", 0, &[]);
    assert_eq!(position(&node, "shop", "orders"), 0);
    backup.expect(&node, "restore", 0, &["an earlier run has left out: shop"]);
    assert_eq!(position(&node, "shop", "orders"), 1);
}

#[test]
fn restore_without_a_time_passes_over_no_deleted_topic() {
    let (node, backup) = node_with_orders(&[]);
    create_topics(&node, "orders-eu orders-us");
    let object = backup.add(&node, "a");
    fs::rename(&object, object.with_extension("away")).unwrap();
    backup.expect(&node, "restore --topics orders --rename orders=half", 1, &[]);
    run(&node, "topics --delete --topic orders-eu");
    backup.expect(&node, ONCE, 0, &["orders-eu was deleted"]);
    run(&node, "topics --delete --topic orders-us");
    backup.expect(&node, ONCE, 0, &["orders-us was deleted"]);
    // The last deletion is then in the newest checkpoint.
    let newest = || {
        backup
            .files()
            .into_iter()
            .rfind(|it| it.parent().unwrap().ends_with("checkpoints"))
    };
    while !backup
        .expect(None, "backup list", 0, &[])
        .contains("are: orders, orders-us.")
    {
        fs::remove_file(newest().unwrap()).unwrap();
    }
    backup.expect(
        &node,
        "restore --topics orders-.*",
        1,
        &["records that orders-eu once had"],
    );
    let line = "restore --topics orders,orders-us --rename orders=half";
    backup.expect(&node, line, 1, &["has a later checkpoint of orders-us"]);
}
