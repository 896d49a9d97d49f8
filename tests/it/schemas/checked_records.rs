//! A broker checks the records that it is sent against their schemas.

use bytes::Bytes;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::produce_response::PartitionProduceResponse;
use kavka_record::compression::Compression;
use kavka_record::varint::put_varlong;
use kavka_record::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use super::registry::{Http, LoneRegistry, node_with_registry};
use crate::diagnosis::Operator;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::tool;
use crate::support::topic::{self, PRODUCE, now_ms, produce_request};

const ALL_IN_FULL: (&str, &str) = ("kavka.schema.check.values.full", "*");
const NO_SCHEMA: &str = "The value names no schema, neither in a prefix nor in a header.";

fn client_with_topics(node: &Node, names: &[&str]) -> Client {
    let mut client = Client::connect(node.address());
    for name in names {
        topic::create(&mut client, name, 1, &[]);
    }
    client
}

/// `kind` is a primitive type of Avro. Returns the id.
fn register(http: &mut Http, subject: &str, kind: &str) -> u32 {
    let schema = json!({ "schema": json!(kind).to_string() });
    let answer = http.ask(&format!("POST /subjects/{subject}/versions"), &schema);
    answer["id"].as_u64().unwrap_or_else(|| panic!("{answer}")) as u32
}

fn framed(id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// An Avro string after the prefix.
fn string(id: u32, text: &[u8]) -> Vec<u8> {
    let mut value = framed(id, &[]);
    put_varlong(&mut value, text.len() as i64);
    [&value[..], text].concat()
}

fn batch(compression: Compression, values: &[Vec<u8>]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        compression,
        ..BatchOptions::default()
    });
    for value in values {
        builder.append(now_ms(), None, Some(value), &[]);
    }
    builder.build().unwrap()
}

fn plain(values: &[Vec<u8>]) -> Bytes {
    batch(Compression::None, values)
}

/// Retries like a producer, since a look-up may take over a second on a busy machine.
fn send(client: &mut Client, topic: &str, records: Bytes) -> PartitionProduceResponse {
    let (request, mut answer) = (
        produce_request(topic, 0, -1, records),
        PartitionProduceResponse::default(),
    );
    wait_until("the broker has looked up the schemas", || {
        answer = client.call(PRODUCE, &request).responses[0].partition_responses[0].clone();
        answer.error_code != ErrorCode::NotEnoughReplicas.code()
    });
    answer
}

/// Returns the offset.
#[track_caller]
fn passes(client: &mut Client, topic: &str, records: Bytes) -> i64 {
    let answer = send(client, topic, records);
    assert_eq!(answer.error_code, 0, "{topic}: {answer:?}");
    answer.base_offset
}

#[track_caller]
fn is_refused(client: &mut Client, topic: &str, records: Bytes, index: usize, words: &str) {
    let answer = send(client, topic, records);
    assert_eq!(
        answer.error_code,
        ErrorCode::InvalidRecord.code(),
        "{topic}: {answer:?}"
    );
    let [error] = answer.record_errors.try_into().unwrap();
    let reason = error.batch_index_error_message.unwrap();
    assert!(
        error.batch_index == index as i32 && reason.contains(words),
        "{}: {reason:?}",
        error.batch_index
    );
}

#[test]
fn bad_key_or_value_is_named_and_nothing_of_its_batch_is_stored() {
    let (node, port) = node_with_registry(&[ALL_IN_FULL, ("kavka.schema.check.keys.id", "keyed")]);
    let (mut http, client) = (Http::to(&port), &mut client_with_topics(&node, &["t", "keyed"]));
    let id = register(&mut http, "t-value", "string");
    let good = string(id, b"good");
    for (bad, words) in [
        (b"<html>".to_vec(), NO_SCHEMA),
        (
            string(77, b"a"),
            "the schema 77, which is not in the subject t-value.",
        ),
        (
            good[..good.len() - 1].to_vec(),
            "The value does not fit its schema 1.",
        ),
    ] {
        is_refused(client, "t", plain(&[good.clone(), bad, good.clone()]), 1, words);
    }
    assert_eq!(passes(client, "t", plain(&[good])), 0);

    let tombstone = |key: &[u8]| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(now_ms(), Some(key), None, &[]);
        builder.build().unwrap()
    };
    is_refused(client, "keyed", tombstone(b"raw"), 0, "The key names no schema");
    // Only the id of a key is checked here, and the subject must have it.
    let key = tombstone(&framed(id, b"no string"));
    is_refused(client, "keyed", key.clone(), 0, "not in the subject keyed-key.");
    assert_eq!(register(&mut http, "keyed-key", "string"), id);
    assert_eq!(passes(client, "keyed", key), 0);
}

#[test]
fn large_record_and_long_batch_are_checked_also_if_they_are_compressed_anew() {
    let (node, port) = node_with_registry(&[ALL_IN_FULL]);
    let (mut http, client) = (Http::to(&port), &mut Client::connect(node.address()));
    for name in ["producer", "lz4"] {
        topic::create(client, name, 1, &[("compression.type", name)]);
        let id = register(&mut http, &format!("{name}-value"), "string");
        let mut stored = Vec::new();
        // The first is too much work for a thread that serves clients. The second is inflated in pieces.
        for (count, size) in [(60, 100_000), (1, 300_000)] {
            let good = vec![string(id, &vec![b'a'; size]); count];
            let mut bad = good.clone();
            bad[count - 1][size] = 0xff;
            is_refused(
                client,
                name,
                batch(Compression::Zstd, &bad),
                count - 1,
                "does not fit",
            );
            passes(client, name, batch(Compression::Zstd, &good));
            stored.extend(good);
        }
        let records = topic::read_all(node.address(), name, 0);
        assert!(records.into_iter().map(|it| it.value.unwrap()).eq(stored));
    }
}

#[test]
fn counting_stores_the_record_and_the_tools_name_its_writer() {
    let node = Node::start(&[]);
    let (operator, client) = (Operator::at(&node), &mut client_with_topics(&node, &["t"]));
    let alter = "--alter --broker-defaults --add-config kavka.schema.check";
    let misspelled = tool::run(node.address(), &format!("configs {alter}.value.count=t"));
    let is_explained = misspelled
        .stderr
        .contains("is not one of the lists of checked topics");
    assert!(misspelled.code != 0 && is_explained, "{misspelled:?}");

    operator.run("configs", &format!("{alter}.values.count=t"));
    wait_until("the writer is listed", || {
        passes(client, "t", plain(&[b"<html>".to_vec()]));
        let listed = tool::run(node.address(), "clients --unfit t").stdout;
        listed
            .lines()
            .any(|line| line.contains("kavka-it") && line.contains(NO_SCHEMA))
    });
    operator.sees("unfit_records", "The client kavka-it");
    assert_eq!(
        topic::value_of(&topic::read_all(node.address(), "t", 0)[0]),
        "<html>"
    );
}

#[test]
fn broker_without_a_registry_has_producers_retry_until_one_runs_beside_it() {
    let node = Node::start(&[("kavka.schema.check.values.full", "t")]);
    let client = &mut client_with_topics(&node, &["t", "unchecked"]);
    let good = plain(&[string(1, b"good")]);
    let [mut request, other] = ["t", "unchecked"].map(|name| produce_request(name, 0, -1, good.clone()));
    request.topic_data.extend(other.topic_data);
    let response = client.call(PRODUCE, &request);
    let [checked, unchecked] = [0, 1].map(|index| &response.responses[index].partition_responses[0]);
    assert_eq!(
        [checked.error_code, unchecked.error_code],
        [ErrorCode::NotEnoughReplicas.code(), 0]
    );
    let message = checked.error_message.as_deref().unwrap();
    assert!(message.contains("The schema 1 cannot be looked up"), "{message}");
    let operator = Operator::at(&node);
    operator.sees("schemas_unavailable", "The schema registry fails broker 1.");

    let registry = LoneRegistry::start(&node, &[]);
    assert_eq!(register(&mut Http::to(&registry.1), "t-value", "string"), 1);
    assert_eq!(passes(client, "t", good), 0);
    is_refused(client, "t", plain(&[string(2, b"a")]), 0, "not in the subject");
    is_refused(client, "t", plain(&[string(1, &[0xff])]), 0, "does not fit");
    operator.sees_it_go("schemas_unavailable");
}

fn idempotent(base_sequence: i32, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence,
        ..BatchOptions::default()
    });
    builder.append(now_ms(), None, value, &[]);
    builder.build().unwrap()
}

#[test]
fn retry_of_a_batch_that_was_stored_before_the_check_began_is_acknowledged() {
    let node = Node::start(&[]);
    let client = &mut client_with_topics(&node, &["t"]);
    let stored = idempotent(0, Some(b"<html>"));
    assert_eq!(passes(client, "t", stored.clone()), 0);
    let alter = "configs --alter --broker-defaults --add-config kavka.schema.check.values.id=t";
    tool::run(node.address(), alter);
    wait_until("the check begins", || {
        send(client, "t", plain(&[b"<html>".to_vec()])).error_code != 0
    });
    assert_eq!(passes(client, "t", stored), 0);
    is_refused(client, "t", idempotent(1, Some(b"<html>")), 0, NO_SCHEMA);
}

/// The log would take any sequence number from a producer that it does not know yet.
#[test]
fn batch_does_not_overtake_one_that_waits_for_the_registry() {
    let node = Node::start(&[ALL_IN_FULL]);
    let client = &mut client_with_topics(&node, &["t"]);
    let value = string(1, b"a");
    for (base_sequence, value) in [(0, Some(&value[..])), (1, None)] {
        let response = client.call(
            PRODUCE,
            &produce_request("t", 0, -1, idempotent(base_sequence, value)),
        );
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, ErrorCode::NotEnoughReplicas.code(), "{base_sequence}");
    }
}

#[test]
fn id_passes_by_an_alias_a_context_a_header_and_a_softly_deleted_version() {
    let (node, port) = node_with_registry(&[ALL_IN_FULL]);
    let client = &mut client_with_topics(&node, &["real", "alias", "soft", "team"]);
    let mut http = Http::to(&port);
    let id = register(&mut http, "real-value", "string");
    let good = plain(&[string(id, b"good")]);

    is_refused(
        client,
        "alias",
        good.clone(),
        0,
        "not in the subject alias-value.",
    );
    http.ask("PUT /config/alias-value", &json!({ "alias": "real-value" }));
    passes(client, "alias", good.clone());

    register(&mut http, "soft-value", "string");
    assert_eq!(http.ask("DELETE /subjects/soft-value", &Value::Null), json!([1]));
    passes(client, "soft", good.clone());

    // The context gives the same number to another schema.
    assert_eq!(register(&mut http, ":.team:team-value", "boolean"), id);
    passes(client, "team", plain(&[framed(id, &[1])]));
    is_refused(client, "team", good, 0, "does not fit");

    let version = http.get("/subjects/real-value/versions/1");
    let guid = uuid::Uuid::try_parse(version["guid"].as_str().unwrap()).unwrap();
    let header = [&[1][..], guid.as_bytes()].concat();
    let with_header = |payload: &[u8]| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(
            now_ms(),
            None,
            Some(payload),
            &[(b"__value_schema_id", Some(&header))],
        );
        builder.build().unwrap()
    };
    passes(client, "real", with_header(b"\x02a"));
    is_refused(client, "real", with_header(b"\x04a"), 0, "does not fit");
}
