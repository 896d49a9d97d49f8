//! A command changes only what was meant, under kavka's name and under that of Kafka's script.

use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::node::Node;
use crate::support::{tool, topic};

const AUTHORIZER: [(&str, &str); 2] = [
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("super.users", "User:ANONYMOUS"),
];

/// Returns stdout and stderr together.
#[track_caller]
fn expect(node: &Node, line: &str, code: i32) -> String {
    let printed = tool::run(node.address(), line);
    assert_eq!(printed.code, code, "{line}: {printed:?}");
    printed.stdout + &printed.stderr
}

/// The values of `keys` in each row at `pointer` of the command's JSON, as in `a:1 b:2`.
#[track_caller]
fn rows(node: &Node, line: &str, pointer: &str, keys: &[&str]) -> String {
    let printed = tool::run(node.address(), &format!("{line} --output json"));
    let document: Value = serde_json::from_str(&printed.stdout).expect(&printed.stderr);
    let rows = document.pointer(pointer).unwrap().as_array().unwrap().iter();
    let text = |row: &Value| Vec::from_iter(keys.iter().map(|key| row[key].to_string())).join(":");
    Vec::from_iter(rows.map(text)).join(" ").replace('"', "")
}

fn topics(node: &Node) -> String {
    rows(
        node,
        "topics --list --exclude-internal",
        "/topics",
        &["name", "partition_count"],
    )
}

fn create(node: &Node, names: &str) {
    let mut client = Client::connect(node.address());
    for name in names.split(' ') {
        topic::create(&mut client, name, 1, &[]);
    }
}

fn create_group(node: &Node, group: &str, topics: &str) {
    let reset = "consumer-groups --reset-offsets --to-earliest --execute";
    expect(node, &format!("{reset} --group {group} {topics}"), 0);
}

#[test]
fn legal_name_is_no_pattern_and_a_pattern_spares_the_clusters_topics() {
    let node = Node::start(&[]);
    create(&node, "_schemas _kavka_mirrors __remote_log_metadata");
    let own = "__remote_log_metadata:1 _kavka_mirrors:1 _schemas:1";
    for (name, code_of_a_part) in [("topics", 1), ("kafka-topics.sh", 0)] {
        create(&node, "a.b a-b c tmp-1 __mine");
        create_group(&node, "readers", "--topic c");
        let run = |flags: &str, code| expect(&node, &format!("{name} {flags}"), code);
        assert_eq!(run("--list --topic a.b", 0), "a-b\na.b\n");
        run("--alter --topic a.b,_.* --partitions 2", 0);
        assert_eq!(topics(&node), format!("__mine:2 {own} a-b:1 a.b:2 c:1 tmp-1:1"));
        run("--delete --topic a.b|tmp-.*", 0);
        assert!(run("--delete --topic a.b", 1).contains("does not exist"));
        run("--delete --topic a.b --if-exists", 0);
        assert!(run("--delete --topic c,typo", code_of_a_part).contains("no topic named typo."));
        assert_eq!(topics(&node), format!("__mine:2 {own} a-b:1"));
        assert!(run("--delete --topic .*", 0).contains("topics: __consumer_offsets, "));
        run("--delete --topic .*", code_of_a_part);
        assert_eq!(topics(&node), own);
    }
    expect(&node, "topics --delete --topic _schemas,_.*", 0);
    assert_eq!(topics(&node), "__remote_log_metadata:1 _kavka_mirrors:1");
}

#[test]
fn topic_of_the_registry_is_spared_under_any_name() {
    let node = Node::start(&[("kavka.schema.registry.topic", "contracts")]);
    create(&node, "contracts orders");
    let file = node.properties_path().with_file_name("topics.yaml");
    std::fs::write(&file, "owns: \"*\"\ntopics:\n  other: {partitions: 1}\n").unwrap();
    for line in [
        "export --only topics",
        &format!("apply {} --prune", file.display()),
        "clients --idle-topics",
    ] {
        let printed = expect(&node, line, 0);
        assert!(
            printed.contains("orders") && !printed.contains("contracts"),
            "{line}: {printed}"
        );
    }
    expect(&node, "topics --delete --topic .*", 0);
    assert_eq!(topics(&node), "contracts:1");
    assert!(expect(&node, "topics --delete --topic contracts", 0).contains("holds the schemas"));
}

#[test]
fn node_adds_no_partitions_to_a_topic_that_needs_a_fixed_number() {
    let node = Node::start(&[]);
    create(&node, "_schemas _kavka_mirrors");
    create_group(&node, "readers", "--topic _schemas");
    expect(
        &node,
        "transactions forceTerminateTransaction --transactionalId pay",
        0,
    );
    for name in [
        "__consumer_offsets",
        "__transaction_state",
        "_schemas",
        "_kavka_mirrors",
    ] {
        let refusal = expect(
            &node,
            &format!("topics --alter --topic {name} --partitions 60"),
            1,
        );
        assert!(
            refusal.contains(&format!("With more partitions in {name}")),
            "{refusal}"
        );
    }
}

#[test]
fn reset_of_an_application_spares_the_topics_of_another() {
    let node = Node::start(&[]);
    create(&node, "in shop-eu-counts-changelog");
    create_group(&node, "shop-eu", "--topic in");
    for name in ["streams-application-reset", "kafka-streams-application-reset.sh"] {
        create(&node, "shop-counts-changelog shop-eu-changelog");
        let reset = format!("{name} --application-id shop");
        expect(&node, &format!("{reset} dry-run"), 1);
        assert!(topics(&node).contains("shop-counts-changelog"));
        assert!(expect(&node, &reset, 0).contains("belong to the application shop-eu"));
        assert_eq!(topics(&node), "in:1 shop-eu-counts-changelog:1");
    }
    let named = "--application-id shop --internal-topics shop-eu-counts-changelog";
    expect(&node, &format!("streams-application-reset {named}"), 0);
    assert_eq!(topics(&node), "in:1");
}

#[test]
fn removal_of_acls_without_a_principal_keeps_to_its_other_flags() {
    let node = Node::start(&AUTHORIZER);
    let left = || rows(&node, "acls --list", "/acls", &["principal", "operation"]).replace("User:", "");
    for name in ["acls", "kafka-acls.sh"] {
        let run = |flags: &str| expect(&node, &format!("{name} --topic t {flags}"), 0);
        run("--add --allow-principal User:a --operation Write --operation Create");
        run("--add --allow-principal User:b --allow-host 192.0.2.1 --operation Read");
        run("--add --deny-principal User:c --operation Read --operation Describe");
        run("--add --allow-principal User:d --dry-run");
        let line = "acls --remove --force --topic t --operation Read --dry-run";
        assert_eq!(rows(&node, line, "/acls", &["principal"]), "User:b User:c");
        for (flags, expected) in [
            ("--operation Alter", "a:WRITE a:CREATE b:READ c:READ c:DESCRIBE"),
            ("--operation Write", "a:CREATE b:READ c:READ c:DESCRIBE"),
            ("--allow-host 192.0.2.1", "a:CREATE c:READ c:DESCRIBE"),
            ("--producer", "c:READ c:DESCRIBE"),
            ("--resource-pattern-type any", ""),
        ] {
            run(&format!("--remove --force {flags}"));
            assert_eq!(left(), expected, "{name} {flags}");
        }
    }
}

#[test]
fn named_topic_limits_a_reset_of_a_file_or_of_all_topics() {
    let node = Node::start(&[]);
    create(&node, "a b");
    create_group(&node, "g", "--topic a --topic b");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "a,0,0\nb,0,0\n").unwrap();
    let from_file = format!("--from-file {}", file.path().display());
    for flags in [&from_file, "--all-topics --to-latest"] {
        let line = format!("consumer-groups --reset-offsets --group g --topic b --execute {flags}");
        assert_eq!(rows(&node, &line, "/offsets", &["topic"]), "b");
    }
}

#[test]
fn change_that_would_pass_over_a_part_of_its_input_is_refused() {
    let node = Node::start(&AUTHORIZER);
    create(&node, "a b");
    let file = tempfile::NamedTempFile::new().unwrap();
    let cut = json!({"partitions": [{"topic": "b", "partition": 0, "offset": 0}]});
    std::fs::write(&file, format!("{cut}\n{cut}")).unwrap();
    let two_documents = format!("--offset-json-file {}", file.path().display());
    for (name, flags, reason) in [
        ("topics", "--delete --topic a b", "belongs to no flag"),
        ("delete-records", &two_documents, "continues after its JSON"),
        (
            "consumer-groups",
            "--reset-offsets --group g --topic b --to-offset 0 --to-offset 1 --execute",
            "Only the first --to-offset",
        ),
        (
            "acls",
            "--add --allow-principal User:ada --deny-host 192.0.2.1 --topic b",
            "--deny-host is ignored",
        ),
        (
            "acls",
            "--add --deny-principal User:ada --topic orders*",
            "prefixed with the name \"orders\"",
        ),
        (
            "acls",
            "--add --deny-principal user:ada --topic orders",
            "matches no client",
        ),
        (
            "acls",
            "--add --allow-principal User:a,User:b --topic orders",
            "one principal",
        ),
        (
            "configs",
            "--alter --user app-* --add-config producer_byte_rate=1000",
            "would limit nobody",
        ),
        (
            "configs",
            "--alter --user User:app --add-config producer_byte_rate=1000",
            "would limit nobody",
        ),
    ] {
        let refusal = expect(&node, &format!("{name} {flags}"), 1);
        assert!(
            refusal.contains(reason) && refusal.contains("Nothing was changed"),
            "{refusal}"
        );
        let done = expect(&node, &format!("kafka-{name}.sh {flags}"), 0);
        assert!(
            done.contains(reason) && !done.contains("already exists"),
            "{done}"
        );
    }
    assert!(expect(&node, "topics --list stray", 0).contains("belongs to no flag"));
}
