//! The brokers and controllers of the cluster: registration, sessions, fencing and log directories.
//!
//! ```text
//! brokers, controllers      registrations, and the fencing of brokers
//! heartbeats                the sessions of brokers, and their controlled shutdowns
//! liveness, early_fencing   the evidence that a broker is dead, and when that ends its session
//! directories               which log directory holds each replica
//! maintenance               takes the leaderships from a broker for a time
//! slow_disks                chooses a broker for that, because its syncs are slow
//! retirement                keeps a retired node out until it is admitted
//! registration              the task by which a standby registers with the active controller
//! ```
//!
//! An *incarnation* is one run of a broker's process. It has an id of its own, and gets a new broker epoch.
//!
//! A broker is *found dead* if it has no connection to this controller and its listeners accept none. Its
//! *peers* are the brokers that share an ISR or an ELR with it. A peer is *silent* until it shows life after
//! that finding, by a heartbeat or a fetch of the metadata log.

pub mod brokers;
pub mod controllers;
pub mod directories;
pub(super) mod early_fencing;
pub mod heartbeats;
pub(super) mod liveness;
pub(super) mod maintenance;
pub(super) mod registration;
mod retirement;
mod slow_disks;
