//! What other systems rely on. `scripts/test-platforms` runs all integration tests for them.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::tool;
use crate::support::topic::{self, Producer};

const PORTABLE: &str = "KAVKA_TEST_PORTABLE";
const THIS_BUILD: &str = env!("CARGO_BIN_EXE_kavka");

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| word.to_string()).collect()
}

/// A launcher that replaces the program of `KAVKA_TEST_BIN`.
fn as_this_build() -> Vec<String> {
    words(&["sh", "-c", "shift; exec \"$0\" \"$@\"", THIS_BUILD])
}

/// With `KAVKA_TEST_BIN`, that program and this build take turns on one folder.
#[test]
fn folder_goes_from_one_program_to_the_other_and_back() {
    let mut node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 1, &[("internal.segment.bytes", "1024")]);
    let (mut producer, mut written) = (Producer::initialize(&mut client), Vec::new());
    for (turn, codec) in ["gzip", "snappy", "lz4", "zstd"].into_iter().enumerate() {
        let lines = Vec::from_iter((0..20).map(|number| format!("{codec} {number}")));
        let flags = format!("console-producer --topic orders --compression-codec {codec}");
        assert_eq!(
            tool::run_with_stdin(node.address(), &flags, lines.join("\n").as_bytes()).code,
            0
        );
        written.extend(lines);
        written.push("x".repeat(900));
        producer.sequence = turn as i32;
        let last = topic::batch(Some(producer), &written[written.len() - 1..]);
        let offset = topic::produce(&mut Client::connect(node.address()), "orders", 0, last.clone());

        match turn {
            0 | 1 => node.kill(),
            _ => drop(node.terminate()),
        }
        node.launcher = if turn % 2 == 0 {
            as_this_build()
        } else {
            Vec::new()
        };
        node.start_again();
        let mut client = Client::connect(node.address());
        wait_until("the retry is known as a duplicate", || {
            topic::produce(&mut client, "orders", 0, last.clone()) == offset
        });
        let read = topic::read_all(node.address(), "orders", 0);
        assert_eq!(Vec::from_iter(read.iter().map(topic::value_of)), written);
    }
}

/// Only a debug build has the switch. In another, `server-stop` would find the nodes of other tests.
#[test]
#[cfg_attr(not(debug_assertions), ignore)]
fn node_with_the_portable_calls_serves_records_and_is_found_by_server_stop() {
    let mut node = Node::start_through(
        [words(&["env", &format!("{PORTABLE}=1")]), as_this_build()].concat(),
        &[],
    );
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 1, &[]);
    let values = Vec::from_iter((0..9).map(|number| number.to_string().repeat(100_000)));
    topic::produce(&mut client, "orders", 0, topic::batch(None, &values)).unwrap();
    node.kill();
    node.start_again();
    let read = topic::read_all(node.address(), "orders", 0);
    assert!(read.iter().map(topic::value_of).eq(values));

    // This `ps` hides the nodes of other tests. Like the real one, it cannot quote a path.
    let folder = tempfile::tempdir_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
    let [program, file] = ["kavka", "server.properties"].map(|name| folder.path().join(name));
    symlink(THIS_BUILD, &program).unwrap();
    symlink(node.properties_path(), &file).unwrap();
    let listed = format!("{} {} {}", node.process_id(), program.display(), file.display());
    let script = format!("printf '#!/bin/sh\\necho {listed}' >ps && chmod +x ps");
    assert!(
        Command::new("sh")
            .args(["-c", &script])
            .current_dir(&folder)
            .status()
            .unwrap()
            .success()
    );
    let stop = |node_id: &str| {
        let mut stop = Command::new(THIS_BUILD);
        stop.args(["server-stop", "--node-id", node_id])
            .env(PORTABLE, "1")
            .env("PATH", folder.path());
        stop.output().unwrap().status.success()
    };
    assert!(!stop("2"));
    assert!(stop("1"));
    wait_until("the node has ended", || node.exit_status().is_some());
    assert!(node.exit_status().unwrap().success());
}

/// `scripts/release` takes the names from that file, because it cannot run a program for another processor.
#[test]
fn release_has_the_links_that_the_program_makes() {
    let folder = tempfile::tempdir().unwrap();
    assert!(
        kavka_command(&[Path::new("links"), folder.path()])
            .output()
            .unwrap()
            .status
            .success()
    );
    let list =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/script-names")).unwrap();
    let names = list
        .lines()
        .flat_map(|name| [name.to_owned(), format!("{name}.sh")]);
    let made = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(BTreeSet::from_iter(names), BTreeSet::from_iter(made));
}
