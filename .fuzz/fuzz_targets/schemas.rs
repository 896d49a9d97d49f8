//! One or two schemas of the registry. The first byte chooses their format, and a line of dashes parts them.
#![no_main]

// The formats are no public items of the library.
#[allow(dead_code)]
#[path = "../../src/registry/formats/mod.rs"]
mod formats;
#[path = "../../src/registry/formats/test_support.rs"]
mod test_support;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use formats::{Budget, Schema, SchemaType, rough_fingerprint};
use libfuzzer_sys::fuzz_target;
use test_support::check_text;

fuzz_target!(|input: &[u8]| {
    let Some((first, rest)) = input.split_first() else {
        return;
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
    if let [reader, writer] = schemas.as_slice() {
        let _ = reader.incompatibilities(writer, true, &mut Budget::default());
    }
});
