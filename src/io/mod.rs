//! The clock and the disk as traits, with the real implementations and simulated ones for tests.

pub mod clock;
pub mod disk;
pub mod sim_disk;
#[cfg(test)]
pub mod stalling_disk;
