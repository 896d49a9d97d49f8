use super::super::SchemaAge::New;
use super::super::clock::{date_of, seconds_of};
use super::super::test_support::{SAMPLES, check_record};
use super::super::tests::mutate;
use super::super::{Dependency, Schema, SchemaType, decode_raw_protobuf};
use super::*;

/// What fastavro and Google's library wrote with the samples, and its JSON.
const RECORDS: [(&str, &str); 2] = [
    (
        "////////////AQQE+zIAAgUCAP7/mseZg6KEBwL/EgJ6BAAAAAAAAPh/AmEGBsOpCgJkCoy1AgJmDALNzMw9AAJpDgABAgMEBQYH\
         CAkKCwwNDg8CcxABAAAAAgAAALwLAAACbgACYgIBAngEAAAAAAAA8D8ABAIMc3RyaW5nAgACAgABAAAEAgJrAgAA",
        r#"{"id":-9223372036854775808,"items":[{"price":"-12.30","state":"NEW"},{"price":"0.05","state":"PAID"}],
        "at":"9999-12-31T23:59:59.999999Z","raw":"/w==","tags":{"z":{"double":"NaN"},"a":{"string":"é\n"},
        "d":{"int":"2024-02-29"},"f":[0.1],"i":{"Id":"00010203-0405-0607-0809-0a0b0c0d0e0f"},
        "s":{"Span":"P1M2DT3.004S"},"n":null,"b":true,"x":1.0},"more":{"map":{"string":1}},"next":{"id":1,
        "items":[],"at":"1969-12-31T23:59:59.999999Z","raw":"","tags":{},"more":{"k":1},"next":null}}"#,
    ),
    (
        "AAj7//////////8BEgQIARAAGgwNAAAAABIB/xgBGAAaACIAMggBAAAA/v///zoLCMDjga8GEICcnDlCCxCAtsqR/v////8BSiMq\
         IQofCgFrEhoyGAoJEQAAAAAAAPg/CgIIAAoDGgF4CgIgAVILCP///////////wFaBwjoDxACGB1iCAoCBM4QBBgC+AcF",
        r#"{"order_id":"-5","states":{"-1":"NEW"},"items":[{"weight":0.0,"raw":"/w==","flags":[true,false]},
        {"raw":"","flags":[]}],"name":"","codes":[1,-2],"at":"2024-02-29T12:00:00.120Z","span":"-0.500s",
        "extra":{"k":[1.5,null,"x",true]},"count":"18446744073709551615","day":"2024-02-29",
        "price":{"value":"12.30","precision":4,"scale":2},"@unknown":"+AcF"}"#,
    ),
];

fn parse(kind: SchemaType, text: &str) -> Schema {
    Schema::parse(kind, text, &[], New).unwrap()
}

fn samples() -> [Schema; 3] {
    SAMPLES.map(|(kind, text)| parse(kind, text))
}

/// The JSON, or the error.
fn decode(schema: &Schema, bytes: &[u8]) -> String {
    let mut json = String::new();
    schema
        .decode(bytes, &mut json)
        .map_or_else(|why| why.to_string(), |_| json)
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let encoded = schema.encode(json, None).map_err(|why| why.to_string())?;
    Ok([encoded.message_indexes, encoded.body].concat())
}

/// Each line has JSON, an arrow, and a part of either its error or the JSON that is read back.
fn check_table(schema: &Schema, table: &str) {
    for (json, expected) in table.lines().map(|line| line.trim().split_once(" => ").unwrap()) {
        let found = encode(schema, json).map_or_else(|why| why, |bytes| decode(schema, &bytes));
        assert!(found.contains(expected), "{json} gave {found}");
    }
}

#[test]
fn records_of_real_serializers_are_read_and_written_byte_for_byte() {
    for (schema, (bytes, json)) in samples().iter().zip(RECORDS) {
        let bytes = BASE64_STANDARD.decode(bytes).unwrap();
        assert_eq!(decode(schema, &bytes), json.replace("\n        ", ""));
        assert_eq!(encode(schema, json), Ok(bytes));
    }
}

#[test]
fn mutated_records_keep_all_promises() {
    let mut random = fastrand::Rng::with_seed(1);
    let document = br#"{"id":1,"code":"1a","price":0.07,"tags":[1,[]],"next":{"id":2,"x":"ab","one":0.5}}"#;
    let [avro, protobuf] = RECORDS.map(|(bytes, json)| [BASE64_STANDARD.decode(bytes).unwrap(), json.into()]);
    for (schema, seeds) in samples().iter().zip([&avro[..], &protobuf, &[document.to_vec()]]) {
        for seed in seeds.iter().cycle().take(800) {
            check_record(schema, &mutate(&mut random, seed));
        }
    }
}

#[test]
fn check_names_the_field_and_quotes_no_value() {
    let [avro, protobuf, json] = samples();
    let required = parse(
        SchemaType::Protobuf,
        "message A { required int32 a = 1; optional int32 b = 2; }",
    );
    let nulls = parse(SchemaType::Avro, r#"{"type":"array","items":"null"}"#);
    for (schema, bytes, expected) in [
        (
            &avro,
            &b"\x02\x02\x04\x01"[..],
            "The field items[0].price is cut off or malformed.",
        ),
        (
            &avro,
            b"\x02\0\0\0\x02\x02k\x06\x02\xff",
            "The field tags[0] is not valid UTF-8.",
        ),
        (
            &avro,
            b"\x02\0\0\0\0\0\0!",
            "The value has 1 byte more than its schema describes.",
        ),
        (
            &nulls,
            b"\xfe\xff\xff\xff\x0f\0",
            "The value takes too much work with this schema.",
        ),
        (
            &protobuf,
            b"\0\xf8\x07\x05",
            "The value has a field number 127, which the schema lacks.",
        ),
        (
            &protobuf,
            b"\0\x1a\0\x1a\x02\x08\x01",
            "The field items[1].weight has another type than in the schema.",
        ),
        (
            &protobuf,
            b"\0\x32\x03abc",
            "The field codes is cut off or malformed.",
        ),
        (
            &protobuf,
            b"\x08\x01",
            "The message indexes are cut off or malformed.",
        ),
        (&required, b"\0\x10\x01", "The field a is required but missing."),
        (
            &json,
            br#"{"id":1,"code":"secret"}"#,
            "The field code may have at most 5 characters, not 6.",
        ),
        (
            &json,
            br#"{"id":1,"state":"secret"}"#,
            "The field state needs one of NEW, PAID.",
        ),
        (
            &json,
            br#"{"id":1} // a comment"#,
            "The value is not valid JSON near line 1, column 10.",
        ),
    ] {
        assert_eq!(
            schema.check(bytes, usize::MAX).0.unwrap_err().to_string(),
            expected
        );
    }
}

#[test]
fn check_lets_no_long_text_escape_its_pattern_and_shows_no_key_of_a_map() {
    let text =
        r#"{"properties":{"a":{"additionalProperties":{"type":"string","pattern":"^[^<>]{1,200}$"}}}}"#;
    let schema = parse(SchemaType::Json, text);
    let check = |members: &str| {
        let (outcome, _) = schema.check(format!(r#"{{"a":{{{members}}}}}"#).as_bytes(), usize::MAX);
        outcome.map_err(|why| why.to_string())
    };
    assert_eq!(
        check(r#""b":"x","secret":1"#).unwrap_err(),
        "The field a[1] needs a string."
    );
    for length in [3000, 100_000] {
        assert!(check(&format!(r#""b":"{}""#, "<html>".repeat(length))).is_err());
    }
    let members = Vec::from_iter((0..500).map(|key| format!(r#""{key}":"{}""#, "x".repeat(200))));
    assert_eq!(check(&members.join(",")), Ok(()));
}

#[test]
fn check_takes_a_group_in_the_place_of_a_message() {
    let schema = parse(
        SchemaType::Protobuf,
        "message A { optional A a = 1; optional int32 b = 2; }",
    );
    let fits = |bytes: &[u8]| schema.check(bytes, usize::MAX).0.is_ok();
    assert!(fits(b"\0\x0b\x10\x01\x0c") && !fits(b"\0\x0b\x18\x01\x0c"));
}

#[test]
fn check_that_is_cut_short_has_spent_all_that_it_was_given() {
    let nulls = parse(SchemaType::Avro, r#"{"type":"array","items":"null"}"#);
    let outcome = |steps_max| {
        let (outcome, steps) = nulls.check(b"\x64\0", steps_max);
        (outcome.is_ok(), steps)
    };
    assert_eq!([outcome(20), outcome(100)], [(false, 20), (true, 50)]);
}

#[test]
fn avro_takes_defaults_and_other_spellings_and_names_what_is_wrong() {
    let [avro, ..] = samples();
    check_table(
        &avro,
        r#"{"id":1e2,"items":[]} => {"id":100,"items":[],"at":"1970-01-01T00:00:00.000001Z","raw":"/w==",
        {"id":1,"items":[{"price":1.5}]} => {"price":"1.50","state":"PAID"}
        {"id":1,"items":[],"at":"2024-03-01 00:30+01:00"} => "at":"2024-02-29T23:30:00Z"
        {"id":1,"items":[],"at":9223372036854775807} => "at":9223372036854775807
        {"id":1,"items":[],"tags":{"a":"NaN","b":{"int":3000000}}} => {"a":{"string":"NaN"},"b":{"int":3000000}}
        {"id":1,"items":[],"next":{"shop.Order":{"id":2,"items":[]}}} => "next":{"id":2,
        {"id":1,"items":[],"more":{"string":1}} => "more":{"map":{"string":1}}
        {"id":1,"items":[{"price":"12345.00e0"}]} => "12345.00e0"
        {"id":1,"items":[{"price":"12345"}]} => needs a decimal with at most 6 digits, 2 of them after the point,
        {"id":1,"items":[{"price":"1.234"}]} => The field items[0].price needs a decimal with at most 2 places, not "1.234".
        {"id":1,"items":[{"price":1,"state":"X"}]} => needs one of NEW, PAID, not "X".
        {"id":1,"items":[],"at":"2023-02-29T00:00:00Z"} => The field at needs a time such as
        {"id":1,"items":[],"at":"2023-02-28T00:00:00.0000001Z"} => needs a time with at most 6 places
        {"id":1,"items":[],"more":true} => needs a value of the union [null, string, map], not true.
        {"id":1,"items":[],"next":{"id":0.5}} => The field next.id needs a whole number from
        {"id":1,"itmes":[]} => The field itmes is not in the schema.
        {"id":1} => The field items is missing and has no default.
        [] => The value needs an object, not an array.
        {"id" => The text is not valid JSON near line 1, column 6."#,
    );
    assert_eq!(
        decode(&avro, b"\x02\x02\x04\x01"),
        "The field items[0].price is cut off or malformed."
    );
}

#[test]
fn avro_reads_blocks_references_and_bare_bytes() {
    let array = parse(SchemaType::Avro, r#"{"type":"array","items":"int"}"#);
    assert_eq!(decode(&array, b"\x03\x04\x02\x04\x02\x06\x00"), "[1,2,3]");
    assert_eq!(
        decode(&array, b"\0\0\0"),
        "The value has 2 bytes more than its schema describes."
    );
    let bytes = parse(SchemaType::Avro, r#""bytes""#);
    assert_eq!(
        (&*decode(&bytes, b"abc"), encode(&bytes, r#""YWJj""#)),
        (r#""YWJj""#, Ok(b"abc".to_vec()))
    );
    let dependency = Dependency {
        name: "order",
        text: SAMPLES[0].1,
    };
    let referring = Schema::parse(SchemaType::Avro, r#"["null","shop.State"]"#, &[dependency], New);
    assert_eq!(decode(&referring.unwrap(), b"\x02\x02"), r#""PAID""#);
    let nanos = parse(
        SchemaType::Avro,
        r#"{"type":"long","logicalType":"local-timestamp-nanos"}"#,
    );
    check_table(
        &nanos,
        r#"-9223372036854775808 => "1677-09-21T00:12:43.145224192"
        "2263-01-01T00:00" => needs a time from 1678 to 2261"#,
    );
}

#[test]
fn decimals_and_dates_agree_with_plain_arithmetic() {
    let schema = parse(
        SchemaType::Avro,
        r#"{"type":"bytes","logicalType":"decimal","precision":99}"#,
    );
    for number in (0..127).flat_map(|bits| [1i128 << bits, (1 << bits) - 1, -1 << bits, (-1 << bits) - 1]) {
        let length = (128 - (number ^ (number >> 127)).leading_zeros() as usize) / 8 + 1;
        let (bytes, json) = (&number.to_be_bytes()[16 - length..], format!("\"{number}\""));
        assert_eq!(
            (encode(&schema, &json).as_deref(), decode(&schema, bytes)),
            (Ok(bytes), json)
        );
    }
    check_record(&schema, &[0x80; 512]);
    assert!(decode(&schema, &[1; 513]).contains("more than 512 bytes"));
    for days in (-719_162..2_932_897).step_by(97) {
        let date = jiff::civil::date(1970, 1, 1) + jiff::Span::new().days(days);
        let parts = [date.year().into(), date.month().into(), date.day().into()];
        assert_eq!((date_of(days), seconds_of(parts)), (parts, Some(days * 86_400)));
    }
}

#[test]
fn protobuf_takes_other_spellings_and_names_what_is_wrong() {
    let [_, protobuf, _] = samples();
    check_table(
        &protobuf,
        r#"{"orderId":7,"at":null,"states":{"1":5}} => {"order_id":"7","states":{"1":5},"items":[],"codes":[]}
        {"extra":null,"day":{"year":2024}} => "extra":null,"day":{"year":2024,"month":0,"day":0}
        {"at":{"seconds":1,"@unknown":"GAE="}} => "at":{"seconds":"1","nanos":0,"@unknown":"GAE="}
        {"price":{"value":"AQ==","scale":-2}} => "price":{"value":"AQ==","precision":0,"scale":-2}
        {"name":"a","parent":{}} => The field parent cannot be set together with name.
        {"order_id":1,"orderId":1} => The field orderId cannot be set together with order_id.
        {"items":[{},{"size":1}]} => The field items[1].size is not in the schema.
        {"items":[{"weight":1e39}]} => The field items[0].weight needs a float of 32 bits, not 1e39.
        {"states":{"x":"NEW"}} => The field states.x needs a whole number
        {"count":-1} => needs a whole number from 0 to 18446744073709551615, not -1.
        {"@unknown":"CA=="} => The field @unknown needs fields of Protobuf"#,
    );
    // The entries of the map count as the first nested message.
    for name in ["Item", "shop.Order.Item"] {
        assert_eq!(
            protobuf.encode("{}", Some(name)).unwrap().message_indexes,
            [4, 0, 2]
        );
    }
    assert_eq!(
        protobuf.decode(&[4, 0, 2], &mut String::new()).unwrap(),
        Some("shop.Order.Item")
    );
    assert!(decode(&protobuf, &[2, 2]).contains("name no message"));
    assert!(
        protobuf
            .encode("{}", Some("tem"))
            .unwrap_err()
            .to_string()
            .ends_with("(Order, Item).")
    );
}

#[test]
fn protobuf_merges_fields_that_come_twice_or_out_of_order() {
    let schema = parse(
        SchemaType::Protobuf,
        "message M { required int32 a = 1; repeated group G = 2 { optional int32 x = 1; optional int32 y = 2; }
          oneof o { G m = 3; bool b = 4; } repeated int32 r = 5; extensions 9; } extend M { optional int32 e = 9; }",
    );
    let bytes =
        b"\0\x48\x01\x28\x01\x08\x01\x0d\0\0\0\0\x13\x08\x03\x14\x1a\x02\x10\x09\x20\x01\x1a\x02\x08\x05\
        \x1a\0\x2a\x02\x02\x03\x08\x02";
    let json = r#"{"a":2,"g":[{"x":3}],"m":{"x":5},"r":[1,2,3],"[e]":1,"@unknown":"DQAAAAA="}"#;
    assert_eq!(decode(&schema, bytes), json);
    check_record(&schema, bytes);
    assert_eq!(decode(&schema, b"\0"), "The field a is required but missing.");
    assert_eq!(
        decode(&schema, b"\0\x08\x01\x13\x1c"),
        "The value is cut off or malformed."
    );
}

#[test]
fn protobuf_without_a_schema_shows_its_fields_by_number() {
    let raw = |bytes: &[u8], has_indexes| {
        let mut json = String::new();
        decode_raw_protobuf(bytes, has_indexes, &mut json)
            .ok()
            .map(|()| json)
    };
    let bytes = b"\x02\x02\x12\x02hi\x08\x01\x12\x02\x08\x07\x12\x01\xff\x1d\x01\0\0\0";
    assert_eq!(
        raw(bytes, true).unwrap(),
        r#"{"1":1,"2":["hi",{"1":7},"/w=="],"3":"0x00000001"}"#
    );
    assert_eq!([raw(b"\x08\x01\x08", false), raw(b"\0\0", false)], [None, None]);
    let deep = raw(&[[0x0b; 500], [0x0c; 500]].concat(), false).unwrap();
    assert_eq!(deep.matches('{').count(), LEVELS_MAX / 2);
}

#[test]
fn json_is_validated_and_keeps_its_text() {
    let [.., schema] = samples();
    check_table(
        &schema,
        r#"{"id": 1.0, "code":"1a-", "price":0.070, "unchecked":"a"} => {"id": 1.0, "code":"1a-", "price":0.070,
        {"id":1,"next":{"id":0}} => The field next.id needs a number of at least 1, not 0.
        {"id":"1"} => The field id needs a whole number, not "1".
        {"id":1,"code":"٣"} => The field code needs a string that matches ^\d+[\w-]*$, not "٣".
        {"id":1,"price":0.001} => needs a multiple of 0.01,
        {"id":1,"price":99.5} => needs a number below 99.5,
        {"id":1,"price":1} => The field code is required but missing.
        {"id":1,"tags":[1,1.0]} => The field tags[1] repeats an earlier item.
        {"id":1,"tags":[]} => needs at least 1 item that fits "contains", not 0.
        {"id":1,"state":1} => needs one of NEW, PAID, not 1.
        {"id":1,"one":1} => fits more than one schema
        {"id":1,"x":"é"} => The field x needs at least 2 characters, not 1.
        {"id":1,"y":1} => The field y is not allowed by the schema.
        {"id":1/**/} => is not valid JSON"#,
    );
    assert_eq!(
        decode(&schema, b" {\r\n  \"a \\\" b\": [1.50, 1e999]\n}\n"),
        r#"{"a \" b":[1.50,1e999]}"#
    );
}

#[test]
fn deep_records_work_up_to_a_bound_and_are_refused_beyond_it() {
    let [avro, protobuf, json] = samples();
    let value = parse(
        SchemaType::Protobuf,
        r#"import "google/protobuf/struct.proto"; message M { optional google.protobuf.Value a = 1; }"#,
    );
    for (schema, open, core, depth) in [
        (&avro, r#"{"id":1,"items":[],"next":"#, "null", 99),
        (&protobuf, r#"{"parent":"#, "null", 99),
        (&value, r#"{"a":"#, "1", 100),
        (&json, r#"{"id":1,"next":"#, r#"{"id":1}"#, 99),
    ] {
        let nested = |depth| open.repeat(depth) + core + &"}".repeat(depth);
        let bytes = encode(schema, &nested(depth)).unwrap();
        assert!(decode(schema, &bytes).starts_with('{'));
        for depth in [101, 20_000] {
            assert!(encode(schema, &nested(depth)).unwrap_err().contains("nested"));
        }
    }
    assert!(decode(&avro, &b"\x02\0\0\0\0\0\x02".repeat(20_000)).contains("nested"));
    for circle in [r##"{"$ref":"#"}"##, r##"{"anyOf":[{"$ref":"#"}]}"##] {
        assert!(
            encode(&parse(SchemaType::Json, circle), "1")
                .unwrap_err()
                .contains("too deep")
        );
    }
    let endless = r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R","default":{}}]}"#;
    let endless = parse(SchemaType::Avro, endless);
    assert!(
        decode(&endless, b"").contains("nested") && encode(&endless, "{}").unwrap_err().contains("nested")
    );
}

#[test]
fn few_bytes_cause_neither_much_output_nor_much_work() {
    let nulls = parse(SchemaType::Avro, r#"{"type":"array","items":"null"}"#);
    assert_eq!(
        decode(&nulls, b"\x80\x80\x80\x80\x80\x80\x80\x80\x20"),
        "The JSON would be longer than 1050376 bytes."
    );
    // Only the last field of each level tells the branch.
    let twins = r#"["null",{"type":"record","name":"A","fields":[{"name":"next","type":["null","A",
      {"type":"record","name":"B","fields":[{"name":"next","type":["null","A","B"]},{"name":"x","type":"string"}]}]},
      {"name":"x","type":"int"}]},"B"]"#;
    let twins = parse(SchemaType::Avro, twins);
    let nested = |core| r#"{"next":"#.repeat(45) + core + &r#","x":""}"#.repeat(45);
    assert!(decode(&twins, &encode(&twins, &nested("null")).unwrap()).starts_with(r#"{"B":{"next":{"B":"#));
    assert!(
        encode(&twins, &nested("1"))
            .unwrap_err()
            .contains("needs a value of the union")
    );
    let doubling = r##"{"items":{"allOf":[{"$ref":"#"},{"$ref":"#"}]}}"##;
    let refusal = encode(
        &parse(SchemaType::Json, doubling),
        &("[".repeat(60) + &"]".repeat(60)),
    );
    assert!(refusal.unwrap_err().contains("too much work"));
}

/// The records are from the Java serializer of Apicurio 3.1.7, with Confluent's message indexes.
#[test]
fn nested_messages_beside_a_map_have_the_indexes_that_java_gives_them() {
    let with_map = |map: &str| {
        let text = format!(
            "syntax = 'proto3'; message Order {{ message A {{ string a = 1; }} {map}
             message B {{ string b = 1; }} message C {{ string c = 1; }} }}"
        );
        parse(SchemaType::Protobuf, &text)
    };
    let by_hand = with_map("map<string, string> tags = 1;");
    let by_java = with_map(
        "repeated .Order.TagsEntry tags = 1;
         message TagsEntry { option map_entry = true; string key = 1; string value = 2; }",
    );
    let stored = [by_java.canonical(), by_java.normalized()].map(|text| parse(SchemaType::Protobuf, &text));
    for schema in stored.iter().chain([&by_hand]) {
        for (name, record) in [
            ("Order.A", b"\x04\0\0\x0a\x01x"),
            ("Order.B", b"\x04\0\x04\x0a\x01x"),
            ("Order.C", b"\x04\0\x06\x0a\x01x"),
        ] {
            assert_eq!(schema.decode(record, &mut String::new()).unwrap(), Some(name));
            assert_eq!(
                schema.encode("{}", Some(name)).unwrap().message_indexes,
                record[..3]
            );
        }
    }
    // Given the text with the map in place of its own descriptor, it wrote this.
    let view = Reading {
        is_view: true,
        ..Reading::default()
    };
    let message = by_hand.decode_with(b"\x04\0\x02\x0a\x01x", view, &mut String::new());
    assert_eq!(message.unwrap(), Some("Order.B"));
}

#[test]
fn types_that_describe_protobuf_show_their_fields() {
    let schema = parse(
        SchemaType::Protobuf,
        "import 'google/protobuf/descriptor.proto'; import 'google/protobuf/type.proto';
         import 'google/protobuf/api.proto';
         message M { optional google.protobuf.FileDescriptorProto file = 1; optional google.protobuf.Type t = 2;
           optional google.protobuf.Enum e = 3; optional google.protobuf.Api api = 4; }",
    );
    let (mut record, file) = (vec![0, 0x0a], samples()[1].serialized().unwrap());
    let file = BASE64_STANDARD.decode(file).unwrap();
    put_varint(&mut record, file.len() as u64);
    record.extend(file);
    record.extend(b"\x12\x04\x12\x02\x08\x09\x1a\x04\x12\x02\x10\x07\x22\x05\x12\x03\x0a\x01m");
    let json = decode(&schema, &record);
    for part in [
        r#""message_type":[{"name":"Order","field":[{"name":"order_id""#,
        r#""fields":[{"kind":"TYPE_STRING""#,
        r#""enumvalue":[{"name":"","number":7"#,
        r#""methods":[{"name":"m""#,
    ] {
        assert!(
            json.contains(part) && !json.contains("@unknown"),
            "{part}: {json}"
        );
    }
    check_record(&schema, &record);
}
