//! Generates Rust from `schemas` into `OUT_DIR`: the record types, the list of the RPC types, the API key and
//! error code enums, and static layouts of every message.
//!
//! The generated code leans on `wire.rs`; nothing is generated that a function there can do.

mod codegen;

use std::path::Path;
use std::{env, fs};

fn main() {
    let schemas = Path::new("schemas");
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=codegen");
    println!("cargo:rerun-if-changed=schemas");
    let read = |name: &str| match fs::read_to_string(schemas.join(name)) {
        Ok(text) => text,
        Err(error) => panic!("{name}: {error}"),
    };
    let rpcs = codegen::schema::parse(&read("rpc.schema"));
    let records = codegen::schema::parse(&read("records.schema"));
    let out = env::var("OUT_DIR").unwrap_or_else(|error| panic!("OUT_DIR: {error}"));
    let write = |name: &str, text: String| {
        if let Err(error) = fs::write(Path::new(&out).join(name), text) {
            panic!("{name}: {error}");
        }
    };
    write("messages.rs", codegen::tables::messages(&rpcs));
    write("records.rs", codegen::types::records(&records));
    write("layouts.rs", codegen::tables::layouts(&rpcs, &records));
    write("api_keys.rs", codegen::tables::api_keys(&rpcs));
    write(
        "error_codes.rs",
        codegen::tables::error_codes(&read("errors.tsv")),
    );
    write(
        "versions_test.rs",
        codegen::tables::message_tests(&rpcs, &records),
    );
}
