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
//! The other modules are the inside of a node. They, and all else that is hidden from this documentation,
//! may change in any release.
//!
//! `ARCHITECTURE.md` is the map of all crates.

pub mod embedded;

#[doc(inline)]
pub use {
    kavka_cli as cli, kavka_client as client, kavka_config as config, kavka_protocol as protocol,
    kavka_record as record, kavka_server as server,
};

#[doc(hidden)]
pub use {
    kavka_api as api, kavka_collections::timeline, kavka_controller as controller,
    kavka_coordinator as coordinator, kavka_io as io, kavka_log as log, kavka_metadata as metadata,
    kavka_metrics as metrics, kavka_network as network, kavka_quota as quota, kavka_raft as raft,
    kavka_replica as replica, kavka_security as security, kavka_telemetry as telemetry,
};
