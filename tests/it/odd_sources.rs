//! A mirror and a backup follow sources that change their history, are silent, or rebuild their batches.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kavka::record::{BatchBuilder, BatchOptions, Batches, records_of};

use crate::backup::Folder;
use crate::mirror::{produce, values, wait_for};
use crate::support::client::Client;
use crate::support::front::node_behind;
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, copy_dir, wait_up_to};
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
        let is_order = |batch: &mut bytes::Bytes| {
            records_of(batch).is_ok_and(|mut all| all.any(|it| it.is_ok_and(|it| it.key.is_none())))
        };
        let Some(batch) = answer.records.take_if(is_order) else {
            return;
        };
        if request.max_wait_ms == 0 {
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

#[test]
fn silence_is_a_gap_only_where_the_user_says_so() {
    static IS_SLOW: AtomicBool = AtomicBool::new(true);
    let old = node_behind(|_, answer| {
        if IS_SLOW.load(Ordering::Relaxed) {
            let (header, first) = Batches::of_bytes(&answer.records.take().unwrap())
                .next()
                .unwrap()
                .unwrap();
            answer.records = (header.base_offset == 0).then_some(first);
        }
    });
    for name in ["accepted", "slow"] {
        let mut client = Client::connect(old.address());
        topic::create(&mut client, name, 1, &[("cleanup.policy", "compact")]);
        for letter in [b"a", b"b", b"c"] {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(topic::now_ms(), Some(letter), Some(letter), &[]);
            topic::produce(&mut client, name, 0, batch.build().unwrap()).unwrap();
        }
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
