//! The metrics that a client pushes.
#![no_main]

use kavka_client_metrics::otlp;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|payload: &[u8]| {
    let mut points = 0;
    let _ = otlp::read(payload, &mut |_| points += 1);
    assert!(points <= payload.len() / 2);
});
