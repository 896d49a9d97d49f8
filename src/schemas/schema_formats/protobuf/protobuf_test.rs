use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::super::Strictness::Lenient;
use super::super::tests::{PROTOBUF, kinds, kinds_if, parse, refusal};
use super::super::{Budget, Dependency, Schema, SchemaAge, SchemaType};

fn proto3(text: &str) -> Schema {
    parse(SchemaType::Protobuf, &format!("syntax = 'proto3'; {text}"))
}

#[test]
fn messages_keep_their_indexes_in_the_text() {
    let expected = r#"syntax = "proto2";
package a.b;

import "confluent/meta.proto";

option java_package = "x\ty";

message M {
  message First {
    extensions 10 to max;
  }
  map<string, First> by_name = 2 [(confluent.field_meta) = { doc: "d", params: { key: "k", value: "v" } }];
  message Second {
    reserved 1;
    reserved 3 to 5;
    reserved "gone";
  }
  optional group Part = 1 {
    required double d = 1 [default = -1500];
  }
"#;
    let canonical = parse(SchemaType::Protobuf, PROTOBUF).canonical();
    assert!(canonical.starts_with(expected), "{canonical}");
}

#[test]
fn a_text_and_its_descriptor_have_one_identity() {
    let optional = proto3("message M { optional int32 a = 1; oneof o { M b = 2; } map<int32, M> c = 3; }");
    for schema in [&parse(SchemaType::Protobuf, PROTOBUF), &optional] {
        let decoded = parse(SchemaType::Protobuf, &schema.serialized().unwrap());
        assert_eq!(decoded.identity(), schema.identity());
    }
    let as_java_prints_it = proto3(
        "message M { optional int32 a = 1; oneof o { .M b = 2; } repeated .M.CEntry c = 3;
           message CEntry { option map_entry = true; int32 key = 1; .M value = 2; } }",
    );
    assert_eq!(as_java_prints_it.identity(), optional.identity());
    let [one, two] = ["int32 a = 1; M b = 2;", ".M b = 2; int32 a = 1;"]
        .map(|text| proto3(&format!("message M {{ {text} }}")));
    assert_ne!(one.identity(), two.identity());
    assert_eq!(one.normalized(), two.normalized());
}

#[test]
fn a_descriptor_that_no_text_describes_is_refused() {
    let schema = parse(SchemaType::Protobuf, "message M { optional group G = 1 {} }");
    let mut bytes = BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap();
    let name_of_field = bytes.iter().position(|byte| *byte == b'g').unwrap();
    bytes[name_of_field] = b'h';
    assert!(refusal(SchemaType::Protobuf, &BASE64_STANDARD.encode(bytes)).contains("malformed"));
}

#[test]
fn an_option_without_a_definition_is_kept() {
    let schema = proto3("message M { int32 a = 1 [(confluent.field_meta) = { params: [{ key: 'a' }] }]; }");
    assert!(
        schema
            .canonical()
            .contains(r#"[(confluent.field_meta) = { params: [{ key: "a" }] }]"#)
    );
}

#[test]
fn every_built_in_file_can_be_imported() {
    let names = include_str!("built_in.txt")
        .lines()
        .filter_map(|line| line.strip_prefix("== "));
    let imports = String::from_iter(names.map(|name| format!("import '{}';", name.trim_end_matches(" =="))));
    proto3(&format!(
        "{imports} message M {{ google.type.Date a = 1; confluent.type.Decimal b = 2; }}"
    ));
}

#[test]
fn a_change_in_a_dependency_is_found() {
    let with = |text: &str| {
        let dependencies = [Dependency {
            name: "d.proto",
            text,
        }];
        let text = "syntax = 'proto3'; import 'd.proto'; message M { d.D d = 1; }";
        Schema::parse(SchemaType::Protobuf, text, &dependencies, SchemaAge::New).unwrap()
    };
    let descriptor = proto3("package d; message D { int32 a = 1; }")
        .serialized()
        .unwrap();
    let changed = with("syntax = 'proto3'; package d; message D { string a = 1; }");
    assert_eq!(kinds(&changed, &with(&descriptor)), "FIELD_SCALAR_KIND_CHANGED");
}

#[test]
fn invalid_files_are_refused() {
    for (text, why) in [
        ("import 'other.proto';", "not among the references"),
        ("message M {\n int32 a = 1 }", "line 2"),
        ("message M { Other a = 1; }", "not defined"),
        ("message M { int32 a = 1; int32 b = 1; }", "already used"),
        ("message M { int32 a = 2; reserved 1 to 3; }", "reserved"),
        ("message M {} enum M { A = 0; }", "already defined"),
        ("message M { required int32 a = 1; }", "proto3"),
        ("message M { map<float, M> a = 1; }", "keys"),
        ("enum E { A = 1; }", "must be 0"),
        ("option java_package = 1;", "not valid"),
    ] {
        let refusal = refusal(SchemaType::Protobuf, &format!("syntax = 'proto3'; {text}"));
        assert!(refusal.contains(why), "{text}: {refusal}");
    }
}

/// Each line has the body of the reader's message, that of the writer's, and the verdict.
const CHANGES: &str = "\
optional int64 renamed = 1; optional bytes c = 3; | optional E a = 1; optional bool b = 2; |
repeated bytes a = 1; | optional string a = 1; |
optional sint32 a = 1; | optional int32 a = 1; | FIELD_SCALAR_KIND_CHANGED
optional M a = 1; | optional int32 a = 1; | FIELD_KIND_CHANGED
optional M a = 1; | optional N a = 1; | FIELD_NAMED_TYPE_CHANGED
repeated int32 a = 1; | optional int32 a = 1; | FIELD_NUMERIC_LABEL_CHANGED
required int32 a = 1; | required int32 b = 2; | REQUIRED_FIELD_REMOVED REQUIRED_FIELD_ADDED
map<string, int64> renamed = 1; | map<string, int32> a = 1; |
map<string, M> a = 1; | map<string, int32> a = 1; | FIELD_KIND_CHANGED
 | message Inner {} | MESSAGE_REMOVED
oneof o { M a = 1; M b = 2; } | optional M a = 1; |
oneof o { M a = 1; M b = 2; } | optional M a = 1; optional M b = 2; | MULTIPLE_FIELDS_MOVED_TO_ONEOF
oneof o { M a = 1; M b = 2; } | oneof o { M a = 1; } optional M b = 2; | FIELD_MOVED_TO_EXISTING_ONEOF
oneof renamed { M a = 1; M b = 2; } | oneof o { M a = 1; M b = 2; } |
oneof o { M a = 1; } | oneof o { M a = 1; M b = 2; } | ONEOF_FIELD_REMOVED";

#[test]
fn changes_are_judged_by_the_language_guide() {
    let file = |body| {
        parse(
            SchemaType::Protobuf,
            &format!("message M {{ {body} }} message N {{}} enum E {{ A = 0; }}"),
        )
    };
    for line in CHANGES.lines() {
        let parts = Vec::from_iter(line.split('|').map(str::trim));
        let (reader, writer) = (file(parts[0]), file(parts[1]));
        assert_eq!(kinds(&reader, &writer), parts[2], "{line}");
        assert_eq!(kinds_if(Lenient, &reader, &writer), parts[2], "{line}");
    }
    assert_eq!(
        kinds(&proto3("package a;"), &proto3("package b;")),
        "PACKAGE_CHANGED"
    );
}

#[test]
fn only_a_lenient_comparison_lets_a_list_read_a_number_and_none_the_reverse() {
    let [one, list] = ["", "repeated"].map(|label| proto3(&format!("message M {{ {label} int64 a = 1; }}")));
    assert_eq!(kinds_if(Lenient, &list, &one), "");
    assert_eq!(kinds_if(Lenient, &one, &list), "FIELD_NUMERIC_LABEL_CHANGED");
    assert_eq!(kinds(&list, &one), "FIELD_NUMERIC_LABEL_CHANGED");
    let forward = list.incompatibilities(&one, false, &mut Budget::default().with(Lenient));
    assert_eq!(forward.unwrap().len(), 1);
}

#[test]
fn a_field_may_leave_its_oneof_only_by_the_strict_verdicts() {
    let old = proto3("message M { oneof o { M a = 1; M b = 2; } }");
    let new = proto3("message M { oneof o { M a = 1; } M b = 2; }");
    assert_eq!(kinds_if(Lenient, &new, &old), "ONEOF_FIELD_REMOVED");
    assert_eq!(kinds(&new, &old), "");
}
