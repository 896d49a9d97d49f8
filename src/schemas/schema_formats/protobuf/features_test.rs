use crate::SchemaAge::New;
use crate::SchemaType::Protobuf;
use crate::test_support::check_record;
use crate::tests::{EDITION, kinds, mutate, parse, refusal};
use crate::{Dependency, Schema};

fn edition(text: &str) -> Schema {
    parse(Protobuf, &format!("edition = '2023'; {text}"))
}

fn importing(text: &str, body: &str) -> Result<Schema, String> {
    let own = format!("edition = '2024'; import 'd'; message Own {{ {body} }}");
    Schema::parse(Protobuf, &own, &[Dependency { name: "d", text }], New).map_err(|why| why.to_string())
}

#[test]
fn a_text_its_descriptor_and_generated_code_have_one_identity() {
    let schema = parse(Protobuf, EDITION);
    let decoded = parse(Protobuf, &schema.serialized().unwrap());
    assert_eq!(decoded.normalized(), schema.normalized());
    let stripped = parse(
        Protobuf,
        &EDITION
            .replace("enforce_naming_style: STYLE_LEGACY", "")
            .replace("option features.(pb.go).api_level = API_OPEN;", ""),
    );
    assert_eq!(stripped.identity(), schema.identity());
    for line in [
        "edition = \"2024\";",
        "option features.(pb.go).api_level = API_OPEN;",
        "local enum E {",
        "reserved gone;",
    ] {
        assert!(decoded.canonical().contains(line), "{line}");
    }
}

#[test]
fn features_decide_the_bytes_also_in_a_dependency() {
    let schema = parse(Protobuf, EDITION);
    let json = r#"{"a":0,"b":0,"c":[1,2],"d":["ONE"],"e":{},"f":{"1":{}}}"#;
    let bytes = b"\x08\0\x18\x01\x18\x02\x22\x01\x01\x2b\x2c\x32\x04\x08\x01\x12\0";
    assert_eq!(schema.encode(json, None).unwrap().body, bytes);
    for text in [EDITION, &schema.serialized().unwrap()] {
        let outer = importing(text, "M m = 1;").unwrap();
        assert_eq!(
            outer.encode(&format!("{{\"m\":{json}}}"), None).unwrap().body[2..],
            *bytes
        );
        assert!(importing(text, "E e = 1;").err().unwrap().contains("local"));
    }
}

#[test]
fn a_number_that_a_closed_enum_lacks_is_an_unknown_field() {
    let (schema, mut json) = (parse(Protobuf, EDITION), String::new());
    let bytes = b"\0\x22\x03\x01\x09\0\x3a\x04\x08\x01\x10\x09\x3a\x04\x08\x02\x10\x01\x40\x01\x40\x09";
    schema.decode(bytes, &mut json).unwrap();
    assert_eq!(
        json,
        r#"{"b":0,"c":[],"d":["ONE","ZERO"],"f":{},"g":{"2":"ONE"},"h":"ONE","@unknown":"IAk6BAgBEAlACQ=="}"#
    );
    assert!(schema.encode(r#"{"h":1}"#, None).is_ok() && schema.encode(r#"{"h":9}"#, None).is_err());
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..1000 {
        check_record(&schema, &mutate(&mut random, bytes));
    }
}

#[test]
fn an_edition_is_compared_by_what_its_features_mean() {
    let old = parse(
        Protobuf,
        "message M { required int32 a = 1; optional group G = 2 {} }",
    );
    let same = edition(
        "message M { int32 a = 1 [features.field_presence = LEGACY_REQUIRED];
           message G {} G g = 2 [features.message_encoding = DELIMITED]; }",
    );
    assert_eq!(kinds(&same, &old) + &kinds(&old, &same), "");
    let plain = edition("message M { int32 a = 1; message G {} G g = 2; }");
    assert_eq!(kinds(&same, &plain), "REQUIRED_FIELD_ADDED FIELD_KIND_CHANGED");
}

#[test]
fn what_editions_forbid_is_refused() {
    for (body, why) in [
        ("optional int32 a = 1;", "in place of"),
        ("repeated int32 a = 1 [packed = true];", "in place of"),
        ("int32 a = 1 [features.field_presence = IMPLICT];", "this value"),
        ("option features.field_presence = IMPLICIT;", "this value"),
        ("M a = 1 [features.field_presence = IMPLICIT];", "such a field"),
        (
            "int32 a = 1 [features.field_presence = IMPLICIT, default = 1];",
            "no default",
        ),
        (
            "int32 a = 1 [features.repeated_field_encoding = EXPANDED];",
            "such a field",
        ),
        (
            "map<int32, M> a = 1 [features.message_encoding = DELIMITED];",
            "only a message",
        ),
        ("enum E { A = 1; }", "must be 0"),
        ("export message N {}", "Syntax error"),
    ] {
        let refusal = refusal(Protobuf, &format!("edition = '2023'; message M {{ {body} }}"));
        assert!(refusal.contains(why), "{body}: {refusal}");
    }
    assert!(refusal(Protobuf, "edition = '2026';").contains("2023 or 2024"));
}

#[test]
fn features_outlast_a_reference_to_an_older_descriptor_proto() {
    let older = "package google.protobuf; message FieldOptions { optional bool packed = 2; }";
    let schema = importing(older, "int32 a = 1 [features.field_presence = IMPLICIT];").unwrap();
    let (text, dependencies) = (
        schema.serialized().unwrap(),
        [Dependency {
            name: "d",
            text: older,
        }],
    );
    let decoded = Schema::parse(Protobuf, &text, &dependencies, New).unwrap();
    assert!(decoded.canonical().contains("IMPLICIT"));
}

#[test]
fn a_tag_from_an_option_import_makes_another_schema() {
    let [plain, tagged] = ["", "[(confluent.field_meta).tags = 'PII']"].map(|tag| {
        let head = "edition = '2024'; import option 'confluent/meta.proto';";
        parse(Protobuf, &format!("{head} message M {{ string a = 1 {tag}; }}")).identity()
    });
    assert_ne!(plain, tagged);
}
