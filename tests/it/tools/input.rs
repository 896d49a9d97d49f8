//! The tools read their input rightly or refuse it, and name what they do not use.

use std::path::Path;

use kavka_record::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command};
use crate::support::tool::{self, Printed};
use crate::support::topic;

/// 2025-01-01 at 08:00 UTC.
const EIGHT_MS: i64 = 1_735_718_400_000;

/// Writes a file beside the node's properties, and returns its path.
fn saved(node: &Node, content: &str) -> String {
    let path = node.properties_path().with_file_name("input");
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// An empty `warning` demands an empty stderr.
#[track_caller]
fn assert_warns(printed: &Printed, warning: &str) {
    let is_as_expected = printed.stderr.contains(warning) && printed.stderr.is_empty() == warning.is_empty();
    assert!(is_as_expected, "{warning}: {printed:?}");
}

/// A node whose topic `events` has a record for each minute of the hour from 08:00 on.
fn node_with_events() -> Node {
    let node = Node::start(&[]);
    let (mut client, mut batch) = (
        Client::connect(node.address()),
        BatchBuilder::new(BatchOptions::default()),
    );
    topic::create(&mut client, "events", 1, &[("retention.ms", "-1")]);
    for minute in 0..60 {
        batch.append(EIGHT_MS + minute * 60_000, None, Some(b"event"), &[]);
    }
    topic::produce(&mut client, "events", 0, batch.build().unwrap()).unwrap();
    node
}

#[test]
fn producer_reads_text_as_windows_saves_it_and_leaves_other_bytes_alone() {
    let node = Node::start(&[]);
    topic::create(&mut Client::connect(node.address()), "lines", 1, &[]);
    let utf_16 = Vec::from_iter("\u{feff}Zoë\r\nb\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    let mut expected = Vec::new();
    for (stdin, values, warning) in [
        ("\u{feff}Zoë\r\nb".as_bytes(), ["Zoë", "b"], ""),
        (&utf_16[..], ["Zoë", "b"], ""),
        (b"\0\0\0\0\x07a\nb\0\n", ["\0\0\0\0\x07a", "b\0"], ""),
        (
            "a\n\u{feff}b\n".as_bytes(),
            ["a", "\u{feff}b"],
            "Line 2 of stdin begins with a byte-order mark",
        ),
        (b"a\0b\0\n\0", ["a\0b\0", "\0"], "looks like UTF-16"),
    ] {
        assert_warns(
            &tool::run_with_stdin(node.address(), "console-producer --topic lines", stdin),
            warning,
        );
        expected.extend(values);
    }
    let records = topic::read_all(node.address(), "lines", 0);
    assert_eq!(Vec::from_iter(records.iter().map(topic::value_of)), expected);
}

#[test]
fn a_file_works_in_all_commands_or_in_none() {
    let node = Node::start(&[]);
    let path = node.properties_path().with_file_name("client.properties");
    let check = format!("check {} --wait-in-sync 60", node.properties_path().display());
    let utf_16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let text = "# Zoë\r\nsecurity.protocol=PLAINTEXT\r\n";
    for (content, complaint) in [
        (format!("\u{feff}{text}").into_bytes(), None),
        (utf_16(&format!("\u{feff}{text}")), None),
        (utf_16(text), None),
        (b"# Zo\xeb\nsecurity.protocol=PLAINTEXT\n".to_vec(), None),
        (
            utf_16("\u{feff}security.protocol=PIGEON"),
            Some("security.protocol"),
        ),
        (
            b"\xff\xfe#\0\n\0a".to_vec(),
            Some("client.properties: line 2 is not UTF-16LE"),
        ),
    ] {
        std::fs::write(&path, &content).unwrap();
        for command in ["topics --list", "health --ready", check.as_str()] {
            let line = format!("{command} --command-config {}", path.display());
            let printed = tool::run(node.address(), &line);
            let is_as_expected = match complaint {
                None => printed.code == 0,
                Some(words) => printed.code != 0 && printed.stderr.contains(words),
            };
            assert!(is_as_expected, "{command} with {content:?}: {printed:?}");
        }
    }
}

#[test]
fn times_are_read_to_their_end() {
    let node = node_with_events();
    let run = |line: String| tool::run(node.address(), &line);
    let reset = "consumer-groups --reset-offsets --group g --topic events --dry-run --export --to-datetime";
    for time in [
        "2025-01-01T13:40:00.000+0530",
        "2025-01-01T08:10:00Z",
        "2025-01-01T08:09:59.999999",
    ] {
        assert_eq!(run(format!("{reset} {time}")).stdout, "events,0,10\n\n");
        assert_eq!(
            run(format!("get-offsets --topic events --time {time}")).stdout,
            "events:0:10\n"
        );
    }
    assert_warns(
        &run(format!("{reset} 2025-01-01T08:10:00.000Zulu")),
        "Write the time like",
    );
    assert_warns(
        &run(format!("get-offsets --time {}", EIGHT_MS / 1000)),
        "is taken for milliseconds",
    );
}

#[test]
fn reset_names_what_it_does_not_use_and_exports_only_offsets() {
    let node = node_with_events();
    let reset = |flags: &str| {
        tool::run(
            node.address(),
            &format!("consumer-groups --reset-offsets {flags}"),
        )
    };
    let from_file = |flags: &str, content: &str| {
        reset(&format!(
            "{flags} --execute --export --from-file {}",
            saved(&node, content)
        ))
    };
    for (flags, content, warning) in [
        (
            "--group g",
            "\u{feff}g,events,0,5\r\n\u{feff}g,events,0,5\r\n",
            "",
        ),
        (
            "--group g",
            "g ,events,0,4\nG,events,0,4\ng,events,0,5\n",
            r#"not used: "G", "g "."#,
        ),
        (
            "--group g",
            "events,0,4\nevents,0,5\n",
            "the offset 4 of events-0 is not used",
        ),
        (
            "--all-groups",
            "g,events,0,5\nnew,events,0,4\n",
            r#"not used: "new"."#,
        ),
    ] {
        let printed = from_file(flags, content);
        assert!(printed.stdout.ends_with("events,0,5\n\n"), "{printed:?}");
        assert_warns(&printed, warning);
    }
    assert_warns(&from_file("--group g", "Events,0,7\n"), "The log of Events-0");
    let lags = from_file("--group g", "TOPIC,PARTITION,LAG\nevents,0,7\n");
    assert!(lags.stdout.contains("has the title \"LAG\""), "{lags:?}");

    let idle = reset("--group g --topic events --by-duration PT1H --dry-run --export");
    assert_eq!(idle.stdout, "events,0,60\n\n");
    assert_warns(&idle, "Warn: Partition 0");
    let formula = reset("--group =1+1 --group g --topic events --to-latest --dry-run --export");
    assert_warns(&formula, "A spreadsheet takes the name \"=1+1\"");
}

#[test]
fn near_misses_in_logins_are_read_rightly_or_named() {
    let node = Node::start(&[]);
    let run = |line: &str| tool::run(node.address(), line);
    let alter = "configs --alter --user ada --add-config";
    assert_warns(
        &run(&format!("{alter} SCRAM-SHA-256=[password=a,iterations=5000]")),
        "",
    );
    assert!(
        run("configs --describe --user ada")
            .stdout
            .contains("iterations=5000")
    );
    for (value, warning) in [("[password=a]", ""), ("password=a ", "a blank")] {
        let path = saved(&node, &format!("SCRAM-SHA-256={value}\r\n"));
        assert_warns(&run(&format!("{alter}-file {path}")), warning);
    }
    let of_kcat = saved(
        &node,
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=PLAIN\nsasl.username=ada\n",
    );
    let refused = run(&format!("topics --list --command-config {of_kcat}"));
    assert_warns(&refused, "sasl.username is a key of librdkafka");
}

#[test]
fn a_move_does_not_raise_the_replication_factor() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("orders", &[&[1]], &[]);
    // The move cannot end while its target is down.
    cluster.node(2).terminate();
    cluster.reassign("orders", 0, &[2]);
    let node = &*cluster.node(1);
    let document = |line: String| {
        let printed = tool::run(node.address(), &format!("{line} --output json"));
        serde_json::from_str::<Value>(&printed.stdout).expect(&printed.stderr)
    };
    assert_warns(
        &tool::run(node.address(), "topics --alter --topic orders --partitions 2"),
        "",
    );
    let described = document("topics --describe --topic orders".to_owned());
    assert_eq!(described["topics"][0]["partitions"][1]["replicas"], json!([1]));

    let path = saved(node, r#"{"topics": [{"topic": "orders"}]}"#);
    let plans = document(format!(
        "reassign-partitions --generate --broker-list 1 --topics-to-move-json-file {path}"
    ));
    let path = saved(node, &plans["proposed"].to_string());
    let started = document(format!(
        "reassign-partitions --execute --additional --reassignment-json-file {path}"
    ));
    for plan in [&plans["current"], &plans["proposed"], &started["rollback"]] {
        assert_eq!(plan["partitions"][0]["replicas"], json!([1]), "{plan}");
    }
}

#[test]
fn format_objects_to_an_id_that_was_copied_with_more() {
    let directory = tempfile::tempdir().unwrap();
    let format = |id: &str| {
        let mut command = kavka_command(&["format", "--standalone", "-t", id, "--override"].map(Path::new));
        let output = command
            .arg(format!("log.dirs={}", directory.path().display()))
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (is_formatted, stderr) = format("Cluster ID: abc");
    assert!(!is_formatted && stderr.contains("Give only abc"), "{stderr}");
    let (is_formatted, stderr) = format("abc\r");
    assert!(is_formatted && stderr.contains(r#""abc\r""#), "{stderr}");
}

#[test]
fn unclean_election_in_the_metadata_of_tiered_storage_warns() {
    let node = Node::start(&[]);
    for (flags, is_warned) in [
        ("unclean --topic __remote_log_metadata --partition 0", true),
        ("preferred --topic __remote_log_metadata --partition 0", false),
        ("unclean --topic orders --partition 0", false),
        ("unclean --all-topic-partitions", false),
    ] {
        let printed = tool::run(
            node.address(),
            &format!("leader-election --election-type {flags}"),
        );
        assert_eq!(
            printed.stderr.contains("the tiered ones"),
            is_warned,
            "{printed:?}"
        );
    }
}

#[test]
fn json_lines_that_are_hardly_meant_are_named_once_and_sent() {
    let node = node_with_events();
    for (line, warning) in [
        (
            r#"{"value":"v","timestamp":1735718400}"#,
            "Line 1 of stdin has the timestamp 1735718400, which is 1970",
        ),
        (r#"{"value":"v","partition":5}"#, "`partition` without `topic`"),
        (
            r#"{"value":"v","timestamp":1735718400000,"topic":"other","partition":5}"#,
            "",
        ),
        ("\u{feff}{\"value\":\"v\",\"timestamp\":null}", ""),
    ] {
        let (command, stdin) = (
            "console-producer --topic events --input json",
            [line; 2].join("\n"),
        );
        let printed = tool::run_with_stdin(node.address(), command, stdin.as_bytes());
        assert_warns(&printed, "Sent 2 records");
        assert!(printed.stderr.contains(warning), "{printed:?}");
        assert_eq!(
            printed.stderr.matches("Warning").count(),
            usize::from(!warning.is_empty())
        );
    }
}

#[test]
fn tool_names_the_identities_that_it_takes_from_a_profile() {
    let (node, home) = (node_with_events(), tempfile::tempdir().unwrap());
    let all @ [group, instance, transactional] = [
        "group.id=billing",
        "group.instance.id=one",
        "transactional.id=till",
    ];
    let profile = format!("bootstrap.servers={}\n{}", node.address(), all.join("\n"));
    std::fs::create_dir(home.path().join("kavka")).unwrap();
    std::fs::write(home.path().join("kavka/default.properties"), profile).unwrap();
    let read = "console-consumer --topic events --from-beginning --max-messages 1";
    let write = "producer-perf-test --topic events --num-records 1 --record-size 1 --throughput -1";
    for (line, expected) in [
        (read, &[group, instance][..]),
        (
            &format!("{read} --group billing --command-property {instance}"),
            &[],
        ),
        (write, &[transactional]),
        ("topics --list", &[]),
    ] {
        let mut command = kavka_command(&[]);
        command.args(line.split(' ')).env("XDG_CONFIG_HOME", home.path());
        let output = command.output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let named = Vec::from_iter(all.into_iter().filter(|pair| stderr.contains(pair)));
        assert!(output.status.success() && named == expected, "{line}: {stderr}");
    }
}

#[test]
fn each_tool_reads_each_spelling_of_a_duration() {
    let node = node_with_events();
    let run = |line: &str, duration: &str| tool::run(node.address(), &format!("{line} {duration}"));
    for line in [
        "consumer-groups --reset-offsets --group g --topic events --dry-run --by-duration",
        "consumer-groups --list --timeout",
        "transactions find-hanging --broker-id 1 --max-transaction-timeout",
        "console-consumer --topic events --partition 0 --offset 0 --max-messages 1 --timeout-ms",
        "console-producer --topic events --max-block-ms",
        "restart-check --node 1 --accept-no-spare --wait",
        "clients --timeout",
        "changes --since",
        "client-metrics --alter --name all --interval",
    ] {
        for duration in ["1m30s", "PT90S"] {
            let printed = run(line, duration);
            assert!(
                printed.code == 0 && !printed.stdout.contains("Error"),
                "{line}: {printed:?}"
            );
        }
        let printed = run(line, "soon");
        assert!(
            printed.code != 0 || printed.stdout.contains("Error"),
            "{line}: {printed:?}"
        );
    }
    assert!(
        run("client-metrics --describe --name", "all")
            .stdout
            .contains("interval.ms=90000")
    );
    let found = |age| run("search --topic events --since", age).stdout.lines().count();
    assert_eq!(["1h", "P36500D"].map(found), [0, 60]);
}
