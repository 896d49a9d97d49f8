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
//! The other modules are the inside of a node. They are public by accident, but they keep their paths.
//!
//! `ARCHITECTURE.md` is the map of all modules.

pub mod embedded;

// Its macros serve the three modules below.
#[macro_use]
mod tools;

mod balance;
pub mod cli;
mod cluster_client;
mod console;
pub mod server;

pub mod network;

pub mod api;
mod share;

mod client_metrics;
pub mod controller;
pub mod coordinator;
pub mod metadata;
pub mod quota;
pub mod raft;
pub mod replica;

pub mod client;
pub mod io;
pub mod log;
pub mod protocol;
pub mod record;
mod remote;

mod common;
pub mod config;
pub mod metrics;
pub mod security;
mod shared_map;
pub mod telemetry;
pub mod timeline;

#[cfg(test)]
mod sim;
