//! The clock, the disk and threads, with simulated ones and a simulated network for tests.
//! `platform/` has the calls that differ between operating systems. `alarm`, `calm_queue` and `seldom` spare
//! tokio timers, wake-ups and polls, and `lookout` keeps its sockets polled while a worker is busy. `escapes`
//! makes text fit for a log or a screen.
//!
//! - A *turn* is a stretch in which a thread or a task works, between two waits. A `Worker` alternates turns
//!   and waits, and a *job* is a closure with a single turn.
//! - An *alarm* is the one timer of a task that waits again and again.
//! - The *lookout* is a thread that watches a runtime's workers. The node is *calm* while one processor is
//!   enough. Tasks then take turns on one worker, and such a series of turns is a *calm round*.

pub mod alarm;
pub mod backoff;
pub mod calm_queue;
pub mod clock;
pub mod disk;
pub mod escapes;
pub mod lookout;
pub mod memory;
pub mod no_wait;
pub mod platform;
pub mod private_files;
pub mod recent_syncs;
pub mod seldom;
pub mod signals;
#[cfg(any(test, feature = "testing"))]
pub mod sim_disk;
#[cfg(any(test, feature = "testing"))]
pub mod sim_network;
#[cfg(any(test, feature = "testing"))]
pub mod sim_threads;
#[cfg(any(test, feature = "testing"))]
pub mod stalling_disk;
pub mod striped;
pub mod switches;
pub mod threads;

use std::io::Write;

/// Random bits from the operating system, for ids that must be unique.
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    match platform::fill_with_random(&mut bytes) {
        Ok(()) => u128::from_ne_bytes(bytes),
        Err(_) => fastrand::u128(..),
    }
}

/// Unlike `eprintln!`, this does not panic when stderr is closed, and shows no secret of a URL.
pub fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", escapes::hide_secrets_in_text(line));
}
