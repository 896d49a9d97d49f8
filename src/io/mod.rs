//! The clock, the disk, threads and an HTTP server, with simulated ones and a simulated network for tests.

pub(crate) mod calm_queue;
pub mod clock;
pub mod disk;
pub(crate) mod http;
pub(crate) mod lookout;
pub(crate) mod memory;
pub(crate) mod signals;
pub mod sim_disk;
#[cfg(test)]
pub(crate) mod sim_network;
#[cfg(test)]
pub(crate) mod sim_threads;
#[cfg(test)]
pub mod stalling_disk;
pub(crate) mod striped;
pub(crate) mod switches;
pub(crate) mod threads;

use std::io::Write;

/// Random bits from the operating system, for ids that must be unique.
pub(crate) fn random() -> u128 {
    let mut bytes = [0; 16];
    match rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty()) {
        Ok(16) => u128::from_ne_bytes(bytes),
        // Only kernels older than Rust's own minimum lack the call.
        Ok(_) | Err(_) => fastrand::u128(..),
    }
}

/// Unlike `eprintln!`, this does not panic when stderr is closed.
pub(crate) fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
