//! `kavka backup` and `kavka restore` with a directory, as their user calls them.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command};

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_record::{BatchBuilder, BatchOptions};
use tempfile::TempDir;

use crate::log_store::backfill::age_segments;
use crate::mirror::acls::create_topics;
use crate::mirror::commands::{commit, next_value, produce, run, values, wait_for};
use crate::schemas::registry::{Http, node_with_registry};
use crate::support::client::Client;
use crate::support::node::{Node, copy_dir, kavka_command, wait_until};
use crate::support::tool::RunningTool;
use crate::support::topic;

/// A directory for a backup, and the process that keeps writing to it.
pub struct Folder(pub TempDir, pub Option<Child>);

impl Folder {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap(), None)
    }

    fn kept() -> Self {
        let folder = Self::new();
        copy_dir(
            &kavka_test_support::repository().join("tests/golden/backup-1/store"),
            folder.0.path(),
        );
        folder
    }

    pub fn command(&self, node: Option<&Node>, line: &str) -> Command {
        let (mut command, flag) = (
            kavka_command(&[]),
            if line.starts_with("backup run") {
                "--to"
            } else {
                "--from"
            },
        );
        command.args(line.split(' ')).arg(flag).arg(self.0.path());
        command.args(node.map(|it| format!("--bootstrap-server={}", it.address())));
        command
    }

    #[track_caller]
    pub fn expect<'a>(
        &self,
        node: impl Into<Option<&'a Node>>,
        line: &str,
        code: i32,
        phrases: &[&str],
    ) -> String {
        let output = self.command(node.into(), line).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert_has(&printed, phrases);
        printed
    }

    /// Appends to `orders` and takes a backup, which must add one object with records. Returns that.
    pub fn add(&self, node: &Node, values: &str) -> PathBuf {
        let before = self.files();
        produce(node, "orders", values).unwrap();
        self.expect(node, "backup run --once", 0, &["It is complete"]);
        let mut new = &self.files() - &before;
        new.retain(|it| it.extension().is_some_and(|it| it == "records"));
        assert_eq!(new.len(), 1, "{new:?}");
        new.pop_first().unwrap()
    }

    /// Starts the process, and returns what it prints from then on.
    pub fn run_until_complete(&mut self, node: &Node, line: &str) -> impl Iterator<Item = String> + use<> {
        let mut process = self.command(Some(node), line).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        self.1 = Some(process);
        assert!(lines.any(|line| line.contains("It is complete")));
        lines
    }

    pub fn files(&self) -> BTreeSet<PathBuf> {
        let (mut files, mut paths) = (BTreeSet::new(), vec![self.0.path().to_owned()]);
        while let Some(path) = paths.pop() {
            match path.read_dir() {
                Ok(entries) => paths.extend(entries.map(|it| it.unwrap().path())),
                Err(_) => drop(files.insert(path)),
            }
        }
        files
    }

    pub fn times(&self) -> Vec<String> {
        let listed = self.expect(None, "backup list", 0, &[]);
        let words = listed.lines().filter_map(|line| line.split(' ').next());
        words
            .filter(|word| word.ends_with('Z'))
            .map(str::to_owned)
            .collect()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(process) = &mut self.1 {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[track_caller]
fn assert_has(text: &str, phrases: &[&str]) {
    for phrase in phrases {
        assert!(text.contains(phrase), "'{phrase}' is not in:\n{text}");
    }
}

pub fn node_with_orders(configs: &[(&str, &str)]) -> (Node, Folder) {
    let node = Node::start(&[("auto.create.topics.enable", "false")]);
    topic::create(&mut Client::connect(node.address()), "orders", 1, configs);
    (node, Folder::new())
}

/// The committed records of partition 0, each as `OFFSET=VALUE`.
fn committed(node: &Node, name: &str) -> String {
    let flags = "--partition 0 --offset earliest --exit-at-end --isolation-level read_committed --formatter-property print.offset=true";
    let printed = run(node, &format!("console-consumer --topic {name} {flags}"));
    printed
        .trim()
        .replace("Offset:", "")
        .replace('\t', "=")
        .replace('\n', " ")
}

#[test]
fn topic_comes_back_as_of_a_time_and_overwrites_nothing() {
    let (node, backup) = node_with_orders(&[
        ("min.insync.replicas", "2"),
        ("max.message.bytes", "5000"),
        ("flush.ms", "77"),
    ]);
    create_topics(&node, "other");
    backup.add(&node, "a b");
    commit(&node, "shop", 1);
    let records = backup.add(&node, "c d");
    let [first, _] = backup.times().try_into().unwrap();
    backup.expect(None, "backup verify", 0, &["2 times"]);
    backup.expect(&node, "restore", 1, &["a topic that exists: orders, other"]);
    backup.expect(&node, "restore --at 2020-01-01", 1, &["nothing as old as"]);

    // A restore of one topic needs no object of another.
    let others = Vec::from_iter(
        backup
            .files()
            .into_iter()
            .filter(|it| it.starts_with(backup.0.path().join("topics")) && it.parent() != records.parent()),
    );
    fs::remove_dir_all(others[0].parent().unwrap()).unwrap();
    backup.expect(None, "backup verify", 1, &["all offsets of other"]);
    backup.expect(
        &node,
        &format!("restore --topics orders --at {first} --rename orders=old"),
        0,
        &["orders as old"],
    );
    assert_eq!(
        [values(&node, "old"), values(&node, "orders")],
        ["a b", "a b c d"]
    );

    run(&node, "topics --delete --topic orders");
    backup.expect(
        &node,
        "restore --topics orders --dry-run",
        0,
        &[
            "shop",
            "has not seen the deletion of orders",
            "Nothing was changed",
        ],
    );
    let _member = RunningTool::start(
        node.address(),
        "console-consumer --topic other --group shop --max-messages 1 --from-beginning",
        b"",
    );
    wait_for(&node, "consumer-groups --list --state", "Stable");
    backup.expect(&node, "restore --topics orders", 1, &["have members", "shop"]);
    assert!(!run(&node, "topics --list").contains("orders"));
    produce(&node, "other", "last").unwrap();
    wait_for(&node, "consumer-groups --describe --group shop --state", "Empty");
    backup.expect(&node, "restore --topics orders", 0, &["Restored 1 topic"]);
    assert_eq!(
        (produce(&node, "orders", "e"), &*next_value(&node, "shop")),
        (Ok(4), "b\n")
    );
    backup.expect(&node, "restore --topics orders", 0, &["was restored before"]);
    assert_eq!(
        [values(&node, "orders"), next_value(&node, "shop")],
        ["a b c d e", "c\n"]
    );
    assert_has(
        &run(&node, "topics --describe --topic orders"),
        &[
            "min.insync.replicas=2",
            "max.message.bytes=5000",
            "flush.ms=77",
            "retention.ms=604800000",
        ],
    );
}

#[test]
fn retention_that_would_delete_restored_records_comes_back_only_on_request() {
    let (mut node, backup) = (
        Node::start(&[("log.initial.task.delay.ms", "3600000")]),
        Folder::new(),
    );
    let (mut client, mut old) = (
        Client::connect(node.address()),
        BatchBuilder::new(BatchOptions::default()),
    );
    topic::create(
        &mut client,
        "orders",
        1,
        &[("retention.ms", "60000"), ("retention.bytes", "10")],
    );
    old.append(topic::now_ms() - 120_000, None, Some(b"old"), &[]);
    topic::produce(&mut client, "orders", 0, old.build().unwrap()).unwrap();
    backup.expect(&node, "backup run --once", 0, &[]);

    node = Node::start(&[
        ("log.initial.task.delay.ms", "0"),
        ("log.retention.check.interval.ms", "50"),
    ]);
    backup.expect(
        &node,
        "restore",
        0,
        &[
            "--add-config retention.ms=60000",
            "--add-config retention.bytes=10",
        ],
    );
    backup.expect(&node, "restore --rename orders=applied --apply-retention", 0, &[]);
    for name in ["orders", "applied"] {
        age_segments(&node, name, 1);
    }
    wait_for(
        &node,
        "get-offsets --topic applied --time earliest",
        "applied:0:1",
    );
    assert_eq!(values(&node, "orders"), "old");
}

#[test]
fn damage_is_named_with_its_offsets_and_skipped_only_on_request() {
    let (node, backup) = node_with_orders(&[]);
    let [_, damaged, _, missing] = ["a", "b c", "d", "e f"].map(|values| backup.add(&node, values));
    let mut bytes = fs::read(&damaged).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&damaged, bytes).unwrap();
    fs::remove_file(&missing).unwrap();
    let [damaged, missing] = [&damaged, &missing].map(|it| it.file_name().unwrap().to_str().unwrap());
    let losses = [
        damaged,
        "offsets 1 to 2 of orders-0",
        missing,
        "offsets 4 to 5 of orders-0",
    ];
    backup.expect(None, "backup verify", 1, &losses);
    backup.expect(None, &format!("backup verify --at {}", backup.times()[0]), 0, &[]);
    backup.expect(&node, "restore --rename orders=rest", 1, &losses[..2]);
    assert_eq!(produce(&node, "rest", "early"), Err(44));
    backup.expect(&node, "restore --rename orders=rest --skip-damaged", 0, &losses);
    produce(&node, "rest", "g").unwrap();
    assert_eq!(committed(&node, "rest"), "0=a 3=d 6=g");
}

#[test]
fn expiry_leaves_what_is_needed_and_what_is_foreign() {
    let (node, backup) = node_with_orders(&[]);
    let expired = backup.add(&node, "a");
    let names = [
        "notes.txt",
        "checkpoints/1.json",
        "cluster/000000000001-notes.json",
    ];
    let mut foreign = Vec::from(names.map(|name| backup.0.path().join(name)));
    foreign.push(expired.with_extension("records.saved"));
    foreign.push(backup.0.path().join("topics").join(expired.file_name().unwrap()));
    foreign.iter().for_each(|path| fs::write(path, "mine").unwrap());
    run(&node, "topics --delete --topic orders");
    create_topics(&node, "orders");
    backup.expect(
        &node,
        "restore --rename orders=old --dry-run",
        0,
        &["has not seen the deletion of orders"],
    );
    let needed = backup.add(&node, "b");
    let early = backup.times().pop().unwrap();
    backup.expect(
        &node,
        "restore --topics orders --rename orders=old",
        1,
        &["orders was deleted", "Choose a checkpoint"],
    );
    wait_until("the early times expire", || {
        backup.expect(&node, "backup run --once --keep 1s", 0, &[]);
        !backup.times().contains(&early)
    });
    assert!(
        !expired.exists() && needed.exists() && foreign.iter().all(|it| it.exists()),
        "{:#?}",
        backup.files()
    );
    backup.expect(None, "backup verify", 0, &[]);
}

#[test]
fn restore_right_after_a_deletion_takes_the_last_checkpoint() {
    let (node, mut backup) = node_with_orders(&[]);
    let mut lines = backup.run_until_complete(&node, "backup run");
    run(&node, "topics --delete --topic orders");
    let printed = backup.expect(&node, "restore --topics orders", 0, &["Restored 1 topic"]);
    let taken = printed.split_once("takes the backup of ").unwrap().1;
    let advice = lines.find(|line| line.contains("orders was deleted")).unwrap();
    assert_has(&advice, &[taken.split_once(". ").unwrap().0]);
}

#[test]
fn of_two_processes_one_ends() {
    let (node, mut backup) = node_with_orders(&[]);
    let _lines = backup.run_until_complete(&node, "backup run");
    backup.add(&node, "a");
    let times = backup.times();
    // A deletion makes the first process write its next checkpoint at once.
    run(&node, "topics --delete --topic orders");
    wait_until("the first process ends", || {
        backup.1.as_mut().unwrap().try_wait().unwrap().is_some()
    });
    let output = backup.1.take().unwrap().wait_with_output().unwrap();
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        &["Another process writes"],
    );
    assert_eq!((output.status.code(), backup.times()), (Some(1), times));
    backup.expect(None, "backup verify", 0, &[]);
}

#[test]
fn other_cluster_and_unknown_version_are_refused() {
    let (node, backup) = (Node::start(&[]), Folder::kept());
    let files = backup.files();
    backup.expect(&node, "backup run --once", 1, &["has a backup of the cluster"]);
    for part in ["checkpoints", "kavka-backup.json"] {
        let path = files
            .iter()
            .rfind(|it| it.starts_with(backup.0.path().join(part)))
            .unwrap();
        let text = fs::read_to_string(path).unwrap();
        fs::write(path, text.replace(r#""version":1"#, r#""version":99"#)).unwrap();
        for (node, line) in [
            (None, "backup list"),
            (None, "backup verify"),
            (Some(&node), "restore"),
        ] {
            backup.expect(node, line, 1, &[part, "format version 99"]);
        }
    }
    backup.expect(&node, "backup run --once", 1, &["format version 99"]);
    assert_eq!(backup.files(), files);
}

/// tests/golden/backup-1/README.md says what was written.
#[test]
fn kept_backup_of_format_1_is_restored() {
    let (node, port) = node_with_registry(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("super.users", "User:ANONYMOUS"),
        ("kavka.schema.registry.allow.insecure", "true"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ]);
    let backup = Folder::kept();
    Http::to(&port);
    backup.expect(None, "backup verify", 0, &[]);
    backup.expect(
        &node,
        &format!("restore --acls --schema-registry http://127.0.0.1:{port}"),
        0,
        &["gone was deleted"],
    );
    assert_eq!(produce(&node, "orders", "new"), Ok(15));
    assert_eq!(
        committed(&node, "orders"),
        "1=b 2=c 3=d 4=e 5=f 6=g 7=h 8=i 9=committed 15=new"
    );
    assert_eq!(
        run(&node, "get-offsets --topic orders"),
        "orders:0:16\norders:1:1\norders:2:0\n"
    );
    assert_has(
        &run(&node, "topics --describe --topic orders"),
        &["max.message.bytes=5000"],
    );
    assert_eq!(next_value(&node, "shop"), "d\n");
    // The group has no position in `orders-1`, whose record may come first.
    let shared = run(
        &node,
        "console-share-consumer --topic orders --group workers --max-messages 2",
    );
    assert_eq!(shared.lines().find(|it| *it != "y"), Some("f"));
    assert_has(
        &run(&node, "acls --list --topic orders"),
        &[
            "User:app, host=*, operation=READ, permissionType=ALLOW",
            "User:eve, host=*, operation=ALL, permissionType=DENY",
        ],
    );
    // The registry would have closed a connection that had been silent until now.
    let mut registry = Http::to(&port);
    let schema = registry.get("/subjects/orders-value/versions/1");
    assert!(
        schema["id"] == 3 && schema["references"][0]["subject"] == "money",
        "{schema}"
    );
    assert_eq!(registry.get("/config/orders-value")["compatibilityLevel"], "FULL");
    backup.expect(&node, "restore --topics gone", 0, &[]);
    assert_eq!(values(&node, "gone"), "x");
}

#[test]
fn nothing_is_written_below_an_empty_mount_point() {
    let (node, mut backup) = node_with_orders(&[]);
    let mut command = backup.command(Some(&node), "backup run --interval 1h");
    let process = backup
        .1
        .insert(command.stdout(std::process::Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(process.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    lines.find(|line| line.contains("It is complete")).unwrap();
    let (root, volume) = (backup.0.path(), tempfile::tempdir().unwrap());
    fs::rename(root, volume.path()).unwrap();
    fs::create_dir(root).unwrap();
    run(&node, "topics --delete --topic orders");
    lines
        .find(|line| line.contains("Is the volume mounted?"))
        .unwrap();
    fs::rename(volume.path(), root).unwrap();
    lines.find(|line| line.contains("orders was deleted")).unwrap();
    backup.expect(None, "backup verify", 0, &[]);
}

/// A producer of the lost cluster may still run. If a new one got its id, its records would seem repeated.
#[test]
fn restored_cluster_gives_out_distant_producer_ids() {
    let ((old, backup), new) = (node_with_orders(&[]), Node::start(&[]));
    backup.add(&old, "a");
    backup.expect(&new, "restore", 0, &[]);
    let producer = topic::Producer::initialize(&mut Client::connect(new.address()));
    assert!(producer.id >= 1 << 40, "{producer:?}");
}
