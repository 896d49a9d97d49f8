//! Tests that files are read rightly or refused with their line, and that an export reads back the same.

use super::{Files, writer};

fn read(texts: &[&str]) -> Result<Files, String> {
    let mut files = Files::default();
    for (index, text) in texts.iter().enumerate() {
        files
            .add(&format!("{index}.yaml"), text)
            .map_err(|error| error.to_string())?;
    }
    match files.doubts.first() {
        Some(doubt) => Err(doubt.message.clone()),
        None => Ok(files),
    }
}

#[test]
fn what_is_written_reads_back_the_same() {
    let names = [
        "true",
        "007",
        "1e3",
        "*",
        "a: b",
        "null",
        "a*",
        "~",
        "#a",
        "a,b",
        "\"",
        "é\n\u{202e}",
        "a:",
        "-",
        "User:a",
    ];
    let mut text =
        "owns: '*'\ndefaults: {log.retention.ms: 90061, log.cleanup.policy: ''}\ntopics:\n".to_owned();
    for name in ["true", "007", "1e3", "'null'", "'-'"] {
        text += &format!(
            "  {name}: {{partitions: 2, configs: {{retention.bytes: 9007199254740993, segment.ms: 36h}}}}\n"
        );
    }
    let names = names.map(writer::quoted);
    text += "users:\n";
    text.extend(
        names
            .iter()
            .map(|name| format!("  {name}: {{iterations: 8192}}\n")),
    );
    text += "quotas:\n- {default: [user, client-id], request_percentage: 0.5}\n";
    text += "- {ip: localhost, connection_creation_rate: 1}\n";
    text.extend(
        names
            .iter()
            .map(|name| format!("- {{client-id: {name}, producer_byte_rate: 1.5KiB}}\n")),
    );
    text += "acls:\n";
    for pattern in ["literal", "prefixed"] {
        let acl = |name| {
            format!("- {{deny: 'User:*', group: {name}, pattern: {pattern}, host: '::1', operations: All}}\n")
        };
        text.extend(names.iter().map(acl));
    }
    let wanted = read(&[&text]).unwrap().wanted;
    assert_eq!(
        (wanted.topics.len(), wanted.users.len(), wanted.acls.len()),
        (5, 15, 30)
    );
    let written = writer::yaml(&wanted);
    assert_eq!(read(&[&written]).unwrap().wanted, wanted, "{written}");
    assert!(
        written.contains("  \"007\":\n") && written.contains("segment.ms: 36h\n"),
        "{written}"
    );
}

#[test]
fn spellings_anchors_and_documents_give_the_same_topic() {
    let plain = "topics: {a: {configs: {retention.ms: 604800000, retention.bytes: 10737418240, \
        cleanup.policy: 'compact,delete'}}}";
    let human = "---\r\ntopics:\r\n  b:\r\n    configs: &c {retention.ms: 1d, retention.bytes: 10GiB}\r\n  a:\r\n    \
        configs:\r\n      <<: *c\r\n      retention.ms: 7d # a week\r\n      cleanup.policy: [delete, compact]\r\n---\r\n\
        topics:\r\n  c:\r\n---\r\n";
    let files = read(&[plain, human]).unwrap();
    assert_eq!(Vec::from_iter(files.wanted.topics.keys()), ["a", "b", "c"]);
}

#[test]
fn mistakes_are_refused_with_file_line_and_cause() {
    let bomb = String::from_iter(
        (1..12).map(|it| format!("a{it}: &a{it} [{}]\n", format!("*a{}, ", it - 1).repeat(9))),
    );
    for (text, place, cause) in [
        ("# nothing\n", 1, "describes nothing"),
        ("owns: shop.*\n", 1, "has no topics"),
        ("topics:\n  a:\n    partition: 3\n", 3, "\"partition\" is unknown"),
        ("topics:\n  a:\n    partitions: three\n", 3, "whole number"),
        ("topics:\n  a:\n    partitions:\n\n", 3, "value is missing"),
        ("topics:\n  a:\n  a:\n", 3, "repeated"),
        ("topics:\n  a:\n\t  partitions: 1\n", 3, "tab"),
        ("topics:\n  “a”:\n", 2, "curly"),
        ("topics:\n\u{a0}\u{a0}a:\n", 2, "no-break"),
        ("topics:\n  a:\n\0  b:\n", 3, "control character"),
        ("topics:\n  _schemas:\n", 2, "internal"),
        ("topics:\n  a: {configs: {retention: 7d}}\n", 2, "unknown"),
        (
            "topics:\n  a: {configs: {retention.ms: 7GiB}}\n",
            2,
            "Write a time",
        ),
        (
            "topics:\n  a: {configs: {retention.bytes: 1.5}}\n",
            2,
            "Write a size",
        ),
        ("defaults: {kavka.maintenance.brokers: 1}\n", 1, "no file may"),
        ("owns: [*]\ntopics:\n", 1, "between quotes"),
        ("users:\n  a: {password: hunter2}\n", 2, "password-env"),
        ("users:\n  a: {password:hunter2}\n", 2, "password-env"),
        ("users:\n  a: hunter2\n", 2, "Keys are expected"),
        (
            "quotas:\n- {user: , producer_byte_rate: 1}\n",
            2,
            "value is missing",
        ),
        (
            "acls:\n- {allow: shop, topic: a, operations: read}\n",
            2,
            "User:shop",
        ),
        ("applications:\n  a: {consume: b}\n", 2, "needs a group"),
        ("except: a,b\ntopics:\n", 1, "as a list"),
        ("except: shop-eu-.*\nusers:\n", 1, "Write 'shop-eu-*'"),
        ("owns: ^shop-.+\ntopics:\n", 1, "Write 'shop-*'"),
        ("except: a|b\ntopics:\n", 1, "one name"),
        ("except:\n  a\n  b\ntopics:\n", 1, "as a list"),
        (
            &format!("users: {{a: {{password-env: {}}}}}", "a".repeat(40_000)),
            1,
            "too long",
        ),
        (
            "defaults: {kavka.topic.name.pattern: (shop}\n",
            1,
            "regular expression",
        ),
        ("topics: {a: {configs: {max.message.bytes: 27}}}\n", 1, "mirror"),
        ("topics: &a\n  b: *a\n", 2, "own anchor"),
        (&format!("a0: &a0 x\n{bomb}"), 8, "too large"),
    ] {
        let message = read(&[text]).err().expect(text);
        assert!(
            message.starts_with(&format!("0.yaml:{place}: ")) && message.contains(cause),
            "{text}: {message}"
        );
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn item_that_two_files_describe_differently_is_refused() {
    let message = read(&["topics: {a: {partitions: 1}}", "topics:\n  a: {partitions: 2}"])
        .err()
        .unwrap();
    assert_eq!(
        message,
        "1.yaml:2: The topic a is described otherwise at 0.yaml:1."
    );
}

#[test]
fn names_beyond_the_claim_are_named() {
    let text = "owns: a*\ntopics: {a: {}, b: {}}\napplications: {u: {produce: [a*, c]}}";
    let warnings = read(&[text]).unwrap().warnings;
    assert!(warnings.len() == 2 && warnings[0].contains("ACL on c") && warnings[1].contains("topic b"));
}

#[test]
fn short_form_gives_streams_its_own_names() {
    let files = read(&["applications: {app: {streams: totals, consume: shop.*}}"]).unwrap();
    let lines = writer::acls(&files.wanted.acls)
        .join("\n")
        .replace("allow: User:app, ", "");
    let expected = "group: totals, operations: [read, describe]\n\
        topic: shop.*, operations: [read, describe, describe-configs]\n\
        topic: totals-*, operations: [read, write, create, delete, describe, describe-configs]\n\
        transactional-id: totals-*, operations: [write, describe]";
    assert_eq!(lines, expected);
}
