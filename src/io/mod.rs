//! The clock, the disk, threads and an HTTP server, with simulated ones and a simulated network for tests.

pub(crate) mod calm_queue;
pub mod clock;
pub mod disk;
pub(crate) mod http;
pub(crate) mod lookout;
pub(crate) mod memory;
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
