//! SIMULATION, for tests only: several nodes in one thread, on simulated time, disks and network.
//!
//! One seed decides everything, so a failing run can be repeated exactly.
#![cfg(test)]

mod clock;
mod cluster;
mod isolation;
mod kinds;
mod network;
mod raft;
mod scheduler;
