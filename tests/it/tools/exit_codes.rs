//! The exit code of a tool tells a script whether its work is complete.

use std::os::unix::process::CommandExt;
use std::path::Path;

use kavka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ProducerId, TransactionalId};
use kavka_record::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::{tool, topic};

const PRODUCE_THAT_ADDS: i16 = 12;

#[test]
fn failure_gives_the_exit_code_1_except_under_the_name_of_kafkas_script() {
    let node = Node::start(&[]);
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    let (cut, plan) = (
        node.data().with_file_name("cut"),
        node.data().with_file_name("plan"),
    );
    let beyond_end = json!({"partitions": [{"topic": "orders", "partition": 0, "offset": 9}]});
    std::fs::write(&cut, beyond_end.to_string()).unwrap();
    std::fs::write(&plan, "absent,orders,0,0\n").unwrap();
    for line in [
        "consumer-groups --describe --group absent",
        "consumer-groups --delete --group absent",
        "consumer-groups --reset-offsets --group g --topic absent --to-latest --execute",
        &format!(
            "consumer-groups --reset-offsets --all-groups --execute --from-file {}",
            plan.display()
        ),
        "consumer-groups --validate-regex [a",
        "share-groups --delete --group absent",
        "share-groups --delete-offsets --group absent --topic orders",
        "streams-groups --delete --group absent",
        &format!("delete-records --offset-json-file {}", cut.display()),
        "configs --describe --topic absent",
        "client-metrics --describe --name absent",
        "console-consumer --topic orders --partition 0 --offset 9 --command-property auto.offset.reset=none",
        "consumer-perf-test --topic orders --num-records 1 --timeout 100",
    ] {
        let own = tool::run(node.address(), line);
        let stock = tool::run(node.address(), &format!("kafka-{line}"));
        assert_eq!((own.code, stock.code), (1, 0), "{line}: {own:?} {stock:?}");
    }
    let idle = tool::run(node.address(), "console-consumer --topic orders --timeout-ms 100");
    assert_eq!(idle.code, 0, "{idle:?}");
}

#[test]
fn verification_fails_for_a_plan_that_was_not_carried_out() {
    let node = Node::start(&[]);
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    let path = node.data().with_file_name("plan");
    for (broker, codes) in [(1, (0, 0)), (2, (2, 0))] {
        let plan =
            json!({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [broker]}]});
        std::fs::write(&path, plan.to_string()).unwrap();
        let line = format!(
            "reassign-partitions --verify --preserve-throttles --reassignment-json-file {}",
            path.display()
        );
        let [own, stock] =
            ["", "kafka-"].map(|name| tool::run(node.address(), &format!("{name}{line}")).code);
        assert_eq!((own, stock), codes);
    }
}

#[test]
fn dump_log_fails_for_damage_and_for_nothing_else() {
    let mut node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 1, &[("index.interval.bytes", "1")]);
    for _ in 0..3 {
        topic::produce(
            &mut client,
            "orders",
            0,
            topic::batch(None, &["a".to_owned(), "b".to_owned()]),
        )
        .unwrap();
    }
    node.terminate();
    let codes = |path: &Path| {
        let own = kavka_command(&[Path::new("dump-log"), path]).output();
        let stock = kavka_command(&[Path::new("--files"), path])
            .arg0("kafka-dump-log.sh")
            .output();
        [own, stock].map(|it| it.unwrap().status.code().unwrap())
    };
    let folder = node.data().join("orders-0");
    for (name, damaged_byte) in [
        ("00000000000000000000.log", 70),
        ("00000000000000000000.index", 3),
        ("00000000000000000000.timeindex", 7),
        ("00000000000000000006.snapshot", 3),
    ] {
        let path = folder.join(name);
        let sound = std::fs::read(&path).unwrap();
        assert_eq!(codes(&path), [0, 0], "{name}");
        let mut damaged = sound.clone();
        damaged[damaged_byte] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        assert_eq!(codes(&path), [1, 0], "{name}");
        // The index of an active segment may be all zeros, whereas a segment must not be torn.
        let (other, code) = if name.ends_with("index") {
            (vec![0; 240], 0)
        } else {
            (sound[..sound.len() - 1].to_vec(), 1)
        };
        std::fs::write(&path, other).unwrap();
        assert_eq!(codes(&path), [code, 0], "{name}");
        std::fs::write(&path, sound).unwrap();
    }
    assert_eq!(codes(&folder.join("partition.metadata")), [1, 0]);
}

#[test]
fn producer_stops_at_a_line_that_is_not_utf_8() {
    let node = Node::start(&[]);
    topic::create(&mut Client::connect(node.address()), "lines", 1, &[]);
    for (name, code, words) in [
        ("console-producer", 1, "Line 2 and those after it were not sent"),
        (
            "kafka-console-producer.sh",
            0,
            "Line 2 of stdin has bytes that are not UTF-8",
        ),
    ] {
        let line = format!("{name} --topic lines");
        let ended = tool::run_with_stdin(node.address(), &line, b"a\r\nZo\xeb\r\nb\r\n");
        assert!(ended.code == code && ended.stderr.contains(words), "{ended:?}");
    }
    let records = topic::read_all(node.address(), "lines", 0);
    assert_eq!(
        Vec::from_iter(records.iter().map(topic::value_of)),
        ["a", "a", "Zo\u{fffd}", "b"]
    );
}

/// Writes a transaction whose id is also its only value. Without an `outcome` it stays open.
fn transact(client: &mut Client, value: &'static str, partition: i32, outcome: Option<bool>) {
    let id = TransactionalId(value.into());
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(600_000);
    let mut options = BatchOptions {
        base_sequence: 0,
        is_transactional: true,
        ..Default::default()
    };
    wait_until("the producer has an id", || {
        let producer = client.call(4, &init);
        (options.producer_id, options.producer_epoch) = (producer.producer_id.0, producer.producer_epoch);
        producer.error_code == 0
    });
    let end = EndTxnRequest::default()
        .with_transactional_id(id.clone())
        .with_producer_id(ProducerId(options.producer_id))
        .with_producer_epoch(options.producer_epoch);
    let mut batch = BatchBuilder::new(options);
    batch.append(topic::now_ms(), None, Some(value.as_bytes()), &[]);
    let produce = topic::produce_request("orders", partition, -1, batch.build().unwrap())
        .with_transactional_id(Some(id));
    wait_until("the record is written", || {
        client.call(PRODUCE_THAT_ADDS, &produce).responses[0].partition_responses[0].error_code == 0
    });
    if let Some(commits) = outcome {
        let end = end.with_committed(commits);
        wait_until("the transaction ends", || client.call(5, &end).error_code == 0);
    }
}

#[test]
fn export_marks_uncommitted_records_so_that_they_are_not_sent_again() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 2, &[]);
    // This makes the coordinator's topic.
    tool::run(
        node.address(),
        "transactions forceTerminateTransaction --transactionalId first",
    );
    transact(&mut client, "kept", 0, Some(true));
    transact(&mut client, "undone", 0, Some(false));
    wait_until("both markers are written", || {
        let ends = tool::run(node.address(), "get-offsets --topic orders").stdout;
        ends.contains("orders:0:4")
    });
    transact(&mut client, "open", 0, None);
    transact(&mut client, "only", 1, None);
    topic::produce(
        &mut client,
        "orders",
        0,
        topic::batch(None, &["plain".to_owned()]),
    )
    .unwrap();
    let export = "console-consumer --topic orders --from-beginning --exit-at-end --output json";
    let exported = tool::run(node.address(), export).stdout;
    let mark = |line| {
        let record: Value = serde_json::from_str(line).unwrap();
        format!("{}:{}", record["value"], record["transaction"]).replace('"', "")
    };
    let mut marks = Vec::from_iter(exported.lines().map(mark));
    marks.sort();
    assert_eq!(
        marks,
        [
            "kept:null",
            "only:pending",
            "open:pending",
            "plain:null",
            "undone:aborted"
        ]
    );
    let aborted = exported.lines().find(|line| line.contains("undone")).unwrap();
    let line = "console-producer --topic orders --input json";
    let sent = tool::run_with_stdin(node.address(), line, aborted.as_bytes());
    assert!(
        sent.code == 1 && sent.stderr.contains("Sent 0 records"),
        "{sent:?}"
    );
}

#[test]
fn consumer_fails_if_its_last_commit_does() {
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
    // Without kavka's own name or flag, the exit code is that of Apache Kafka's tool.
    for (prefix, flags, code) in [
        ("kafka-", "--group a --exit-at-end", 1),
        ("kafka-", "--group b --max-messages 20", 0),
        ("", "--group c --max-messages 20", 1),
    ] {
        let line = format!("{prefix}console-consumer --topic {name} --from-beginning {flags}");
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

#[test]
fn cancellation_takes_the_throttle_off_its_topics_although_a_broker_is_down() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[]).started();
    cluster.create_topic("t", &[&[1]], &[("leader.replication.throttled.replicas", "0:1")]);
    cluster.node(2).terminate();
    cluster.reassign("t", 0, &[2]);
    let (address, plan) = (
        cluster.node(1).address(),
        cluster.node(1).data().with_file_name("plan"),
    );
    let moves = json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": [2]}]});
    std::fs::write(&plan, moves.to_string()).unwrap();
    let flags = "--cancel --command-property default.api.timeout.ms=2500 --reassignment-json-file";
    let ended = tool::run(
        address,
        &format!("reassign-partitions {flags} {}", plan.display()),
    );
    assert!(ended.code == 1 && ended.stderr.contains("node 2"), "{ended:?}");
    let configs = tool::run(address, "configs --describe --topic t");
    assert!(
        configs.code == 0 && !configs.stdout.contains("throttled"),
        "{configs:?}"
    );
}
