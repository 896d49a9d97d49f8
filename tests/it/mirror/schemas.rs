//! The schemas that `kavka mirror` copies between the registries of two nodes.

use serde_json::{Value, json};

use crate::mirror::acls::create_topics;
use crate::schemas::registry::{Http, node_with_registry};
use crate::support::mirror::MirrorFile;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;

const NOT_PERMITTED: u32 = 42205;

fn urls(from: &Port, to: &Port) -> String {
    format!(
        "source.schema.registry.url=http://127.0.0.1:{from}\ndestination.schema.registry.url=http://127.0.0.1:{to}"
    )
}

#[track_caller]
pub fn ask(port: &Port, line: &str, body: Value) {
    let answer = Http::to(port).ask(line, &body);
    assert!(answer.get("error_code").is_none(), "{answer}");
}

#[track_caller]
pub fn register(port: &Port, subject: &str, name: &str) -> u64 {
    let answer = Http::to(port).register(subject, name);
    answer.as_u64().unwrap_or_else(|| panic!("{answer}"))
}

pub fn wait_until_equal(ports: [&Port; 2], subjects: &str) {
    let [mut one, mut other] = ports.map(Http::to);
    for subject in subjects.split(' ') {
        for target in [
            format!("/schemas?deleted=true&subjectPrefix={subject}"),
            format!("/config/{subject}?defaultToGlobal=true"),
        ] {
            wait_until(&target, || one.get(&target) == other.get(&target));
            assert_ne!(one.get(&target), json!([]));
        }
    }
}

#[test]
fn schemas_keep_their_ids_there_and_back() {
    let ((source, from), (node, to)) = (node_with_registry(&[]), node_with_registry(&[]));
    create_topics(&source, "orders stays");
    ask(&from, "PUT /config", json!({ "compatibility": "NONE" }));
    let subjects = "orders-value orders-shop.Refund shop.Shared :.eu:orders-value stays-value";
    for (index, subject) in subjects.split(' ').chain(["unrelated-value"]).enumerate() {
        register(&from, subject, &format!("First{index}"));
    }
    register(&from, "parts-value", "Part");
    let order = json!({
        "schema": r#"{"type":"record","name":"Order","fields":[{"name":"part","type":"Part"}]}"#,
        "references": [{ "name": "Part", "subject": "parts-value", "version": 1 }],
        "metadata": { "properties": { "owner": "shop" } },
        "ruleSet": { "domainRules": [{ "name": "sound", "kind": "CONDITION", "type": "CEL", "expr": "true" }] },
    });
    ask(&from, "POST /subjects/orders-value/versions", order);
    let key =
        json!({ "schemaType": "PROTOBUF", "schema": "syntax = 'proto3'; message Key { int32 id = 1; }" });
    ask(&from, "POST /subjects/orders-key/versions", key);
    ask(&from, "DELETE /subjects/orders-value/versions/1", Value::Null);
    ask(&from, "DELETE /subjects/orders-shop.Refund", Value::Null);
    ask(&from, "PUT /config/stays-value", json!({ "normalize": true }));
    let bare = Node::start(&[]);
    let words = ["No schema registry is found at the destination", "--accept-loss"];
    MirrorFile::new(&source, &bare, "").expect("check", 1, &words);
    MirrorFile::new(&source, &bare, "topics.exclude=_schemas").expect("check", 0, &[]);
    // Both registries are found without being named.
    let mut mirror = MirrorFile::new(&source, &node, "");
    mirror.expect("check", 0, &["6 subjects"]);
    assert_eq!(Http::to(&to).get("/subjects?deleted=true"), json!([]));

    mirror.start("run");
    wait_until_equal([&from, &to], subjects);
    assert_eq!(
        Http::to(&to).get("/subjects/unrelated-value/versions")["error_code"],
        40401
    );
    assert_eq!(Http::to(&to).get("/config")["compatibilityLevel"], "BACKWARD");
    assert_eq!(
        Http::to(&to).register("orders-value", "Early")["error_code"],
        NOT_PERMITTED
    );
    assert!(register(&to, "own-value", "Own") > 1_000_000);
    assert!(register(&to, ":.eu:own-value", "Own") > 1_000_000);
    ask(
        &from,
        "PUT /config/orders-key",
        json!({ "compatibility": "FULL" }),
    );
    register(&from, "shop.Shared", "Second");
    wait_until_equal([&from, &to], "orders-key shop.Shared");

    mirror.expect("promote --topics orders", 0, &[]);
    assert_eq!(register(&to, "shop.Shared", "First2"), 3);
    register(&to, "orders-value", "Third");
    register(&from, "stays-value", "Fourth");
    wait_until_equal([&from, &to], "stays-value");
    assert_eq!(Http::to(&to).get("/mode/stays-value")["mode"], "IMPORT");
    register(&to, "orders-value", "Fifth");
    let last = register(&to, "shop.Shared", "Sixth");

    mirror.start("reverse");
    wait_until_equal([&from, &to], subjects);
    assert_eq!(
        Http::to(&from).register("orders-value", "Early")["error_code"],
        NOT_PERMITTED
    );
    assert!(register(&from, "stays-value", "Seventh") > last + 500_000);
    wait_until_equal([&from, &to], "stays-value");
    mirror.kill();
    assert!(register(&to, "orders-value", "Last") > last + 1_500_000);
    mirror.expect("promote --reverse --topics orders", 0, &[]);
    wait_until_equal([&from, &to], "orders-value");
    register(&from, "orders-value", "Home");
}

#[test]
fn id_of_another_schema_holds_up_only_its_subject() {
    let ((mut source, from), (node, to)) = (node_with_registry(&[]), node_with_registry(&[]));
    create_topics(&source, "a b c");
    ask(&from, "PUT /config", json!({ "compatibility": "NONE" }));
    for name in ["a", "b", "c"] {
        register(&from, &format!("{name}-value"), name);
    }
    register(&to, "a-value", "Other");
    register(&to, "own-value", "Own");
    let half = format!("source.schema.registry.url=127.0.0.1:{from}");
    MirrorFile::new(&source, &node, &half).expect("check", 1, &["The id 1 means another"]);
    let mut mirror = MirrorFile::new(&source, &node, &urls(&from, &to));
    mirror.expect(
        "check",
        1,
        &[
            "a-value: The id 1 means another",
            "b-value: The id 2 means another",
            "2 problems",
        ],
    );
    mirror.start("run");
    mirror.wait_for("a-value and 1 more are not copied");
    wait_until_equal([&from, &to], "c-value");
    ask(&to, "DELETE /subjects/own-value", Value::Null);
    ask(&to, "DELETE /subjects/own-value?permanent=true", Value::Null);
    mirror.expect(
        "promote --topics a",
        1,
        &["The id 1 means another", "Nothing was promoted"],
    );
    wait_until_equal([&from, &to], "b-value");

    mirror.kill();
    source.kill();
    for _ in 0..2 {
        mirror.expect("promote --force --topics c", 0, &[]);
    }
    assert!(register(&to, "c-value", "Next") > 1_000_000);
    assert_eq!(Http::to(&to).get("/mode/b-value")["mode"], "IMPORT");
}

#[test]
fn one_registry_under_two_urls_stays_writable() {
    let ((source, port), (node, _unused)) = (node_with_registry(&[]), node_with_registry(&[]));
    create_topics(&source, "orders");
    register(&port, "orders-value", "Order");
    let mut mirror = MirrorFile::new(&source, &node, &(urls(&port, &port) + "/"));
    mirror.start("run");
    mirror.wait_for("lead to one schema registry");
    assert_eq!(
        Http::to(&port).get("/mode/orders-value?defaultToGlobal=true")["mode"],
        "READWRITE"
    );
}
