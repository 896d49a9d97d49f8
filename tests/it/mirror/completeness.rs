//! The commands of `kavka mirror` succeed only if nothing is missing, whatever the operator has done.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::{FetchRequest, TransactionalId};
use kavka_record::{BatchBuilder, BatchOptions, Batches};

use crate::diagnosis::Operator;
use crate::log_store::full_disk::delete_records;
use crate::mirror::acls::create_topics;
use crate::mirror::commands::{produce, run, values, wait_for};
use crate::mirror::copy_append::Copier;
use crate::monitoring::metrics;
use crate::support::client::Client;
use crate::support::front::{node_behind_proxy, rewrite};
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

/// Creates a topic with four records of different keys, which are an hour old.
fn fill(node: &Node, name: &str, configs: &[(&str, &str)]) {
    let (mut client, mut batch) = (
        Client::connect(node.address()),
        BatchBuilder::new(BatchOptions::default()),
    );
    topic::create(&mut client, name, 1, configs);
    for letter in [b"a", b"b", b"c", b"d"] {
        batch.append(topic::now_ms() - 3_600_000, Some(letter), Some(letter), &[]);
    }
    topic::produce(&mut client, name, 0, batch.build().unwrap()).unwrap();
}

fn configure(node: &Node, name: &str, config: &str) {
    run(
        node,
        &format!("configs --alter --topic {name} --add-config {config}"),
    );
}

fn wait_for_config(node: &Node, name: &str, config: &str) {
    wait_for(
        node,
        &format!("topics --describe --topic {name}"),
        &format!(",{config}"),
    );
}

/// The copy of owners passes over the offsets 5 and 6. Compaction can explain only the second.
fn copy_with_gap(old: &Node, new: &Node) {
    let now_ms = topic::now_ms();
    let record = |base_offset, key: &[u8]| {
        let mut batch = BatchBuilder::new(BatchOptions {
            base_offset,
            ..BatchOptions::default()
        });
        batch.append(now_ms, Some(key), Some(key), &[]);
        batch.build().unwrap()
    };
    for key in [b"e", b"f", b"g", b"g"] {
        topic::produce(&mut Client::connect(old.address()), "owners", 0, record(0, key)).unwrap();
    }
    let mut copier = Copier::new(new.address(), "owners");
    copier.take_ticket().unwrap();
    copier.copy(&[record(4, b"e"), record(7, b"g")]).unwrap();
}

#[test]
fn copy_that_lacks_records_is_promoted_only_on_request() {
    let [old, new] = [(); 2].map(|()| Node::start(&[]));
    fill(&old, "orders", &[("retention.ms", "77000000")]);
    fill(&old, "other", &[]);
    fill(&old, "owners", &[("cleanup.policy", "compact")]);
    let chosen = [
        "topics are orders, other, owners.",
        "retention.ms=-1 cannot keep records longer",
    ];
    MirrorFile::new(&old, &new, "topic.config.retention.ms=-1").expect("check", 0, &chosen);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(
        &new,
        "get-offsets --topic o.*",
        "orders:0:4\nother:0:4\nowners:0:4",
    );
    mirror.kill();

    let cut = new.data().with_file_name("cut.json");
    let partitions =
        ["orders", "other"].map(|it| serde_json::json!({ "topic": it, "partition": 0, "offset": 3 }));
    fs::write(&cut, serde_json::json!({ "partitions": partitions }).to_string()).unwrap();
    run(
        &new,
        &format!("delete-records --offset-json-file {}", cut.display()),
    );
    copy_with_gap(&old, &new);
    let lack = "orders-0 lacks the offsets 0 to 2";
    mirror.expect(
        "verify",
        1,
        &[
            lack,
            "lacks 1 offset from 5 to 5",
            "orders: 1 record equal, 3 deleted at the destination only.",
            "--accept-loss",
        ],
    );
    mirror.expect("verify --accept-loss", 0, &[lack]);
    mirror.expect("check", 1, &[lack]);
    MirrorFile::new(&old, &new, "topic.config.retention.bytes=9000").expect("verify", 1, &[lack]);

    mirror.expect("recopy --topics other --execute", 0, &["other is deleted"]);
    mirror.start("run");
    mirror.expect("promote --topics orders", 1, &[lack, "Nothing was promoted"]);
    wait_for(&new, "status --output text", "orders-0");
    Operator::at(&new).sees("mirror_incomplete", "orders-0");
    assert_eq!(values(&new, "other"), "a b c d");
    mirror.expect("recopy --topics other", 1, &["None of these"]);
    mirror.kill();

    wait_for_config(&new, "orders", "retention.ms=-1");
    configure(&old, "orders", "retention.ms=88000000");
    configure(&old, "owners", "cleanup.policy=delete");
    mirror.expect(
        "promote --topics o.* --accept-loss",
        0,
        &[lack, "lacks 2 offsets from 5 to 6"],
    );
    wait_for_config(&new, "orders", "retention.ms=88000000");
    fill(&old, "overlooked", &[]);
    mirror.expect("promote --topics o.*", 1, &[lack, "overlooked is not copied yet"]);
}

#[test]
fn forced_promotion_passes_odd_topics_and_a_drill_leaves_a_copy() {
    let old = Node::start(&[("log.initial.task.delay.ms", "3600000")]);
    let new = Node::start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    fill(
        &old,
        "aged",
        &[("retention.ms", "60000"), ("retention.bytes", "9000")],
    );
    fill(
        &old,
        "big",
        &[("retention.ms", "77000000"), ("retention.bytes", "10")],
    );
    fill(&old, "deleted", &[]);
    fill(&old, "denied", &[]);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(
        &new,
        "get-offsets --topic [a-d].*",
        "aged:0:4\nbig:0:4\ndeleted:0:4\ndenied:0:4",
    );
    mirror.kill();
    run(&new, "topics --delete --topic deleted");
    run(
        &new,
        "acls --add --topic denied --allow-principal User:ANONYMOUS --operation Read",
    );
    let phrases = [
        "2 topics can be written to",
        "The copy of deleted was deleted",
        "denied could not be promoted",
        "aged keeps retention.ms=-1",
        "big keeps retention.bytes=-1",
    ];
    mirror.expect("promote --force --topics .*", 1, &phrases);
    for (name, by_time, by_size) in [("aged", -1, 9000), ("big", 77_000_000, -1)] {
        wait_for_config(&new, name, &format!("retention.ms={by_time}"));
        wait_for_config(&new, name, &format!("retention.bytes={by_size}"));
        assert_eq!(produce(&new, name, "drill"), Ok(4));
    }

    run(&new, "topics --delete --topic big");
    mirror.expect(
        "promote --force --topics big",
        1,
        &["The copy of big was deleted"],
    );
    mirror.expect("verify --topics big", 1, &["The copy of big was deleted"]);
    mirror.start("run");
    wait_for(&new, "get-offsets --topic big", "big:0:4");

    produce(&old, "aged", "uncopied").unwrap();
    for line in ["verify --topics aged", "check"] {
        let printed = mirror.expect(
            line,
            1,
            &["beyond the end of the copy", "send the missing records again"],
        );
        assert!(!printed.contains("recopy"), "{printed}");
    }
    mirror.kill();
    // A copier looks at the promoted topics as soon as it starts.
    mirror.start("run");
    wait_for(&new, "status --output json", "ahead by 1 offset");
    Operator::at(&new).sees("mirror_incomplete", "aged-0, beyond the end of the copy");
    mirror.kill();
    mirror.expect("promote --force --topics aged", 0, &["ahead by 1 offset"]);
    mirror.start("reverse");
    wait_for(&old, "status --output text", "has stopped the topic aged");
    assert_eq!(produce(&old, "aged", "production"), Ok(5));
}

#[test]
fn copy_of_a_copy_gets_the_true_retention() {
    let [first, second, third] = [(); 3].map(|()| Node::start(&[]));
    fill(&first, "orders", &[("retention.ms", "77000000")]);
    let [_, last] = [(&first, &second), (&second, &third)].map(|(from, to)| {
        let mut mirror = MirrorFile::new(from, to, "");
        mirror.start("run");
        wait_for(to, "get-offsets --topic orders", "orders:0:4");
        assert!(run(to, "topics --describe --topic orders").contains("retention.ms=-1"));
        mirror
    });
    last.expect("promote --force --topics orders", 0, &[]);
    wait_for_config(&third, "orders", "retention.ms=77000000");
}

#[test]
fn added_partition_lost_mark_and_lost_tombstone_are_noticed() {
    let [old, new] = [(); 2].map(|()| Node::start(&[]));
    fill(&old, "orders", &[]);
    fill(&old, "other", &[]);
    fill(&old, "owners", &[("cleanup.policy", "compact")]);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(
        &new,
        "get-offsets --topic o.*",
        "orders:0:4\nother:0:4\nowners:0:4",
    );
    mirror.kill();

    run(&new, "topics --alter --topic orders --partitions 2");
    configure(&new, "other", "max.message.bytes=5000");
    let (grown, unmarked) = ("orders has 2 partitions", "other has lost its mark");
    mirror.expect("check", 1, &[grown, unmarked, "2 problems"]);
    mirror.expect("check --accept-loss", 1, &["1 problem."]);
    mirror.expect("verify --topics orders", 1, &[grown, "recopy"]);
    mirror.expect("recopy --topics orders --execute", 0, &["orders is deleted"]);
    mirror.expect("verify --topics other", 0, &[unmarked]);
    produce(&old, "other", "e").unwrap();
    mirror.expect("verify --topics other", 1, &[unmarked, "max.message.bytes=27"]);

    // The copy passes over two old tombstones, and has a record with the key of the first.
    let tombstone = |base_offset, key: &[u8]| {
        let mut batch = BatchBuilder::new(BatchOptions {
            base_offset,
            ..BatchOptions::default()
        });
        batch.append(1, Some(key), None, &[]);
        batch.build().unwrap()
    };
    for key in [b"x", b"a", b"y", b"z"] {
        topic::produce(
            &mut Client::connect(old.address()),
            "owners",
            0,
            tombstone(0, key),
        )
        .unwrap();
    }
    let mut copier = Copier::new(new.address(), "owners");
    copier.take_ticket().unwrap();
    copier.copy(&[tombstone(4, b"x"), tombstone(7, b"z")]).unwrap();
    mirror.expect("verify --topics owners", 1, &["lacks 1 offset from 5 to 5"]);

    configure(&old, "owners", "cleanup.policy=delete");
    let outcome = ["owners is promoted", "orders could not be promoted"];
    mirror.expect("promote --force --topics orders,owners", 1, &outcome);
    mirror.expect("verify --topics owners", 1, &["lacks 2 offsets from 5 to 6"]);
}

#[test]
fn verify_and_promote_need_no_request_for_each_partition() {
    const PARTITIONS: i32 = 250;
    let page = Port::free();
    let old = Node::start(&[("kavka.metrics.listener", &format!("127.0.0.1:{page}"))]);
    let (new, mut client) = (Node::start(&[]), Client::connect(old.address()));
    topic::create(&mut client, "orders", PARTITIONS, &[]);
    for index in 0..PARTITIONS {
        topic::produce(&mut client, "orders", index, topic::batch(None, &["a".into()])).unwrap();
    }
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    let line = "get-offsets --topic orders";
    wait_for(&new, line, &run(&old, line));
    mirror.kill();
    let requests = || -> i32 {
        let text = metrics::page(page.number());
        let is_counted = |line: &&str| {
            ["FetchConsumer", "ListOffsets", "Metadata"]
                .iter()
                .any(|it| line.contains(&format!("requests_total{{request=\"{it}\"")))
        };
        let counts = text
            .lines()
            .filter(is_counted)
            .filter_map(|line| line.rsplit(' ').next());
        counts.map(|it| it.parse::<f64>().unwrap() as i32).sum()
    };
    let before = requests();
    mirror.expect("verify", 0, &["250 records equal"]);
    let count = requests() - before;
    assert!((1..60).contains(&count), "{count} requests");
    // Each second of its wait for the source's rest takes about ten.
    mirror.expect("promote --topics orders", 0, &[]);
    let count = requests() - before - count;
    assert!((1..PARTITIONS).contains(&count), "{count} requests");
}

#[test]
fn dead_promotion_and_a_source_that_is_made_anew_after_one_are_losses() {
    let [old, new] = [(); 2].map(|()| Node::start(&[]));
    fill(&old, "orders", &[]);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic orders", "orders:0:4");
    mirror.start("promote --force --topics orders");
    // It then waits three seconds for the copier's last commits.
    wait_until("the topic is sealed", || {
        values(&new, "_kavka_mirrors").contains("sealing")
    });
    mirror.kill();
    for line in ["verify", "check"] {
        mirror.expect(line, 1, &["promotion of orders is not finished"]);
    }
    mirror.expect("promote --force --topics orders", 0, &[]);
    run(&old, "topics --delete --topic orders");
    wait_until("the broker has dropped it", || {
        !run(&old, "topics --list").contains("orders")
    });
    create_topics(&old, "orders");
    wait_until("it takes a record", || produce(&old, "orders", "late").is_ok());
    mirror.start("run");
    Operator::at(&new).sees("mirror_incomplete", "recreated at the source");
    Operator::at(&new).sees("mirror_loss", "from offset 0 on");
}

#[test]
fn copy_stops_if_an_election_and_a_deletion_hide_the_fate_of_its_open_transaction() {
    let mut old = Node::start(&[("transaction.partition.verification.enable", "false")]);
    let new = Node::start(&[]);
    create_topics(&old, "orders");
    let mut batch = BatchBuilder::new(BatchOptions {
        producer_id: 777,
        producer_epoch: 0,
        base_sequence: 0,
        is_transactional: true,
        ..BatchOptions::default()
    });
    batch.append(topic::now_ms(), None, Some(b"open"), &[]);
    let request = topic::produce_request("orders", 0, -1, batch.build().unwrap())
        .with_transactional_id(Some(TransactionalId("pay".into())));
    let response = Client::connect(old.address()).call(topic::PRODUCE, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic orders", "orders:0:1");
    mirror.kill();

    old.terminate();
    old.start_again();
    wait_until("the record is deleted", || {
        delete_records(&mut Client::connect(old.address()), "orders", 1) == 0
    });
    mirror.start("run");
    mirror.wait_for("orders is stopped, and keeps its records. The source has deleted all that was copied");
    mirror.expect("verify", 1, &["orders is stopped"]);
}

#[test]
fn promotion_finds_a_record_that_only_the_former_leader_has_compacted_away() {
    static HAS_FORMER_LEADER: AtomicBool = AtomicBool::new(false);
    // The former leader lacks the offset 4.
    let (mut old, _) = node_behind_proxy(&[], |request, response| {
        if !HAS_FORMER_LEADER.load(Ordering::SeqCst) {
            return response;
        }
        rewrite::<FetchRequest>(request, response, |_, fetched| {
            for partition in fetched.responses.iter_mut().flat_map(|it| &mut it.partitions) {
                let all = partition.records.take().unwrap_or_default();
                let kept = Batches::of_bytes(&all)
                    .flatten()
                    .filter(|it| it.0.base_offset != 4);
                partition.records = Some(kept.flat_map(|it| it.1).collect());
            }
        })
    });
    let new = Node::start(&[]);
    for (name, is_unclean) in [("owners", "true"), ("clean", "false")] {
        let unclean = ("unclean.leader.election.enable", is_unclean);
        fill(&old, name, &[("cleanup.policy", "compact"), unclean]);
        for key in [b"e", b"f"] {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(topic::now_ms(), Some(key), Some(key), &[]);
            topic::produce(
                &mut Client::connect(old.address()),
                name,
                0,
                batch.build().unwrap(),
            )
            .unwrap();
        }
    }
    HAS_FORMER_LEADER.store(true, Ordering::SeqCst);
    let mut mirror = MirrorFile::new(&old, &new, "acls=none");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic clean|owners", "clean:0:6\nowners:0:6");
    mirror.kill();
    HAS_FORMER_LEADER.store(false, Ordering::SeqCst);
    // A restart gives each partition a new leader epoch.
    old.kill();
    old.start_again();
    fill(
        &old,
        "steady",
        &[
            ("cleanup.policy", "compact"),
            ("unclean.leader.election.enable", "true"),
        ],
    );
    mirror.start("run");
    wait_for(&new, "get-offsets --topic steady", "steady:0:4");
    let words = [
        "owners-0: the destination lacks 1 offset from 4 to 4",
        "recopy",
        "Nothing was promoted",
    ];
    let printed = mirror.expect("promote --topics .*", 1, &words);
    // The downtime does not grow by the size of the other topics.
    assert_eq!(
        printed.matches("its records are compared").count(),
        1,
        "{printed}"
    );
}
