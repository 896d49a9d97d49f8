//! Raft alone: the real driver, log and snapshot files of each node, on a simulated disk.
//!
//! `quorum.rs` moves the messages, `faults.rs` and `damage.rs` decide what goes wrong, and `invariants/`
//! judges every turn. `KAVKA_SEEDS` chooses the seeds, and `KAVKA_SIMULATION_TRACE=1` prints every event.

mod damage;
mod damage_test;
mod faults;
mod founding_test;
mod invariants;
mod quorum;
mod random_test;
mod replica;
mod scenarios_test;
