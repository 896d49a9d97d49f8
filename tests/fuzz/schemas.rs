//! One or two schemas of the registry. The first byte chooses their format, and a line of dashes parts them.
//! A record may follow a line of equals signs. After a first byte from 128 on, all is a record of a sample.
#![no_main]

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kavka_schema_formats::test_support::{SAMPLES, check_record, check_text};
use kavka_schema_formats::{Budget, Schema, SchemaType};
use libfuzzer_sys::fuzz_target;

static PARSED: LazyLock<[Schema; 3]> =
    LazyLock::new(|| SAMPLES.map(|(kind, text)| check_text(kind, text).expect("a sample is valid")));

fuzz_target!(|input: &[u8]| {
    let Some((first, rest)) = input.split_first() else {
        return;
    };
    if *first >= 128 {
        return check_record(&PARSED[usize::from(first % 3)], rest);
    }
    let (rest, record) = match rest.windows(5).position(|line| line == b"\n===\n") {
        Some(at) => (&rest[..at], &rest[at + 5..]),
        None => (rest, &[][..]),
    };
    let (kind, text) = match first % 4 {
        0 => (SchemaType::Avro, String::from_utf8_lossy(rest)),
        1 => (SchemaType::Json, String::from_utf8_lossy(rest)),
        2 => (SchemaType::Protobuf, String::from_utf8_lossy(rest)),
        _ => (SchemaType::Protobuf, BASE64_STANDARD.encode(rest).into()),
    };
    let schemas = Vec::from_iter(
        text.splitn(2, "\n---\n")
            .filter_map(|text| check_text(kind, text)),
    );
    for schema in &schemas {
        check_record(schema, record);
    }
    if let [reader, writer] = schemas.as_slice() {
        let _ = reader.incompatibilities(writer, true, &mut Budget::default());
    }
});
