//! A mirror and a backup follow sources that change their history, are silent, or rebuild their batches.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, BrokerId, MetadataRequest};
use kavka_record::{BatchBuilder, BatchOptions, Batches, records_of};
use rustix::process::{Pid, Signal, kill_process};

use crate::backup::commands::Folder;
use crate::mirror::commands::{commit, next_value, produce, values, wait_for};
use crate::support::client::Client;
use crate::support::front::{node_behind, rewrite, serve_proxy};
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, PATIENCE, copy_dir, wait_until, wait_up_to};
use crate::support::{tool, topic};

#[test]
fn disk_that_is_put_back_is_not_taken_for_the_same_history() {
    let (mut old, new, folder) = (Node::start(&[]), Node::start(&[]), Folder::new());
    topic::create(&mut Client::connect(old.address()), "orders", 1, &[]);
    produce(&old, "orders", "a").unwrap();
    old.terminate();
    let snapshot = old.data().with_file_name("snapshot");
    copy_dir(&old.data(), &snapshot);
    for history in ["undone", "b c"] {
        std::fs::remove_dir_all(old.data()).unwrap();
        copy_dir(&snapshot, &old.data());
        old.start_again();
        wait_for(&old, "get-offsets --topic orders", "orders:0:1");
        produce(&old, "orders", history).unwrap();
        folder.expect(&old, "backup run --once", 0, &["It is complete"]);
        old.terminate();
    }
    folder.expect(&new, "restore", 1, &["lacks records that orders once had"]);
    folder.expect(&new, "restore --accept-loss", 0, &[]);
    assert_eq!(values(&new, "orders"), "a b c");
}

#[test]
fn records_that_return_after_a_purge_are_backed_up() {
    let (mut old, new, folder) = (Node::start(&[]), Node::start(&[]), Folder::new());
    topic::create(&mut Client::connect(old.address()), "orders", 1, &[]);
    produce(&old, "orders", "a b").unwrap();
    produce(&old, "orders", "c").unwrap();
    old.terminate();
    let [snapshot, cut] = ["snapshot", "cut.json"].map(|it| old.data().with_file_name(it));
    copy_dir(&old.data(), &snapshot);
    std::fs::write(
        &cut,
        r#"{"partitions":[{"topic":"orders","partition":0,"offset":2}]}"#,
    )
    .unwrap();
    old.start_again();
    wait_for(&old, "get-offsets --topic orders", "orders:0:3");
    tool::run(
        old.address(),
        &format!("delete-records --offset-json-file {}", cut.display()),
    );
    wait_for(&old, "get-offsets --topic orders --time earliest", "orders:0:2");
    folder.expect(&old, "backup run --once", 0, &["It is complete"]);
    old.terminate();
    std::fs::remove_dir_all(old.data()).unwrap();
    copy_dir(&snapshot, &old.data());
    old.start_again();
    wait_for(&old, "get-offsets --topic orders", "orders:0:3");
    folder.expect(&old, "backup run --once", 0, &["It is complete"]);
    folder.expect(&new, "restore", 0, &[]);
    assert_eq!(values(&new, "orders"), "a b c");
}

#[test]
fn cold_and_rebuilt_batch_is_recognized() {
    let source = node_behind(|request, answer| {
        // The backup also reads the state of the cluster's mirrors, whose records have keys.
        let is_order = |batch: &mut Bytes| {
            records_of(batch).is_ok_and(|mut all| all.any(|it| it.is_ok_and(|it| it.key.is_none())))
        };
        let Some(batch) = answer.records.take_if(is_order) else {
            return;
        };
        if request.max_wait_ms < 50 {
            (answer.high_watermark, answer.log_start_offset) = (-1, -1);
            return;
        }
        let base_offset = request.topics[0].partitions[0].fetch_offset;
        let mut rebuilt = BatchBuilder::new(BatchOptions {
            base_offset,
            ..BatchOptions::default()
        });
        for record in records_of(&batch).unwrap().flatten().skip(base_offset as usize) {
            rebuilt.append(record.timestamp, None, record.value.as_deref(), &[]);
        }
        answer.records = rebuilt.build().ok();
    });
    topic::create(&mut Client::connect(source.address()), "orders", 1, &[]);
    produce(&source, "orders", "a b c").unwrap();
    let folder = Folder::new();
    for _ in 0..2 {
        folder.expect(&source, "backup run --once", 0, &["It is complete"]);
    }
    let objects = folder
        .files()
        .into_iter()
        .filter(|it| it.extension() == Some("records".as_ref()));
    assert_eq!(objects.count(), 1);
}

/// Of a fetch's records, keeps the first batch of the log and nothing else.
fn only_first_batch(records: Option<Bytes>) -> Option<Bytes> {
    let (header, first) = Batches::of_bytes(&records?).next()?.unwrap();
    (header.base_offset == 0).then_some(first)
}

/// Each letter is the key and the value of a record, which has a batch and a timestamp of its own.
fn create_compacted(node: &Node, name: &str, letters: &[u8], configs: &[(&str, &str)]) {
    let mut client = Client::connect(node.address());
    topic::create(
        &mut client,
        name,
        1,
        &[configs, &[("cleanup.policy", "compact")]].concat(),
    );
    for (letter, timestamp) in letters.chunks(1).zip((topic::now_ms() - 1000..).step_by(10)) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(timestamp, Some(letter), Some(letter), &[]);
        topic::produce(&mut client, name, 0, batch.build().unwrap()).unwrap();
    }
}

#[test]
fn silence_is_a_gap_only_where_the_user_says_so() {
    static IS_SLOW: AtomicBool = AtomicBool::new(true);
    let old = node_behind(|_, answer| {
        if IS_SLOW.load(Ordering::Relaxed) {
            answer.records = only_first_batch(answer.records.take());
        }
    });
    for name in ["accepted", "slow"] {
        create_compacted(&old, name, b"abc", &[]);
    }
    let new = Node::start(&[]);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run --accept-gaps accepted");
    wait_up_to(Duration::from_secs(180), "the gap is passed", || {
        std::thread::sleep(Duration::from_secs(1));
        tool::run(new.address(), "get-offsets --time -1")
            .stdout
            .contains("accepted:0:3")
    });
    mirror.wait_for("The offsets 1 to 2 of accepted-0 are left out");
    mirror.wait_for("slow-0 does not serve offset 1 yet");
    IS_SLOW.store(false, Ordering::Relaxed);
    wait_for(&new, "get-offsets --time -1", "slow:0:3");
    assert_eq!(values(&new, "slow"), "a b c");
    mirror.expect("verify --topics accepted", 1, &["accepted-0"]);
}

#[test]
fn first_copy_of_a_compacted_topic_outlasts_a_restart_of_its_source() {
    static IS_HELD: AtomicBool = AtomicBool::new(false);
    let mut old = node_behind(|_, answer| {
        if IS_HELD.load(Ordering::Relaxed) {
            answer.records = only_first_batch(answer.records.take());
        }
    });
    let eager = [("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0.01")];
    create_compacted(&old, "table", b"abbc", &eager);
    wait_up_to(2 * PATIENCE, "the source has compacted", || {
        values(&old, "table") == "a b c"
    });
    IS_HELD.store(true, Ordering::Relaxed);
    let new = Node::start(&[]);
    let mut mirror = MirrorFile::new(&old, &new, "");
    mirror.start("run");
    wait_for(&new, "get-offsets --topic table", "table:0:1");
    old.terminate();
    IS_HELD.store(false, Ordering::Relaxed);
    old.start_again();
    wait_for(&new, "get-offsets --topic table", "table:0:4");
    mirror.expect("verify", 0, &[]);
}

/// A busy AutoMQ answers so when the records must come from its object store.
#[test]
fn fetch_without_a_log_end_leaves_a_backup_partial() {
    static WAS_BUSY: AtomicBool = AtomicBool::new(false);
    let source = node_behind(|_, answer| {
        answer.records = only_first_batch(answer.records.take());
        if answer.records.is_none() {
            (
                answer.high_watermark,
                answer.last_stable_offset,
                answer.log_start_offset,
            ) = (-1, -1, -1);
            WAS_BUSY.store(true, Ordering::Relaxed);
        }
    });
    create_compacted(&source, "orders", b"ab", &[]);
    let mut folder = Folder::new();
    folder.1 = Some(
        folder
            .command(Some(&source), "backup run --interval 1s")
            .spawn()
            .unwrap(),
    );
    wait_until("the source has withheld a batch", || {
        WAS_BUSY.load(Ordering::Relaxed)
    });
    let process = folder.1.as_mut().unwrap();
    kill_process(Pid::from_child(process), Signal::TERM).unwrap();
    process.wait().unwrap();
    let new = Node::start(&[]);
    folder.expect(&new, "restore --dry-run", 1, &["only a part of orders"]);
}

/// Puts two brokers before the node, as WarpStream's agents stand before one log. Each says that it leads all
/// partitions. Returns the address of the first.
fn start_agents(node: &Node) -> String {
    let listeners = [1, 3].map(|id| (BrokerId(id), TcpListener::bind("127.0.0.1:0").unwrap()));
    let brokers = Vec::from_iter(listeners.iter().map(|(id, listener)| {
        MetadataResponseBroker::default()
            .with_node_id(*id)
            .with_host("127.0.0.1".into())
            .with_port(listener.local_addr().unwrap().port().into())
    }));
    for (own, listener) in listeners {
        let brokers = brokers.clone();
        serve_proxy(listener, node, move |request, response| {
            let response = rewrite::<ApiVersionsRequest>(request.clone(), response, |_, response| {
                let lacking = [ApiKey::OffsetForLeaderEpoch, ApiKey::DescribeCluster].map(|it| it as i16);
                response.api_keys.retain(|it| !lacking.contains(&it.api_key));
            });
            rewrite::<MetadataRequest>(request, response, |_, response| {
                response.brokers = brokers.clone();
                for it in response.topics.iter_mut().flat_map(|it| &mut it.partitions) {
                    (it.leader_id, it.replica_nodes, it.isr_nodes) = (own, vec![own], vec![own]);
                }
            })
        });
    }
    format!("127.0.0.1:{}", brokers[0].port)
}

#[test]
fn source_whose_brokers_name_different_leaders_is_backed_up_and_moved() {
    let [old, new] = [(); 2].map(|()| Node::start(&[("group.initial.rebalance.delay.ms", "0")]));
    topic::create(&mut Client::connect(old.address()), "orders", 1, &[]);
    produce(&old, "orders", "a b c").unwrap();
    commit(&old, "billing", 2);
    let agent = start_agents(&old);
    let line = format!("backup run --once --bootstrap-server {agent}");
    Folder::new().expect(None, &line, 0, &["It is complete"]);
    let mut mirror = MirrorFile::new(&old, &new, &format!("source.bootstrap.servers={agent}"));
    mirror.start("run");
    wait_for(&new, "get-offsets --topic orders", "orders:0:3");
    mirror.expect("promote --topics orders", 0, &["orders is promoted"]);
    assert_eq!(next_value(&new, "billing").trim(), "c");
}
