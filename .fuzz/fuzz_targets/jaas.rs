//! A JAAS line and a JAAS file.
#![no_main]

use kavka::security::sasl::jaas::{parse_file, parse_line};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let properties = |name: &str| Some(name.to_owned());
    let _ = parse_line(text);
    let _ = parse_line(&format!("Module required {text};"));
    let _ = parse_file(text, &properties);
    let _ = parse_file(&format!("Entry {{ Module required {text}; }};"), &properties);
});
