use std::sync::Arc;

use super::*;
use crate::records::Marker;
use kavka_security::acl::AclOperation;

/// A registry whose records are applied at once.
#[derive(Default)]
struct Topic {
    state: State,
    records: Vec<StoreRecord>,
    caller: Caller,
}

impl Topic {
    fn append(&mut self, key: &str, value: Option<&str>) {
        self.apply(StoreRecord {
            key: key.into(),
            value: value.map(Into::into),
        });
    }

    fn apply(&mut self, record: StoreRecord) {
        self.state.apply(&record.key, record.value.as_deref());
        self.records.push(record);
    }

    /// `line` is the method and the target. An error is returned as its code.
    fn ask(&mut self, line: &str, body: Value) -> Value {
        let (method, target) = line.split_once(' ').unwrap();
        let request = ApiRequest {
            method: method.parse().unwrap(),
            target: target.to_owned(),
            body: body.to_string().into(),
            is_forwarded: false,
        };
        let decide = |call| {
            Decider {
                state: &self.state,
                defaults: &Defaults::default(),
                call: &call,
            }
            .decide()
        };
        match Call::new(&request, self.caller.clone()).and_then(decide) {
            Ok(Outcome { records, response }) => {
                records.into_iter().for_each(|record| self.apply(record));
                serde_json::from_slice(&response.body).unwrap_or_default()
            }
            Err(error) => json!(error.code as u16),
        }
    }

    fn get(&mut self, target: &str) -> Value {
        self.ask(&format!("GET {target}"), Value::Null)
    }

    fn delete(&mut self, target: &str) -> Value {
        self.ask(&format!("DELETE {target}"), Value::Null)
    }

    /// Returns the id, or the code of the error.
    fn register(&mut self, subject: &str, body: Value) -> Value {
        let answer = self.ask(&format!("POST /subjects/{subject}/versions"), body);
        answer.get("id").unwrap_or(&answer).clone()
    }

    /// What a new instance reads after compaction, when the tombstones are gone too.
    fn compacted(&self) -> Self {
        let mut replay = Self::default();
        for (index, record) in self.records.iter().enumerate() {
            if record.value.is_some()
                && self.records[index + 1..]
                    .iter()
                    .all(|later| later.key != record.key)
            {
                replay.apply(record.clone());
            }
        }
        let marker = json!(Marker {
            highest_ids: self.state.highest_lost_ids(),
            ..Marker::default()
        });
        replay
            .state
            .apply(crate::records::MARKER_KEY, Some(marker.to_string().as_bytes()));
        replay
    }
}

/// A record with these fields. One whose name begins with `d` has a default.
fn avro(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.starts_with('d') {
        true => json!({ "name": name, "type": "int", "default": 0 }),
        false => json!({ "name": name, "type": "int" }),
    };
    let schema =
        json!({ "type": "record", "name": "R", "fields": Value::from_iter(fields.iter().map(field)) });
    json!({ "schema": schema.to_string() })
}

fn with(mut body: Value, fields: Value) -> Value {
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    body
}

#[test]
fn one_schema_has_one_id_in_any_spelling_and_under_any_subject() {
    let mut topic = Topic::default();
    assert_eq!(
        topic.register(
            "a%2Fb+c",
            json!({ "schema": r#"{ "type": "string" }"#, "new": 1 })
        ),
        1
    );
    assert_eq!(
        topic.register(
            "other",
            json!({ "schema": r#""string""#, "metadata": {}, "id": -1 })
        ),
        1
    );
    assert_eq!(
        topic.register("other", json!({ "schema": r#"{"type":"string"}"# })),
        1
    );
    assert_eq!(topic.get("/subjects"), json!(["a/b+c", "other"]));
    assert_eq!(topic.get("/subjects/other/versions/"), json!([1]));
    let schema = topic.get("/schemas/ids/1?fetchMaxId=true&subject=");
    assert_eq!(
        (&schema["schema"], &schema["maxId"], schema.get("schemaType")),
        (&json!("\"string\""), &json!(1), None)
    );
    let by_guid = format!("/schemas/guids/{}", schema["guid"].as_str().unwrap());
    assert_eq!(topic.get(&by_guid)["schema"], schema["schema"]);
    assert_eq!(
        topic.get(&(by_guid + "/ids")),
        json!([{ "context": ".", "id": 1 }])
    );
    assert_eq!(
        topic.get("/schemas/ids/1/versions?offset=1"),
        json!([{ "subject": "other", "version": 1 }])
    );
    for (target, code) in [
        ("/schemas/ids/2", 40403),
        ("/subjects/none/versions/1", 40401),
        ("/subjects/other/versions/2", 40402),
        ("/subjects/other/versions/0", 42202),
        ("/subjects/a%00/versions", 42208),
        ("/config/other", 40408),
        ("/mode/other", 40409),
        ("/associations/resources/-/x", 404),
    ] {
        assert_eq!(topic.get(target), code, "{target}");
    }
    assert_eq!(topic.register("x", json!({ "schema": "{" })), 42201);
    assert_eq!(
        topic.register("x", json!({ "schema": "{}", "schemaType": "XML" })),
        42201
    );
}

#[test]
fn each_level_compares_with_its_versions_in_its_directions() {
    // The versions have the fields [a] and [da], where `da` is `a` with a default.
    let with_default =
        |fields: &[&str]| json!({ "schema": avro(fields)["schema"].as_str().unwrap().replace("da", "a") });
    for (level, without_a, with_b) in [
        ("NONE", true, true),
        ("BACKWARD", true, false),
        ("FORWARD", true, true),
        ("FORWARD_TRANSITIVE", false, true),
        ("FULL", true, false),
        ("FULL_TRANSITIVE", false, false),
    ] {
        let mut topic = Topic::default();
        topic.register("s", avro(&["a"]));
        assert_eq!(topic.register("s", with_default(&["da"])), 2);
        topic.ask("PUT /config", json!({ "compatibility": level.to_lowercase() }));
        for (body, expected) in [(avro(&[]), without_a), (avro(&["a", "b"]), with_b)] {
            let verdict = topic.ask(
                "POST /compatibility/subjects/s/versions?verbose=true",
                body.clone(),
            );
            assert_eq!(verdict["is_compatible"], expected, "{level} {body}");
            assert_eq!(verdict["messages"] == json!([]), expected);
            assert_eq!(
                topic.compacted().register("s", body),
                if expected { 3 } else { 409 }
            );
        }
    }
}

#[test]
fn deleted_id_is_never_given_again_and_compaction_changes_nothing() {
    let mut topic = Topic::default();
    topic.register("s", avro(&[]));
    topic.register("s", avro(&["d"]));
    assert_eq!(topic.delete("/subjects/s/versions/2?permanent=true"), 40407);
    assert_eq!(topic.delete("/subjects/s/versions/latest"), 2);
    assert_eq!(topic.delete("/subjects/s/versions/2"), 40406);
    assert!(topic.get("/schemas/ids/2").is_object());
    assert_eq!(topic.ask("POST /subjects/s/versions", avro(&["d"]))["version"], 3);
    assert_eq!(topic.delete("/subjects/s?permanent=true"), 40405);
    assert_eq!(topic.delete("/subjects/s"), json!([1, 3]));
    assert_eq!(topic.delete("/subjects/s"), 40404);
    assert_eq!(topic.compacted().get("/subjects"), json!([]));
    assert_eq!(topic.get("/subjects?deletedOnly=true"), json!(["s"]));
    assert_eq!(topic.delete("/subjects/s?permanent=true"), json!([1, 2, 3]));
    let mut replay = topic.compacted();
    assert_eq!(
        (replay.records.len(), replay.get("/schemas/ids/2")),
        (0, json!(40403))
    );
    assert_eq!(replay.register("s", avro(&["other"])), 3);
}

#[test]
fn referenced_version_stays_as_long_as_an_id_needs_it() {
    let mut topic = Topic::default();
    let referrer = json!({ "schema": r#"["null","R"]"#, "references": [{ "name": "R", "subject": "r", "version": -1 }] });
    assert_eq!(topic.register(":.c:s", referrer.clone()), 42201);
    topic.register(":.c:r", avro(&[]));
    assert_eq!(topic.register(":.c:s", referrer), 2);
    assert_eq!(
        topic.get("/contexts/c/subjects/s/versions/1")["references"][0]["version"],
        1
    );
    assert_eq!(topic.get("/subjects/:.c:r/versions/1/referencedby"), json!([2]));
    assert_eq!(
        topic.get("/subjects/:.c:s/versions/1")["references"][0]["subject"],
        ":.c:r"
    );
    assert_eq!(topic.delete("/subjects/:.c:r"), 42206);
    topic.delete("/subjects/:.c:s");
    assert_eq!(topic.delete("/subjects/:.c:r"), json!([1]));
    assert_eq!(topic.delete("/subjects/:.c:r?permanent=true"), 42206);
}

#[test]
fn context_has_its_own_ids_and_settings() {
    let mut topic = Topic::default();
    assert_eq!(
        [
            topic.register("a", avro(&["a"])),
            topic.register(":.c:s", avro(&["c"]))
        ],
        [1, 1]
    );
    assert_eq!(topic.get("/contexts"), json!([".", ".c"]));
    assert_eq!(topic.get("/subjects?subjectPrefix=:.c:"), json!([":.c:s"]));
    assert_eq!(topic.get("/subjects?subjectPrefix="), json!(["a"]));
    let in_context = topic.get("/contexts/.c/schemas/ids/1");
    assert!(in_context == topic.get("/schemas/ids/1?subject=s") && in_context != topic.get("/schemas/ids/1"));
    topic.ask("PUT /config/:.c:", json!({ "compatibility": "NONE" }));
    assert_eq!(
        topic.get("/config/:.c:s?defaultToGlobal=true")["compatibilityLevel"],
        "NONE"
    );
    assert_eq!(topic.get("/config")["compatibilityLevel"], "BACKWARD");
    assert_eq!(topic.delete("/contexts/c"), 42211);
    assert_eq!(
        topic.ask("PUT /config", json!({ "defaultRuleSet": { "domainRules": [1] } })),
        42203
    );
}

#[test]
fn modes_forbid_changes_or_take_given_ids() {
    let mut topic = Topic::default();
    topic.register("s", avro(&[]));
    assert_eq!(topic.register("t", with(avro(&["a"]), json!({ "id": 7 }))), 42205);
    topic.ask("PUT /mode", json!({ "mode": "READONLY" }));
    assert_eq!(
        [
            topic.register("s", avro(&[])),
            topic.register("s", avro(&["d"])),
            topic.delete("/subjects/s")
        ],
        [1, 42205, 42205]
    );
    assert_eq!(topic.ask("PUT /mode", json!({ "mode": "IMPORT" })), 42205);
    topic.ask("PUT /mode/t", json!({ "mode": "IMPORT" }));
    for (fields, id, expected) in [
        (["a"], 7, 7),
        (["b"], 7, 42205),
        (["b"], 1, 42205),
        (["b"], -1, 42205),
        (["b"], 5, 5),
    ] {
        assert_eq!(
            topic.register("t", with(avro(&fields), json!({ "id": id, "version": id }))),
            expected
        );
    }
    assert_eq!(topic.get("/subjects/t/versions"), json!([5, 7]));
    topic.ask("PUT /mode", json!({ "mode": "READONLY_OVERRIDE" }));
    assert_eq!(topic.delete("/subjects/t"), 42205);
    topic.delete("/mode");
    assert_eq!(topic.register("s", avro(&["d"])), 8);
}

#[test]
fn metadata_makes_another_id_but_serializers_find_the_schema_without_it() {
    let mut topic = Topic::default();
    let contract = json!({ "metadata": { "properties": { "owner": "x" } }, "ruleSet": { "domainRules": [{ "name": "r" }] } });
    assert_eq!(
        [
            topic.register("s", avro(&[])),
            topic.register("s", contract.clone())
        ],
        [1, 2]
    );
    let found = topic.compacted().get("/subjects/s/metadata?key=owner&value=x");
    assert_eq!(
        (&found["metadata"], &found["ruleSet"]),
        (&contract["metadata"], &contract["ruleSet"])
    );
    assert_eq!(topic.ask("POST /subjects/s", avro(&[]))["id"], 2);
    assert_eq!(topic.register("t", avro(&[])), 1);
    let mut padded = with(avro(&[]), contract);
    padded["metadata"]["sensitive"] = json!([]);
    assert_eq!(topic.register("u", padded), 2);
}

#[test]
fn topic_of_karapace_is_served_and_its_schemas_are_found_again() {
    let mut topic = Topic::default();
    for line in include_str!("../../../tests/golden/schemas-karapace.tsv").lines() {
        let (key, value) = line.split_once('\t').unwrap();
        topic.append(key, Some(value));
    }
    assert_eq!(topic.state.skipped, 0);
    assert_eq!(
        topic.get("/subjects"),
        json!(["address", "eu/orders ü-value", "j-value", "p-value", "parcel"])
    );
    assert_eq!(
        topic.get("/config/j-value"),
        json!({ "compatibilityLevel": "NONE" })
    );
    for version in topic.get("/schemas?deleted=true").as_array().unwrap() {
        // The blank keeps the texts from being equal.
        let schema = format!(" {}", version["schema"].as_str().unwrap());
        let body = json!({ "schema": schema, "schemaType": version["schemaType"], "references": version["references"] });
        assert_eq!(
            topic.register(&format!("copy-{}", version["id"]), body),
            version["id"],
            "{version}"
        );
    }
    assert_eq!(topic.register("new", avro(&[])), 9);
}

#[test]
fn foreign_record_keeps_its_fields_and_is_deleted_under_each_spelling_of_its_key() {
    let mut topic = Topic::default();
    let value = r#"{"subject":"s","version":1,"id":4,"ts":[1, 2],"schemaType":"XML","schema":"<a/>","deleted":false}"#;
    for key in [
        r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":3}"#,
    ] {
        topic.append(key, Some(value));
    }
    topic.append(r#"{"keytype":"CONTEXT","context":".x","magic":0}"#, Some("{}"));
    assert_eq!(
        (
            topic.get("/schemas/ids/4")["schemaType"].clone(),
            topic.state.skipped
        ),
        (json!("XML"), 1)
    );
    topic.delete("/subjects/s/versions/1");
    let rewritten: Value =
        serde_json::from_slice(topic.records.last().unwrap().value.as_ref().unwrap()).unwrap();
    assert_eq!(
        rewritten,
        with(serde_json::from_str(value).unwrap(), json!({ "deleted": true }))
    );
    topic.delete("/subjects/s/versions/1?permanent=true");
    assert_eq!(topic.compacted().get("/subjects?deleted=true"), json!([]));
}

#[test]
fn caller_sees_and_changes_only_the_subjects_of_its_topics() {
    struct WriterOfOrders;
    impl Permissions for WriterOfOrders {
        fn allow(&self, operation: AclOperation, topic: Option<&str>) -> bool {
            topic == Some("orders") && matches!(operation, AclOperation::Write | AclOperation::Describe)
        }
    }
    let mut topic = Topic::default();
    topic.register("secret-value", avro(&["hush"]));
    let by_guid = format!(
        "GET /schemas/guids/{}",
        topic.get("/schemas/ids/1")["guid"].as_str().unwrap()
    );
    topic.ask("PUT /config/orders-key", json!({ "alias": "secret-value" }));
    topic.caller = Some(Arc::new(WriterOfOrders));
    assert_eq!(topic.register("orders-value", avro(&[])), 2);
    assert_eq!(topic.get("/subjects"), json!(["orders-value"]));
    assert!(!topic.get("/schemas").to_string().contains("hush"));
    let body = with(
        avro(&[]),
        json!({ "mode": "IMPORT", "references": [{ "name": "R", "subject": "secret-value", "version": 1 }] }),
    );
    for line in [
        "GET /schemas/ids/1?subject=orders-value",
        &by_guid,
        "GET /subjects/secret-value/versions/1",
        "GET /subjects/orders-key/versions/1",
        "GET /subjects/secret-value/versions",
        "GET /subjects/secret-value/metadata",
        "GET /config/secret-value",
        "POST /subjects/secret-value",
        "POST /subjects/secret-value/versions",
        "POST /subjects/orders-value/versions",
        "POST /compatibility/subjects/secret-value/versions",
        "DELETE /subjects/orders-value",
        "DELETE /subjects/orders-value/versions/1",
        "DELETE /contexts/c",
        "DELETE /config",
        "DELETE /mode",
        "PUT /config/orders-value",
        "PUT /mode/orders-value",
    ] {
        assert_eq!(topic.ask(line, body.clone()), 40301, "{line}");
    }
}

proptest::proptest! {
    #[test]
    fn replay_after_compaction_gives_the_same_answers(steps in proptest::collection::vec((0..7, 0..2, 0..4usize), 0..40)) {
        let (mut topic, mut texts) = (Topic::default(), std::collections::BTreeMap::new());
        for (kind, subject, number) in steps {
            let permanent = kind % 2 == 0;
            let answer = match kind {
                0 | 1 => topic.delete(&format!("/subjects/s{subject}?permanent={permanent}")),
                2 | 3 => topic.delete(&format!("/subjects/s{subject}/versions/{number}?permanent={permanent}")),
                _ => topic.ask(&format!("POST /subjects/s{subject}/versions"), avro(&[&format!("d{number}")])),
            };
            if let Some(id) = answer["id"].as_i64() {
                assert_eq!(*texts.entry(id).or_insert(number), number);
            }
            let mut replay = topic.compacted();
            assert_eq!(replay.get("/schemas?deleted=true"), topic.get("/schemas?deleted=true"));
            topic = if number == 0 { replay } else { topic };
        }
    }
}

#[test]
fn version_that_a_former_registry_has_cleared_does_not_come_back() {
    let mut topic = Topic::default();
    topic.register("s", avro(&[]));
    topic.register("s", avro(&["d"]));
    topic.delete("/subjects/s");
    topic.append(
        r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#,
        Some("{}"),
    );
    assert_eq!(topic.register("s", avro(&["a"])), 3);
    assert_eq!(topic.delete("/subjects/s"), json!([1]));
    assert_eq!(topic.compacted().get("/subjects"), json!([]));
}

#[test]
fn stored_config_with_rules_that_would_not_be_applied_forbids_new_versions() {
    let mut topic = Topic::default();
    let config = r#"{"compatibilityLevel":"NONE","defaultRuleSet":{"domainRules":[{"name":"encrypt"}]}}"#;
    topic.append(r#"{"keytype":"CONFIG","magic":0}"#, Some(config));
    assert_eq!(topic.register("s", avro(&[])), 42205);
    topic.delete("/config");
    assert_eq!(topic.compacted().register("s", avro(&[])), 1);
}
