//! What the unit tests of all crates share.
#![allow(clippy::expect_used)]

pub mod seeds;

use std::io::Write;
use std::path::{Path, PathBuf};

/// The root of the checkout.
pub fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
}

/// Returns the folder of the crate with this short name, such as `raft`.
pub fn crate_folder(name: &str) -> PathBuf {
    let mut folders = include_str!("../../../Cargo.toml").split('"');
    let folder = folders.find(|it| it.starts_with("src/") && it.ends_with(&format!("/{name}")));
    repository().join(folder.unwrap_or(name))
}

/// Says that this machine cannot run the calling test, which should then return. With
/// `KAVKA_TEST_REQUIRE_ALL` set, the test fails instead.
pub fn skip(needs: &str) {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    assert!(
        std::env::var_os("KAVKA_TEST_REQUIRE_ALL").is_none(),
        "KAVKA_TEST_REQUIRE_ALL is set, but {test} needs {needs}"
    );
    // The harness would hide `eprintln`. A single write keeps the line whole beside those of other tests.
    let line = format!("\nskipped: {test}: it needs {needs}\n");
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// A place for temporary files that are named where nothing can be quoted, such as in `KAFKA_OPTS`.
pub fn temp_dir_without_blanks() -> PathBuf {
    let usual = std::env::temp_dir();
    match usual.to_string_lossy().contains(char::is_whitespace) {
        true => PathBuf::from("/tmp"),
        false => usual,
    }
}
