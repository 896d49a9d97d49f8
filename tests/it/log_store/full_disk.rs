//! A node on a file system that is really full: a small tmpfs in mount and user namespaces of its own.
//!
//! It needs no privileges where the kernel lets users make namespaces. Elsewhere only root runs these tests.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use kavka_protocol::messages::{
    DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest, delete_records_request,
};

use crate::support::client::Client;
use crate::support::node::{DURABLE_ACKS, Node, can_launch, wait_until};
use crate::support::topic::{self, batch, fetch_request, produce, read_all, value_of};

const KAFKA_STORAGE_ERROR: i16 = 56;

/// A process that holds a mount namespace with a tmpfs.
pub struct SmallDisk {
    holder: Child,
    has_user_namespace: bool,
    /// A fixed place such as /mnt could hide the checkout.
    mount_point: tempfile::TempDir,
}

impl SmallDisk {
    /// `None`: this machine cannot, and says so.
    pub fn of_mebibytes(size: u32) -> Option<SmallDisk> {
        // Root needs no user namespace, and within one it could not enter the folders of other users.
        let disk = Self::mount(size, false).or_else(|| Self::mount(size, true));
        if disk.is_none() {
            kavka_test_support::skip("unshare, nsenter and mount, and root or user namespaces");
        }
        disk
    }

    fn mount(size: u32, has_user_namespace: bool) -> Option<SmallDisk> {
        let script =
            format!("mount -t tmpfs -o size={size}m,mode=0777 tmpfs \"$0\" && echo ready && exec cat");
        let namespaces = if has_user_namespace { "-rm" } else { "-m" };
        let mount_point = tempfile::tempdir().unwrap();
        let holder = Command::new("unshare")
            .args([namespaces, "sh", "-c", &script])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut disk = SmallDisk {
            holder,
            has_user_namespace,
            mount_point,
        };
        let mut line = String::new();
        let pipe = disk.holder.stdout.take().unwrap();
        BufReader::new(pipe).read_line(&mut line).unwrap();
        (line.trim() == "ready" && can_launch(&disk.launcher())).then_some(disk)
    }

    /// The path of a file on it, for a node that the launcher has started.
    pub fn inner_path(&self, name: &str) -> String {
        let folder = self.mount_point.path().canonicalize().unwrap();
        folder.join(name).display().to_string()
    }

    pub fn launcher(&self) -> Vec<String> {
        let pid = self.holder.id().to_string();
        let user: &[&str] = match self.has_user_namespace {
            true => &["-U", "--preserve-credentials"],
            false => &[],
        };
        let command = [&["nsenter", "-t", &pid, "-m"], user, &["--"]].concat();
        command.into_iter().map(str::to_owned).collect()
    }

    /// The path of a file on it, from outside.
    pub fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(format!(
            "/proc/{}/root{}",
            self.holder.id(),
            self.inner_path(name)
        ))
    }

    /// Takes what room is left.
    pub fn fill(&self) {
        let file = std::fs::File::create(self.path("filler")).unwrap();
        let chunk = [1u8; 4096];
        while std::io::Write::write_all(&mut &file, &chunk).is_ok() {}
    }

    pub fn remove_filler(&self) {
        std::fs::remove_file(self.path("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

pub fn delete_records(client: &mut Client, name: &str, offset: i64) -> i16 {
    let mut partition = delete_records_request::DeleteRecordsPartition::default();
    partition.offset = offset;
    let mut wanted = delete_records_request::DeleteRecordsTopic::default();
    wanted.name = topic::name(name);
    wanted.partitions = vec![partition];
    let mut request = DeleteRecordsRequest::default();
    request.timeout_ms = 10_000;
    request.topics = vec![wanted];
    client.call(2, &request).topics[0].partitions[0].error_code
}

const SETTINGS: [(&str, &str); 6] = [
    ("log.segment.bytes", "1048576"),
    ("log.segment.delete.delay.ms", "0"),
    ("log.initial.task.delay.ms", "100"),
    ("log.retention.check.interval.ms", "300"),
    DURABLE_ACKS,
    ("kavka.metadata.log.reserve.bytes", "524288"),
];

fn node_on(disk: &SmallDisk) -> Node {
    let mut node = Node::new(disk.launcher(), &SETTINGS);
    node.configure(&[("log.dirs", &disk.inner_path("data"))]);
    node.start_again();
    node
}

/// Values of 50 KiB that tell their number.
fn value(number: usize) -> String {
    format!("{number}-{}", "v".repeat(50_000))
}

fn number_of(value: &str) -> usize {
    value.split('-').next().unwrap().parse().unwrap()
}

/// Produces until the node refuses; the number of the next.
fn produce_until_full(client: &mut Client, name: &str, first: usize) -> usize {
    for number in first.. {
        match produce(client, name, 0, batch(None, &[value(number)])) {
            Ok(_) => {}
            Err(code) => {
                assert_eq!(code, KAFKA_STORAGE_ERROR);
                return number;
            }
        }
    }
    unreachable!()
}

fn check_all_there(node: &Node, name: &str, count: usize) {
    let numbers: Vec<usize> = read_all(node.address(), name, 0)
        .iter()
        .map(|record| number_of(&value_of(record)))
        .collect();
    assert_eq!(numbers, (0..count).collect::<Vec<_>>());
}

#[test]
fn full_disk_refuses_producers_only_and_needs_no_restart() {
    let Some(disk) = SmallDisk::of_mebibytes(12) else {
        return;
    };
    let node = node_on(&disk);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    topic::create(&mut client, "doomed", 1, &[]);
    wait_until("the reserve is made", || {
        std::fs::metadata(disk.path("data/.kavka_reserve")).is_ok_and(|file| file.len() == 524_288)
    });
    produce(&mut client, "doomed", 0, batch(None, &[value(0)])).unwrap();
    let count = produce_until_full(&mut client, "t", 0);
    assert!(count > 100, "{count}");
    disk.fill();
    // All else goes on.
    check_all_there(&node, "t", count);
    let refused = produce(&mut client, "doomed", 0, batch(None, &[value(1)]));
    assert_eq!(refused, Err(KAFKA_STORAGE_ERROR));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
    assert_eq!(metadata.topics.len(), 2);
    topic::create(&mut client, "made-on-a-full-disk", 1, &[]);
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic::name("doomed")])
        .with_timeout_ms(10_000);
    assert_eq!(client.call(5, &deletion).responses[0].error_code, 0);
    // Room comes from outside: nobody has to start anything anew.
    disk.remove_filler();
    assert_eq!(delete_records(&mut client, "t", count as i64 - 1), 0);
    wait_until("producers are served again", || {
        produce(&mut client, "t", 0, batch(None, &[value(count)])).is_ok()
    });
    wait_until("the topic that was made on a full disk is served", || {
        produce(&mut client, "made-on-a-full-disk", 0, batch(None, &[value(0)])).is_ok()
    });
    let fetched = client.call(topic::FETCH, &fetch_request("t", 0, count as i64, 0));
    assert_eq!(
        fetched.responses[0].partitions[0].high_watermark,
        count as i64 + 1
    );
    wait_until("the reserve is made again", || {
        std::fs::metadata(disk.path("data/.kavka_reserve")).is_ok_and(|file| file.len() == 524_288)
    });
    assert!(!node.output().contains("offline"), "no directory went offline");
}

#[test]
fn node_starts_on_a_full_disk_and_serves_reads_and_deletes() {
    let Some(disk) = SmallDisk::of_mebibytes(12) else {
        return;
    };
    let mut node = node_on(&disk);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    wait_until("the reserve is made", || {
        std::fs::metadata(disk.path("data/.kavka_reserve")).is_ok_and(|file| file.len() == 524_288)
    });
    let count = produce_until_full(&mut client, "t", 0);
    disk.fill();
    node.kill();
    // Twice: the second start finds no reserve.
    for _ in 0..2 {
        node.start_again();
        // The start has removed the journal.
        disk.fill();
        check_all_there(&node, "t", count);
        let mut client = Client::connect(node.address());
        let refused = produce(&mut client, "t", 0, batch(None, &[value(count)]));
        assert_eq!(refused, Err(KAFKA_STORAGE_ERROR));
        node.kill();
    }
    node.start_again();
    let mut client = Client::connect(node.address());
    assert_eq!(delete_records(&mut client, "t", count as i64 - 1), 0);
    wait_until("what was deleted has made room", || {
        produce(&mut client, "t", 0, batch(None, &[value(count)])).is_ok()
    });
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    let fetched = client.call(topic::FETCH, &fetch_request("t", 0, count as i64 - 1, 0));
    let answer = &fetched.responses[0].partitions[0];
    assert_eq!(
        (answer.error_code, answer.log_start_offset),
        (0, count as i64 - 1)
    );
    assert_eq!(answer.high_watermark, count as i64 + 1);
}

#[test]
fn small_disk_stays_manageable_when_the_metadata_log_outgrows_the_reserve() {
    let Some(disk) = SmallDisk::of_mebibytes(2) else {
        return;
    };
    // The reserve has its default size, which is 128 KiB here. The idle records of days come in seconds.
    let mut node = Node::new(disk.launcher(), &SETTINGS[1..5]);
    let data = disk.inner_path("data");
    node.configure(&[("log.dirs", &data), ("metadata.max.idle.interval.ms", "1")]);
    node.start_again();
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    wait_until("the reserve is made", || {
        std::fs::metadata(disk.path("data/.kavka_reserve")).is_ok_and(|file| file.len() == 128 << 10)
    });
    let count = produce_until_full(&mut client, "t", 0);
    assert!(count > 10, "{count}");
    let newest_snapshot = || {
        let files = std::fs::read_dir(disk.path("data/__cluster_metadata-0")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let snapshots = names.filter(|name| name.ends_with(".checkpoint"));
        snapshots.map(|name| name[..20].parse::<u64>().unwrap()).max()
    };
    // An idle record takes 72 bytes.
    wait_until("the idle records are twice the reserve", || {
        newest_snapshot() > Some(3700)
    });
    node.kill();
    node.start_again();
    check_all_there(&node, "t", count);
    let mut client = Client::connect(node.address());
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic::name("t")])
        .with_timeout_ms(10_000);
    assert_eq!(client.call(5, &deletion).responses[0].error_code, 0);
    topic::create(&mut client, "next", 1, &[]);
    wait_until("the deletion has made room", || {
        produce(&mut client, "next", 0, batch(None, &[value(0)])).is_ok()
    });
}
