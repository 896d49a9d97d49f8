//! The metrics that a client pushes.
#![no_main]

// The reader is no public item of the library.
#[allow(dead_code)]
#[path = "../../src/client_metrics/otlp.rs"]
mod otlp;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|payload: &[u8]| {
    let mut points = 0;
    let _ = otlp::read(payload, &mut |_| points += 1);
    assert!(points <= payload.len() / 2);
});
