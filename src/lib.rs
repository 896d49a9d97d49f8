//! kavka: an Apache Kafka cluster without the JVM.
//!
//! These modules are meant for programs:
//!
//! | module | use |
//! | --- | --- |
//! | [`embedded`] | starts a node or a cluster inside a test |
//! | [`cli`] | runs a command of `kavka` |
//! | [`server`], [`config`] | run a node from its configuration |
//! | [`protocol`], [`client`] | encode Kafka's messages, and send them to a node |
//! | [`record`] | reads and writes record batches |
//!
//! The other modules are the inside of a node. They are hidden from this documentation, but those that are
//! public can still be imported by their paths.
//!
//! `ARCHITECTURE.md` is the map of all modules.

pub mod embedded;

// This comes before the modules that use its macros.
#[macro_use]
mod tools;

mod balance;
pub mod cli;
mod cluster_client;
mod console;
mod registry;
pub mod server;

#[doc(hidden)]
pub mod network;

#[doc(hidden)]
pub mod api;
mod share;

mod client_metrics;
#[doc(hidden)]
pub mod controller;
#[doc(hidden)]
pub mod coordinator;
#[doc(hidden)]
pub mod metadata;
#[doc(hidden)]
pub mod quota;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod replica;

pub mod client;
#[doc(hidden)]
pub mod io;
#[doc(hidden)]
pub mod log;
pub mod protocol;
pub mod record;
mod remote;

mod common;
pub mod config;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod security;
mod shared_map;
mod stable_sort;
#[doc(hidden)]
pub mod telemetry;
#[doc(hidden)]
pub mod timeline;

#[cfg(test)]
mod sim;
