use super::super::SchemaAge::{New, Stored};
use super::super::tests::{kinds, parse, refusal};
use super::super::{Budget, Dependency, Schema, SchemaType, rough_fingerprint};

fn avro(text: &str) -> Schema {
    parse(SchemaType::Avro, &text.replace('\'', "\""))
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

#[test]
fn the_canonical_text_is_that_of_java() {
    for (text, canonical) in [
        ("{'type': 'string', 'name': 'dropped'} // comment", "'string'"),
        (
            "{'p':[1e2,1e7,0.00010],'type':'int'}",
            "{'type':'int','p':[100.0,1.0E7,1.0E-4]}",
        ),
        (
            "{'fields':[{'type':{'type':'fixed','size':1,'name':'F','namespace':'a'},'name':'f'},
              {'name':'g','type':'a.F','order':'ascending'}],'name':'a.R','type':'record'}",
            "{'type':'record','name':'R','namespace':'a','fields':[{'name':'f','type':\
             {'type':'fixed','name':'F','size':1}},{'name':'g','type':'F'}]}",
        ),
    ] {
        assert_eq!(avro(text).canonical(), canonical.replace('\'', "\""));
    }
    assert_eq!(
        avro("{'type':'int','b':1,'a':2}").normalized(),
        r#"{"type":"int","a":2,"b":1}"#
    );
    let [one, two] = ["a", "b"].map(|name| avro(&record("R", &format!("{{'name':'{name}','type':'int'}}"))));
    let fingerprint = |schema: Schema| rough_fingerprint(SchemaType::Avro, &schema.canonical());
    assert_ne!(fingerprint(one), fingerprint(two));
}

#[test]
fn a_referenced_type_stays_a_name() {
    let text = r#"{"type":"fixed","name":"a.F","size":1}"#;
    let dependencies = [
        Dependency { name: "a.F", text },
        Dependency { name: "copy", text },
    ];
    let schema = Schema::parse(SchemaType::Avro, r#"[ "null", "a.F" ]"#, &dependencies, New).unwrap();
    assert_eq!(schema.canonical(), r#"["null","a.F"]"#);
    assert_eq!(kinds(&schema, &avro(text)), "");
}

#[test]
fn invalid_schemas_are_refused_and_defaults_are_checked_apart() {
    let bad_default = record("R", "{'name':'a','type':'int','default':'x'}").replace('\'', "\"");
    for (text, why) in [
        ("'Other'", "Undefined name"),
        ("['int','int']", "Duplicate in union"),
        ("[[]]", "Nested union"),
        ("[\n'int',]", "not valid JSON near line 2, column"),
        (&record("1R", ""), "Illegal name"),
    ] {
        assert!(
            refusal(SchemaType::Avro, &text.replace('\'', "\"")).contains(why),
            "{text}"
        );
    }
    assert!(Schema::parse(SchemaType::Avro, &bad_default, &[], Stored).is_ok());
    let flaw = avro(&bad_default).check_defaults().unwrap_err();
    assert!(flaw.to_string().contains("Invalid default"));
}

#[test]
fn resolution_follows_the_specification() {
    let (empty, with_a) = (record("R", ""), record("R", "{'name':'a','type':'int'}"));
    let symbols = |more| format!("{{'type':'enum','name':'E','symbols':['A'{more}}}");
    let list = |of| {
        record(
            "L",
            &format!("{{'name':'n','type':['null','L']}},{{'name':'v','type':'{of}'}}"),
        )
    };
    for (reader, writer, expected) in [
        ("'double'", "['int','float']", ""),
        ("'int'", "'long'", "TYPE_MISMATCH"),
        ("['null','int']", "'string'", "MISSING_UNION_BRANCH"),
        (&empty, &with_a, ""),
        (&with_a, &empty, "READER_FIELD_MISSING_DEFAULT_VALUE"),
        (
            &record("R", "{'name':'b','type':'long','aliases':['a']}"),
            &with_a,
            "",
        ),
        (&record("Q", ""), &empty, "NAME_MISMATCH"),
        (
            &format!("[{with_a}]"),
            &empty,
            "MISSING_UNION_BRANCH READER_FIELD_MISSING_DEFAULT_VALUE",
        ),
        (&symbols("]"), &symbols(",'B']"), "MISSING_ENUM_SYMBOLS"),
        (&symbols("],'default':'A'"), &symbols(",'B']"), ""),
        (&list("long"), &list("int"), ""),
        (&list("int"), &list("long"), "TYPE_MISMATCH"),
    ] {
        assert_eq!(
            kinds(&avro(reader), &avro(writer)),
            expected,
            "{reader} reads {writer}"
        );
    }
    let messages = avro(&with_a)
        .incompatibilities(&avro(&empty), false, &mut Budget::default())
        .unwrap();
    assert!(
        messages[0].contains("'/fields/0', a field of the old schema"),
        "{messages:?}"
    );
}

#[test]
fn shared_types_are_compared_once() {
    let doubling = |leaf: &str| {
        let first = record("T0", &format!("{{'name':'a','type':'{leaf}'}}"));
        let next = |inner, level: usize| {
            let fields = format!(
                "{{'name':'a','type':[{inner}]}},{{'name':'b','type':['T{}']}}",
                level - 1
            );
            record(&format!("T{level}"), &fields)
        };
        avro(&(1..45).fold(first, next))
    };
    assert_eq!(kinds(&doubling("long"), &doubling("int")), "");
    assert_ne!(kinds(&doubling("int"), &doubling("long")), "");
}

#[test]
fn type_without_a_namespace_is_not_taken_for_its_namesake() {
    let fields = "{'name':'x','type':{'type':'fixed','name':'F','namespace':'','size':1}},
                  {'name':'y','type':{'type':'fixed','name':'F','size':2}}";
    let [one, other] = [".F", "a.F"].map(|name| {
        avro(&record(
            "a.R",
            &format!("{fields},{{'name':'z','type':'{name}'}}"),
        ))
    });
    assert_ne!(one.identity(), other.identity());
    assert_eq!(avro(&one.canonical()).identity(), one.identity());
}
