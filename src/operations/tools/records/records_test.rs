use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use serde_json::{Value, json};
use uuid::Uuid;

use super::query::Finding;
use super::*;
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_cluster_client::producer::Headers;
use kavka_concepts::TopicPartition;
use kavka_record::TimestampType;
use kavka_record::framing::SchemaId;
use kavka_registry::client::RegistryCallError;
use kavka_registry::{FoundSchema, SchemaChoice};
use kavka_schema_formats::SchemaAge::Stored;
use kavka_schema_formats::{Schema, SchemaType};

const AVRO: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
    {"name":"customer","type":["null","string"]},{"name":"tags","type":{"type":"array","items":"string"}}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; message A { int32 a = 1; } message B { string b = 1; }"#;
const FREE_FORM: &str =
    "import 'google/protobuf/struct.proto'; message M { optional google.protobuf.Value a = 1; }";
const GUID: Uuid = Uuid::from_u128(5);
const NULLS: &str = r#"{"type":"array","items":"null"}"#;
/// The order 21 of Ada, whose tags are in two blocks, which no encoder of ours would write.
const ORDER: &[u8] = b"\0\0\0\0\x01\x2a\x02\x06Ada\x02\x02x\x02\x02y\0";

fn catalog_counting(look_ups: Arc<AtomicUsize>) -> Catalog {
    Catalog::new(Ok(Box::new(move |id, _| {
        look_ups.fetch_add(1, Ordering::Relaxed);
        let wide;
        let (kind, text) = match id {
            SchemaId::Number(1) => (SchemaType::Avro, AVRO),
            SchemaId::Number(2) | SchemaId::Guid(GUID) => (SchemaType::Protobuf, PROTOBUF),
            SchemaId::Number(3) => (SchemaType::Avro, NULLS),
            SchemaId::Number(4) => return Err(RegistryCallError::Stopped),
            SchemaId::Guid(guid) if guid.is_max() => return Err(RegistryCallError::Stopped),
            SchemaId::Guid(_) => {
                return Err(RegistryCallError::Refused {
                    status: 404,
                    code: 40403,
                    message: String::new(),
                });
            }
            SchemaId::Number(6) => (SchemaType::Json, "{}"),
            SchemaId::Number(7) => (SchemaType::Protobuf, FREE_FORM),
            SchemaId::Number(8) => {
                let fields =
                    String::from_iter((2..3000).map(|n| format!("int32 a_long_name_of_field_{n} = {n};")));
                wide = format!("syntax = 'proto3'; message Wide {{ repeated Wide parts = 1; {fields} }}");
                (SchemaType::Protobuf, wide.as_str())
            }
            _ => return Err(RegistryCallError::Unusable("It is unknown.".to_owned())),
        };
        Ok(FoundSchema {
            schema: Schema::parse(kind, text, &[], Stored).unwrap(),
            bytes: text.len(),
            fingerprint: crc32c::crc32c(text.as_bytes()).into(),
            write_rule: None,
            is_encoded: false,
        })
    })))
}

fn catalog() -> Catalog {
    catalog_counting(Arc::default())
}

fn draft(key: Option<&[u8]>, value: &[u8]) -> Draft {
    Draft {
        parts: [key.map(Vec::from), Some(value.into())],
        headers: Vec::new(),
    }
}

fn with_record<T>(topic: &str, draft: &Draft, work: impl FnOnce(&ConsumerRecord<'_>) -> T) -> T {
    work(&ConsumerRecord {
        partition: &TopicPartition::new(topic, 3),
        offset: 7,
        timestamp: 1000,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: 0,
        delivery_count: None,
        doubt: None,
        fields: draft.record(0, &mut Headers::default()).raw(),
    })
}

fn line_of(topic: &str, draft: &Draft, decoder: &mut Decoder) -> String {
    let mut out = Vec::new();
    with_record(topic, draft, |record| {
        json_line::write(record, decoder, json_line::RecordBytes::Original, &mut out)
    })
    .unwrap();
    String::from_utf8(out).unwrap()
}

fn value_of(draft: &Draft, catalog: Catalog) -> Value {
    let line = line_of("t", draft, &mut Decoder::new([Format::Auto; 2], catalog));
    serde_json::from_str::<Value>(&line).unwrap()["value"].take()
}

fn judge(criteria: &Criteria<'_>, draft: &Draft) -> Finding {
    let query = Query::new(criteria, Format::Auto).unwrap();
    with_record("t", draft, |record| {
        query.judge(record, &mut Decoder::new([Format::Auto; 2], catalog()))
    })
}

fn payloads() -> impl Strategy<Value = Option<Vec<u8>>> {
    let framed = (0..8_u8, vec(0..9_u8, 0..7)).prop_map(|(id, body)| [vec![0, 0, 0, 0, id], body].concat());
    let json = r#"[ \n]?(\{ ?"é":\r?\n? ?(1.10|null|"\\ud800")\}|\[\]|"a"|null|1e999)[ \n]?"#;
    let lengths = prop_oneof![Just(2), Just(4), Just(8), 0..9_usize];
    let bytes = lengths.prop_flat_map(|length| vec(prop_oneof![Just(255), any::<u8>()], length));
    option::of(prop_oneof![
        framed,
        json.prop_map(String::into_bytes),
        bytes,
        Just(ORDER.to_vec())
    ])
}

proptest! {
    #[test]
    fn line_gives_the_same_bytes_again_without_a_registry(
        parts in [payloads(), payloads()],
        headers in vec((vec(any::<u8>(), 0..3), payloads()), 0..3),
        formats in [0..Format::ALL.len(), 0..Format::ALL.len()],
        topic in "t|t|t|__consumer_offsets|__remote_log_metadata",
    ) {
        let draft = Draft { parts, headers };
        let line = line_of(&topic, &draft, &mut Decoder::new(formats.map(|index| Format::ALL[index].0), catalog()));
        prop_assert!(line.trim_end_matches('\n').lines().count() == 1 && !line.contains('\r'));
        let read = json_line::read(&line, "t", &mut Catalog::of(Err(String::new()))).unwrap();
        prop_assert_eq!((read.draft, read.timestamp_ms, read.source), (draft, Some(1000), Some((topic, 3))));
    }

    #[test]
    fn any_text_has_tokens_and_fields(text in r#"[{}\[\]",:\\a é1.]{0,30}"#, path in "[a.]{0,4}") {
        let found = json_text::find_field(&text, &path, Some("1"));
        prop_assert!(found.is_none_or(|range| text[range].contains('1')));
        prop_assert!(json_line::read(&text, "t", &mut catalog()).is_err());
    }
}

#[test]
fn changed_data_is_encoded_and_other_blanks_change_nothing() {
    let original = draft(None, ORDER);
    let line = line_of("t", &original, &mut Decoder::new([Format::Auto; 2], catalog()));
    assert!(
        line.contains(r#""schema":1,"data":{"id":21,"customer":"Ada","tags":["x","y"]}"#),
        "{line}"
    );
    let read = |line: String| json_line::read(&line, "t", &mut catalog()).map(|read| read.draft);
    assert_eq!(read(line.replace(r#""id":"#, r#" "id" : "#)).unwrap(), original);
    let corrected = b"\0\0\0\0\x01\x2a\x02\x06Bob\x04\x02x\x02y\0";
    assert_eq!(read(line.replace("Ada", "Bob")).unwrap(), draft(None, corrected));
    assert!(
        read(line.replace("21", "true"))
            .unwrap_err()
            .to_string()
            .contains("id")
    );
}

#[test]
fn line_that_could_send_the_wrong_record_is_refused() {
    for line in [
        r#"{"key":"a"}"#,
        r#"{"kye":"a","value":"b"}"#,
        r#"{"value":{"id":7}}"#,
        r#"{"value":7}"#,
        r#"{"value":{"format":"int16","data":70000}}"#,
        r#"{"value":"7","deserialized":true}"#,
        r#"{"value":"a","transaction":"aborted"}"#,
        r#"{"value":"a","headers":[{"key":null}]}"#,
        Layout::Json.incomplete("A batch is invalid.").trim(),
    ] {
        assert!(json_line::read(line, "t", &mut catalog()).is_err(), "{line}");
    }
}

#[test]
fn what_jq_does_to_a_line_changes_no_bytes_or_is_refused() {
    let original = draft(
        Some(br#"{"id": 1.0, "a": "\u00fc"}"#),
        br#"{"id": 9007199254740993, "n": 1}"#,
    );
    let line = line_of("t", &original, &mut Decoder::new([Format::Auto; 2], catalog()));
    let read = |line: &str| json_line::read(line, "t", &mut catalog());
    let compact = line
        .replace(": ", ":")
        .replace("1.0", "1")
        .replace(r"\u00fc", "ü");
    assert_eq!(read(&compact).unwrap().draft, original);
    let rounded = compact.replace(":9007199254740993", ":9007199254740992");
    assert!(read(&rounded).unwrap_err().to_string().contains("rounded"));
    let edited = read(&compact.replace(r#""n":1"#, r#""n":2"#)).unwrap();
    assert_eq!(
        (&edited.draft.parts[0], edited.source.is_some()),
        (&original.parts[0], true)
    );
    assert_eq!(
        edited.draft.parts[1].as_deref(),
        Some(&br#"{"id":9007199254740993, "n":2}"#[..])
    );
    assert_eq!(read(&compact.replace("ü", "u")).unwrap().source, None);
}

#[test]
fn change_of_what_was_not_decoded_is_refused() {
    let line = line_of(
        "t",
        &draft(None, b"\0\0\0\0\x09{\"a\":1}"),
        &mut Decoder::new([Format::Auto; 2], catalog()),
    );
    for changed in [
        line.replace(r#""a":1"#, r#""a":2"#),
        line.replace(r#""view""#, r#""data":{"b":1},"view""#),
    ] {
        assert!(
            json_line::read(&changed, "t", &mut catalog())
                .unwrap_err()
                .to_string()
                .contains("was changed")
        );
    }
}

#[test]
fn header_may_name_the_schema() {
    let (mut draft, guid) = (Draft::default(), SchemaId::Guid(GUID));
    let encode = |draft: &mut Draft, id| {
        let encoding = Encoding::Schema(SchemaChoice {
            id,
            subject: None,
            message: Some("B".to_owned()),
        });
        draft
            .encode("t", Part::Value, r#"{"b":"x"}"#, &encoding, &mut catalog())
            .unwrap();
        let value = value_of(draft, catalog());
        assert_eq!(
            (&value["data"], &value["message"]),
            (&json!({"b": "x"}), &json!("B"))
        );
    };
    encode(&mut draft, guid);
    assert_eq!(
        (draft.parts[1].as_deref(), draft.headers.len()),
        (Some(&b"\x0a\x01x"[..]), 1)
    );
    encode(&mut draft, SchemaId::Number(2));
    assert!(draft.headers.is_empty());
}

#[test]
fn without_its_schema_a_record_shows_the_id_and_what_it_tells_by_itself() {
    for (bytes, view) in [
        (&b"\0\0\0\0\x09\0\x08\x05"[..], json!({"1": 5})),
        (b"\0\0\0\0\x09{\"a\":1}", json!({"a": 1})),
        (b"\0\0\0\0\x09[NaN]", json!(["NaN"])),
        (b"\0\0\0\0\x09\xff", Value::Null),
    ] {
        let value = value_of(&draft(None, bytes), Catalog::of(Err("There is none.".to_owned())));
        assert_eq!(
            [&value["schema"], &value["view"], &value["error"]],
            [&json!(9), &view, &json!("There is none.")]
        );
    }
}

#[test]
fn committed_offset_is_decoded() {
    let value = [&[0, 3][..], &42_i64.to_be_bytes(), &[0; 14]].concat();
    let draft = draft(Some(b"\0\x01\0\x01g\0\x01t\0\0\0\x02"), &value);
    let line = line_of(
        "__consumer_offsets",
        &draft,
        &mut Decoder::new([Format::Auto; 2], catalog()),
    );
    assert!(
        line.contains(r#"{"@type":"OffsetCommit","group":"g","topic":"t","partition":2}"#),
        "{line}"
    );
    assert!(line.contains(r#""offset":42"#), "{line}");
}

#[test]
fn look_ups_end_and_keys_do_not_use_up_those_of_values() {
    let look_ups = Arc::<AtomicUsize>::default();
    let mut catalog = catalog_counting(look_ups.clone());
    (10..500).for_each(|id| assert!(catalog.get(SchemaId::Number(id), "s", Part::Key).is_err()));
    assert!(catalog.get(SchemaId::Number(1), "s", Part::Value).is_ok());
    // After an outage, only what is known already is served.
    let found = [4, 2, 1].map(|id| catalog.get(SchemaId::Number(id), "s", Part::Value).is_ok());
    assert_eq!(
        (found, look_ups.load(Ordering::Relaxed)),
        ([false, false, true], 102)
    );
    catalog.renew();
    assert!(catalog.get(SchemaId::Number(2), "s", Part::Value).is_ok());
}

#[test]
fn small_records_cannot_decode_to_gigabytes() {
    let (nulls, mut decoder) = (
        draft(None, b"\0\0\0\0\x03\x80\x80\x18\0"),
        Decoder::new([Format::Auto; 2], catalog()),
    );
    let mut length = |record: &ConsumerRecord<'_>| decoder.decode(record, Part::Value)?.json.map(str::len);
    let lengths = Vec::from_iter((0..1000).filter_map(|_| with_record("t", &nulls, &mut length)));
    assert!(lengths[0] > 900_000 && lengths.len() < 100, "{}", lengths.len());
}

#[test]
fn key_header_field_and_time_match_as_a_whole() {
    let mut record = draft(
        Some(b"order-42"),
        br#"{"a.b": {"c": [{"d": 1.50}, {"d": "Z\u00fcrich"}]}, "e": null}"#,
    );
    record.headers = vec![(b"trace".to_vec(), Some(b"a=b".to_vec()))];
    let key = |key| Criteria {
        key: Some(key),
        ..Criteria::default()
    };
    let header = |header| Criteria {
        headers: vec![header],
        ..Criteria::default()
    };
    let field = |field| Criteria {
        fields: vec![field],
        ..Criteria::default()
    };
    let between = |since, until| Criteria {
        since_ms: Some(since),
        until_ms: Some(until),
        ..Criteria::default()
    };
    for criteria in [
        key("order-42"),
        header("trace"),
        header("trace=a=b"),
        between(1000, 1001),
    ]
    .into_iter()
    .chain(
        [
            "a.b.c.d=1.5",
            "$.a.b.c[].d == \"Z\\u00fcrich\"",
            "a.b.c.d=Zürich",
            "e=null",
        ]
        .map(field),
    ) {
        assert_eq!(judge(&criteria, &record), Finding::Match, "{criteria:?}");
    }
    for criteria in [
        key("order-4"),
        key("Order-42"),
        header("trace=a"),
        between(999, 1000),
        between(1001, 2000),
    ]
    .into_iter()
    .chain(["d=1.5", "a.b.c.d=1", "a.b.c.d=zürich", "a.b=null", "a.bc.d=1.5"].map(field))
    {
        assert_eq!(judge(&criteria, &record), Finding::NoMatch, "{criteria:?}");
    }
    assert_eq!(
        judge(&key("42"), &draft(Some(&42_i64.to_be_bytes()), b"")),
        Finding::Match
    );
    assert!(Query::new(&field("a!=1"), Format::Auto).is_err());
}

#[test]
fn record_that_cannot_be_decoded_is_not_denied() {
    let text = |text| Criteria {
        text: Some(text),
        ..Criteria::default()
    };
    let field = Criteria {
        fields: vec!["customer=Ada"],
        ..Criteria::default()
    };
    let (order, cut) = (draft(None, ORDER), draft(None, &ORDER[..12]));
    assert_eq!(
        [judge(&field, &order), judge(&text("21"), &order)],
        [Finding::Match, Finding::Match]
    );
    assert_eq!(
        [judge(&text("ada"), &cut), judge(&text("bob"), &order)],
        [Finding::Match, Finding::NoMatch]
    );
    assert!(matches!(
        judge(&field, &draft(None, b"\x08\x05")),
        Finding::Undecided(_)
    ));
    assert_eq!(judge(&field, &draft(None, b"plain text")), Finding::NoMatch);
    assert!(matches!(
        judge(&text("21"), &draft(Some(&ORDER[..12]), b"")),
        Finding::Undecided(_)
    ));
    for criteria in [field, text("21")] {
        assert!(matches!(judge(&criteria, &cut), Finding::Undecided(_)));
    }
}

#[test]
fn mistyped_field_is_named_and_an_amount_needs_no_zeros() {
    let unseen = |field| {
        let criteria = Criteria {
            fields: vec![field],
            ..Criteria::default()
        };
        let (query, mut decoder) = (
            Query::new(&criteria, Format::Auto).unwrap(),
            Decoder::new([Format::Auto; 2], catalog()),
        );
        assert_eq!(query.unseen_field(), None);
        let finding = with_record("t", &draft(None, br#"{"total":"3.90"}"#), |record| {
            query.judge(record, &mut decoder)
        });
        (finding, query.unseen_field().is_some())
    };
    let expected = [
        (Finding::Match, false),
        (Finding::NoMatch, false),
        (Finding::NoMatch, true),
    ];
    assert_eq!(["total=3.9", "total=4", "totl=3.90"].map(unseen), expected);
}

fn by_field(field: &str) -> Criteria<'_> {
    Criteria {
        fields: vec![field],
        ..Criteria::default()
    }
}

#[test]
fn number_and_guid_are_read_in_a_prefix_and_in_a_header() {
    for id in [b"\0\0\0\0\x02".to_vec(), [&[1][..], GUID.as_bytes()].concat()] {
        let (frame, body) = ([&id[..], b"\x02\x02"].concat(), b"\x0a\x01x");
        let (prefixed, mut headed) = (draft(None, &[&frame[..], body].concat()), draft(None, body));
        headed.headers.push((b"__value_schema_id".to_vec(), Some(frame)));
        for record in [prefixed, headed] {
            assert_eq!(value_of(&record, catalog())["data"], json!({"b": "x"}));
        }
    }
}

#[test]
fn bytes_that_only_look_like_a_guid_stay_plain_and_hide_no_schema() {
    let mut decoder = Decoder::new([Format::Auto; 2], catalog());
    for byte in 0..=255 {
        let line = line_of("t", &draft(None, &[1, byte].repeat(10)), &mut decoder);
        assert!(!line.contains("schema"), "{line}");
    }
    assert!(line_of("t", &draft(None, ORDER), &mut decoder).contains(r#""id":21"#));
    decoder.catalog.renew();
    let unanswered = draft(None, &[&[1][..], &[255; 16]].concat());
    assert!(line_of("t", &unanswered, &mut decoder).contains("has stopped"));
    assert!(
        decoder
            .catalog
            .get(SchemaId::Guid(GUID), "s", Part::Value)
            .is_ok()
    );
}

#[test]
fn schema_of_many_topics_counts_once() {
    let mut catalog = catalog();
    assert!((0..1100).all(|n| {
        catalog
            .get(SchemaId::Number(3), &n.to_string(), Part::Value)
            .is_ok()
    }));
}

#[test]
fn what_cannot_be_encoded_alike_is_shown_and_found_as_a_view() {
    for (bytes, view, field) in [
        (&b"\0\0\0\0\x02\x08\x05"[..], json!({"a": 5}), "a=5"),
        (b"\0\0\0\0\x02", json!({"a": 0}), "a=0"),
        (
            b"\0\0\0\0\x06{\"a\":[NaN, -Infinity,\"a NaN\"]}",
            json!({"a": ["NaN", "-Infinity", "a NaN"]}),
            "a=NaN",
        ),
        (
            b"\0\0\0\0\x07\0\x0a\x09\x11\0\0\0\0\0\0\xf8\x7f",
            json!({"a": "NaN"}),
            "a=NaN",
        ),
    ] {
        let record = draft(None, bytes);
        assert_eq!(value_of(&record, catalog())["view"], view);
        assert_eq!(judge(&by_field(field), &record), Finding::Match);
        assert_eq!(judge(&by_field("a=1"), &record), Finding::NoMatch);
    }
    for bytes in [
        &b"\0\0\0\0\x02\x0a\x01x"[..],
        b"\0\0\0\0\x02\x02\x08",
        b"\0\0\0\0\x06[NaN",
    ] {
        let value = value_of(&draft(None, bytes), catalog());
        assert!(value["view"].is_null() && value["error"].is_string(), "{value}");
    }
}

#[test]
fn few_fields_of_a_wide_message_are_always_shown_and_found() {
    let record = draft(None, b"\0\0\0\0\x08\0\x10\x07");
    assert_eq!(value_of(&record, catalog())["data"]["a_long_name_of_field_3"], 0);
    let mut decoder = Decoder::new([Format::Auto; 2], catalog());
    let queries = ["a_long_name_of_field_2=7", "a_long_name_of_field_3=0"];
    let queries = queries.map(|field| Query::new(&by_field(field), Format::Auto).unwrap());
    with_record("t", &record, |record| {
        for query in queries.iter().cycle().take(1200) {
            assert_eq!(query.judge(record, &mut decoder), Finding::Match);
            let json = decoder.decode(record, Part::Value).unwrap().json.unwrap();
            assert!(json.contains(r#"field_2":7"#));
        }
    });
    let many = draft(
        None,
        &[&b"\0\0\0\0\x08\0"[..], &b"\x0a\x02\x10\x07".repeat(50)].concat(),
    );
    assert_eq!(
        value_of(&many, catalog())["data"]["parts"][49],
        json!({"a_long_name_of_field_2": 7})
    );
    assert_eq!(
        judge(&by_field("parts.a_long_name_of_field_9=0"), &many),
        Finding::Match
    );
    let by_text = |text| {
        judge(
            &Criteria {
                text: Some(text),
                ..Criteria::default()
            },
            &many,
        )
    };
    assert_eq!(["7", "Ada"].map(by_text), [Finding::Match, Finding::NoMatch]);
    assert!(matches!(by_text("field_9"), Finding::Undecided(_)));
}
