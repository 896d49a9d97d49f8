//! The reader of backups. The input is a row of edits to the backup in tests/golden.
#![no_main]

use kavka_backup::test_support::read_edited;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| drop(read_edited(input)));
