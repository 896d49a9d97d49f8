//! The clock, the disk, threads and an HTTP server, with simulated ones and a simulated network for tests.
//! `platform/` has the calls that differ between operating systems. `alarm`, `calm_queue` and `seldom` spare
//! tokio timers, wake-ups and polls, and `lookout` keeps its sockets polled while a worker is busy.
//!
//! - A *turn* is a stretch in which a thread or a task works, between two waits. A `Worker` alternates turns
//!   and waits, and a *job* is a closure with a single turn.
//! - An *alarm* is the one timer of a task that waits again and again.
//! - The *lookout* is a thread that watches a runtime's workers. The node is *calm* while one processor is
//!   enough. Tasks then take turns on one worker, and such a series of turns is a *calm round*.

pub(crate) mod alarm;
pub(crate) mod calm_queue;
pub mod clock;
pub mod disk;
pub(crate) mod http;
pub(crate) mod lookout;
pub(crate) mod memory;
pub(crate) mod platform;
pub(crate) mod seldom;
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
    match platform::fill_with_random(&mut bytes) {
        Ok(()) => u128::from_ne_bytes(bytes),
        Err(_) => fastrand::u128(..),
    }
}

/// Unlike `eprintln!`, this does not panic when stderr is closed.
pub(crate) fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
