//! The checks and sample schemas that the tests of all formats and the fuzz target share.

use super::{Budget, Schema, SchemaAge, SchemaType, decode_raw_protobuf, rough_fingerprint};

/// Checks all that must hold for any text, and returns the schema if the text is a valid new one.
pub fn check_text(kind: SchemaType, text: &str) -> Option<Schema> {
    let fingerprint = rough_fingerprint(kind, text);
    let parse = |text: &str, age: SchemaAge| Schema::parse(kind, text, &[], age);
    let stored = parse(text, SchemaAge::Stored);
    let Ok(schema) = parse(text, SchemaAge::New) else {
        // A text that is valid only as a stored schema must at least print without a panic.
        let _ = stored.map(|stored| {
            (
                stored.normalized(),
                stored.identity(),
                stored.unordered(),
                stored.serialized(),
            )
        });
        return None;
    };
    let _ = (schema.check_defaults(), schema.unordered());
    let (canonical, normalized) = (schema.canonical(), schema.normalized());
    assert_eq!(
        stored.ok().map(|stored| stored.canonical()).as_ref(),
        Some(&canonical),
        "{text}"
    );
    let serialized = schema.serialized();
    for form in [Some(&canonical), Some(&normalized), serialized.as_ref()]
        .into_iter()
        .flatten()
    {
        assert_eq!(rough_fingerprint(kind, form), fingerprint, "{text}\n{form}");
    }
    // Parsing a printed form must lead to the same forms.
    let reparse = |text: &str| parse(text, SchemaAge::Stored).map_err(|why| why.to_string());
    let forms = reparse(&canonical).map(|again| (again.canonical(), again.identity(), again.normalized()));
    assert_eq!(
        forms,
        Ok((canonical, schema.identity(), normalized.clone())),
        "{text}"
    );
    assert_eq!(
        reparse(&normalized).map(|again| again.normalized()),
        Ok(normalized),
        "{text}"
    );
    let with_itself = schema.incompatibilities(&schema, true, &mut Budget::default());
    // Aliases can make a field of Avro ambiguous in its own record.
    if !text.contains("aliases")
        && let Ok(incompatibilities) = with_itself
    {
        assert!(incompatibilities.is_empty(), "{text}");
    }
    Some(schema)
}

/// For each format, a schema with most kinds of values.
pub const SAMPLES: [(SchemaType, &str); 3] = [
    (
        SchemaType::Avro,
        r#"{"type":"record","name":"shop.Order","fields":[{"name":"id","type":"long"},
  {"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}},
    {"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]},"default":"PAID"}]}}},
  {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"},"default":1},
  {"name":"raw","type":"bytes","default":"\u00ff"},
  {"name":"tags","default":{},"type":{"type":"map","values":["null","boolean","double","string","Item",
    {"type":"int","logicalType":"date"},{"type":"array","items":"float"},
    {"type":"fixed","name":"Id","size":16,"logicalType":"uuid"},
    {"type":"fixed","name":"Span","size":12,"logicalType":"duration"}]}},
  {"name":"more","type":["null","string",{"type":"map","values":"int"}],"default":null},
  {"name":"next","type":["null","Order"],"default":null}]}"#,
    ),
    (
        SchemaType::Protobuf,
        r#"syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
  import "google/protobuf/duration.proto"; import "google/protobuf/struct.proto";
  import "google/protobuf/wrappers.proto"; import "google/type/date.proto";
  import "confluent/type/decimal.proto";
  message Order {
    int64 order_id = 1; map<sint32, State> states = 2; repeated Item items = 3;
    oneof payer { string name = 4; Order parent = 5; } repeated sfixed32 codes = 6;
    google.protobuf.Timestamp at = 7; google.protobuf.Duration span = 8; google.protobuf.Value extra = 9;
    google.protobuf.UInt64Value count = 10; google.type.Date day = 11; confluent.type.Decimal price = 12;
    message Item { optional float weight = 1; bytes raw = 2; repeated bool flags = 3 [packed = false]; }
  }
  enum State { NEW = 0; PAID = 1; }"#,
    ),
    (
        SchemaType::Json,
        r##"{"type":"object","required":["id"],"additionalProperties":false,"properties":{
  "id":{"type":"integer","minimum":1},"code":{"type":"string","pattern":"^\\d+[\\w-]*$","maxLength":5},
  "price":{"multipleOf":0.01,"exclusiveMaximum":99.5},"next":{"$ref":"#"},
  "tags":{"uniqueItems":true,"contains":{"const":1}},"state":{"enum":["NEW","PAID"]},
  "one":{"oneOf":[{"type":"number"},{"type":"integer"}]},
  "unchecked":{"not":{"anyOf":[{"pattern":"(?=a)"},{"format":"email"}]}}},
  "patternProperties":{"^x":{"if":{"type":"string"},"then":{"minLength":2}}},
  "dependencies":{"price":["code"]}}"##,
    ),
];

/// Checks all that must hold for any bytes, taken both as a record and as its JSON.
pub fn check_record(schema: &Schema, bytes: &[u8]) {
    let read = |json: &str| {
        assert!(!json.contains(['\n', '\r']), "{json}");
        serde_json::from_str::<serde_json::Value>(json).ok()
    };
    let encode = |json: &str, message| {
        let encoded = schema.encode(json, message).map_err(|why| why.to_string());
        encoded.map(|encoded| [encoded.message_indexes, encoded.body].concat())
    };
    let (mut raw, mut json, mut again) = (String::new(), String::new(), String::new());
    let has_indexes = true;
    assert!(
        decode_raw_protobuf(bytes, has_indexes, &mut raw).is_err() || read(&raw).is_some(),
        "{raw}"
    );
    // Taken as JSON, the bytes may be refused, but must not cause a panic.
    let _ = encode(&String::from_utf8_lossy(bytes), None);
    let view = super::Reading {
        only_defaults: Some(&[]),
        is_view: true,
    };
    raw.clear();
    if schema.decode_with(bytes, view, &mut raw).is_ok() {
        assert!(schema.kind() == SchemaType::Json || read(&raw).is_some(), "{raw}");
    }
    let check = |bytes: &[u8]| schema.check(bytes, usize::MAX).0.map_err(|why| why.to_string());
    let (checked, decoded) = (check(bytes), schema.decode(bytes, &mut json));
    if let (Ok(()), Err(why)) = (&checked, &decoded) {
        // Only the limits of the JSON may keep a record that fits from being shown.
        let limits = ["decimal", "JSON", "nested", "too much work"];
        assert!(limits.iter().any(|word| why.to_string().contains(word)), "{why}");
    }
    let Ok(message) = decoded else {
        return;
    };
    let has_unknown_fields = schema.kind() == SchemaType::Protobuf && json.contains("\"@unknown\":");
    match schema.kind() {
        SchemaType::Avro => assert_eq!(checked, Ok(()), "{json}"),
        // The check also takes a group in the place of a message, which is shown as unknown.
        SchemaType::Protobuf => {}
        SchemaType::Json => assert_eq!(checked.is_ok(), encode(&json, None).is_ok(), "{json}"),
    }
    // A record that can be decoded must keep its value if it is encoded and decoded again.
    let value = read(&json);
    match encode(&json, message) {
        Ok(encoded) => {
            assert_eq!(schema.decode(&encoded, &mut again).ok(), Some(message), "{json}");
            assert_eq!(read(&again), value);
            assert!(has_unknown_fields || check(&encoded).is_ok(), "{json}");
            assert_eq!(encode(&again, message), Ok(encoded), "{json}");
        }
        // A JSON Schema is not checked on reading.
        Err(why) => assert!(schema.kind() == SchemaType::Json, "{json}: {why}"),
    }
}
