use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::SchemaAge::{New, Stored};
use super::test_support::check_text;
use super::*;

const AVRO: &str = r#"{"type":"record","name":"a.R","doc":"d","aliases":["Q"],"x":{"b":1.50,"a":[]},"fields":[
  {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"},"default":"B"},
  {"name":"f","type":{"type":"fixed","name":"F","namespace":"b","size":4},"order":"ignore"},
  {"name":"n","type":["null","R",{"type":"array","items":"E"}],"default":null},
  {"name":"m","type":{"type":"map","values":{"type":"long","logicalType":"time-micros"}},"default":{"k":1}}]}"#;

const JSON: &str = r##"{"$id":"http://h/a","type":"object","required":["a"],"additionalProperties":false,
  "properties":{"a":{"$ref":"#/$defs/d"},"b":{"enum":[1,"x",null]},"c":{"type":"array","items":{"$ref":"#"}}},
  "patternProperties":{"^x":{"not":{"const":2.0}}},"dependencies":{"a":["b"]},"if":{"minProperties":2},"then":true,
  "$defs":{"d":{"oneOf":[{"type":"integer","minimum":1,"multipleOf":2},{"type":"string","maxLength":3}]}}}"##;

pub(super) const PROTOBUF: &str = r#"syntax = "proto2"; package a.b; import "confluent/meta.proto";
  option java_package = "x\ty";
  message M {
    message First { extensions 10 to max; }
    map<string, First> by_name = 2 [(confluent.field_meta) = { doc: "d" params { key: "k" value: "v" } }];
    message Second { reserved 1, 3 to 5; reserved "gone"; }
    optional group Part = 1 { required double d = 1 [default = -1.5e3]; }
    oneof choice { E e = 4 [default = TWO]; bytes raw = 3 [default = "\x00\377", json_name = "r"]; }
    extend First { repeated sint32 more = 0x10 [packed = true]; }
  }
  enum E { option allow_alias = true; ONE = 1; TWO = -2; UNO = 1 [deprecated = true]; }
  service S { rpc Call(stream M) returns (M.First) { option idempotency_level = IDEMPOTENT; } }"#;

pub(super) const EDITION: &str = r#"edition = "2024"; import option "google/protobuf/go_features.proto";
  option features = { message_encoding: DELIMITED enforce_naming_style: STYLE_LEGACY };
  option features.(pb.go).api_level = API_OPEN;
  message M {
    int32 a = 1 [default = 7]; int32 b = 2 [features.field_presence = IMPLICIT];
    repeated int32 c = 3 [features.repeated_field_encoding = EXPANDED]; repeated E d = 4; N e = 5;
    map<int32, N> f = 6 [features.repeated_field_encoding = EXPANDED]; map<int32, E> g = 7; E h = 8;
    export message N { reserved gone; }
  }
  local enum E { option features.enum_type = CLOSED; ZERO = 0; ONE = 1; }"#;

pub(super) fn parse(kind: SchemaType, text: &str) -> Schema {
    check_text(kind, text)
        .unwrap_or_else(|| panic!("{text}: {:?}", Schema::parse(kind, text, &[], New).err()))
}

pub(super) fn refusal(kind: SchemaType, text: &str) -> String {
    Schema::parse(kind, text, &[], New).err().expect(text).to_string()
}

/// The kinds of the incompatibilities, with spaces between them.
pub(super) fn kinds(reader: &Schema, writer: &Schema) -> String {
    kinds_if(Strictness::Strict, reader, writer)
}

pub(super) fn kinds_if(strictness: Strictness, reader: &Schema, writer: &Schema) -> String {
    let messages = reader
        .incompatibilities(writer, true, &mut Budget::default().with(strictness))
        .unwrap();
    Vec::from_iter(messages.iter().map(|message| message.split('\'').nth(1).unwrap())).join(" ")
}

pub(super) fn mutate(random: &mut fastrand::Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..3) {
        let (at, from) = (random.usize(..bytes.len()), random.usize(..bytes.len()));
        let piece = Vec::from_iter(bytes[from..].iter().take(random.usize(1..20)).copied());
        match random.u8(..4) {
            0 => bytes[at] = piece[0],
            1 => bytes[at] ^= 1 << random.u8(..7),
            2 => drop(bytes.splice(at..at, piece)),
            _ => drop(bytes.drain(at..(at + piece.len()).min(bytes.len()))),
        }
    }
    bytes
}

#[test]
fn mutated_schemas_keep_all_promises() {
    let mut random = fastrand::Rng::with_seed(1);
    for (kind, text) in [
        (SchemaType::Avro, AVRO),
        (SchemaType::Json, JSON),
        (SchemaType::Protobuf, PROTOBUF),
        (SchemaType::Protobuf, EDITION),
    ] {
        let original = parse(kind, text);
        let descriptor = original
            .serialized()
            .map(|text| BASE64_STANDARD.decode(text).unwrap());
        for round in 0..300 {
            let text = match &descriptor {
                Some(bytes) if round % 2 == 0 => BASE64_STANDARD.encode(mutate(&mut random, bytes)),
                _ => String::from_utf8_lossy(&mutate(&mut random, text.as_bytes())).into_owned(),
            };
            if let Some(changed) = check_text(kind, &text) {
                kinds(&changed, &original);
                kinds(&original, &changed);
            }
        }
    }
}

#[test]
fn deep_schemas_work_up_to_a_bound_and_are_refused_beyond_it() {
    let avro = [r#"{"type":"array","items":"#, r#""int""#, r#""long""#, "}"];
    let json = [r#"{"not":"#, r#"{"minimum":1}"#, r#"{"minimum":2}"#, "}"];
    let items = [r#"{"items":"#, r#"{"minimum":1}"#, r#"{"minimum":2}"#, "}"];
    let protobuf = [
        "message M {",
        "optional int32 a = 1;",
        "optional bytes a = 1;",
        "}",
    ];
    for (kind, [open, one, two, close], depth) in [
        (SchemaType::Avro, avro, 200),
        (SchemaType::Json, json, 199),
        (SchemaType::Json, items, 199),
        (SchemaType::Protobuf, protobuf, 40),
    ] {
        let nested = |core, depth| open.repeat(depth) + core + &close.repeat(depth);
        let (first, second) = (parse(kind, &nested(one, depth)), parse(kind, &nested(two, depth)));
        assert_ne!(kinds(&first, &second) + &kinds(&second, &first), "");
        let too_deep = nested(one, 20_000);
        assert!(check_text(kind, &too_deep).is_none());
        assert!(matches!(
            Schema::parse(kind, &too_deep, &[], Stored),
            Err(SchemaError::TooLarge(_))
        ));
    }
    let option = format!("option (a) = {};", "{a:".repeat(20_000));
    assert!(refusal(SchemaType::Protobuf, &option).contains("nested"));
    assert!(refusal(SchemaType::Json, &" ".repeat(SCHEMA_BYTES_MAX + 1)).contains("longer"));
}

#[test]
fn schemas_of_two_types_are_incompatible() {
    let (avro, json) = (parse(SchemaType::Avro, AVRO), parse(SchemaType::Json, JSON));
    assert_eq!(
        avro.incompatibilities(&json, true, &mut Budget::default())
            .unwrap()
            .len(),
        1
    );
    assert_eq!(SchemaType::from_name("JSON"), Some(SchemaType::Json));
}
