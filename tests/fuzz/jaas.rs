//! A JAAS line and a JAAS file, and the pattern of a rule that maps names.
#![no_main]

use kavka_security::java_regex::JavaRegex;
use kavka_security::sasl::jaas::{parse_file, parse_line};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let properties = |name: &str| Some(name.to_owned());
    let _ = parse_line(text);
    let _ = parse_line(&format!("Module required {text};"));
    let _ = parse_file(text, &properties);
    let _ = parse_file(&format!("Entry {{ Module required {text}; }};"), &properties);
    // Compiling is slow, so only some inputs count as patterns.
    if let Some(regex) = text.strip_prefix("s/").and_then(JavaRegex::new) {
        let _ = regex.replace(text, text.get(..8).unwrap_or("$0"), true);
    }
});
