//! kavka: an Apache Kafka cluster without the JVM.
//!
//! These modules are meant for programs:
//!
//! | module | use |
//! | --- | --- |
//! | [`embedded`] | starts a node or a cluster inside a test |
//! | `cli` | runs a command of `kavka` |
//! | [`server`], [`config`] | run a node from its configuration |
//! | [`protocol`], [`client`] | encode Kafka's messages, and send them to a node |
//! | [`record`] | reads and writes record batches |
//!
//! These modules keep their names, but only `embedded` also keeps what is in it. `cli` needs the default
//! feature of that name. `ARCHITECTURE.md` is the map of all crates.

pub mod embedded;

#[cfg(feature = "cli")]
#[doc(inline)]
pub use kavka_cli as cli;
#[doc(inline)]
pub use {
    kavka_client as client, kavka_config as config, kavka_protocol as protocol, kavka_record as record,
    kavka_server as server,
};
