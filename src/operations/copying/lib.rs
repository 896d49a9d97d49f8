//! What `kavka mirror`, `kavka backup` and `kavka restore` share. Each copies topics at their offsets. It
//! reads them from a *source*, which may be any Kafka, or writes them to a *destination*, which is kavka.
//!
//! ```text
//! command_line, metrics   the flags of the commands and what they print; the port for Prometheus
//! selection               which topics and groups are copied (pure)
//! completeness            decides for all commands whether something is missing (pure)
//! following/              follows the partitions of a source, for a mirror or a backup
//! matching                whether the source still has the last record that was copied
//! batches                 turns fetched batches into copies (pure)
//! reading/                fetches from Kafka 2.1 or later, and knows nothing of the destination
//! configs, retention      which configs a copy gets; which of their limits would delete at once
//! positions/, acls/, schemas/   what else is copied beside the records
//! durability, disks       whether a copy is kept as safely as its source; whether it has room
//! destination, opening    the calls that write to kavka; makes a finished copy writable
//! store, upstream         writes the state (`cluster_client/mirror_state.rs`); reads that of a source
//! jobs                    repeats the jobs of a process
//! outcomes                what a command tells and other code must tell apart, and its wording (pure)
//! error, sentences        why a step has failed; lists of names for the user (pure)
//! ```
//!
//! The state is what mirrors, backups and restores remember in a compacted topic, which a mirror keeps at its
//! destination. The *mark* is a `max.message.bytes` too small for any batch, which keeps producers out of a
//! copy. `concepts/copy_append.rs` explains the mark, the copy append and its ticket.
//!
//! A group's *position* is its committed offset, or a share group's start offset. Its *output* is what its
//! application writes: if that reads `orders` and writes `invoices`, a position in `orders` must not be
//! copied before the invoices for the earlier orders. A *filler* is a batch without records, which stands for
//! an offset that the source does not have.
//!
//! Everything runs on one thread, and waits only through tokio, so the simulation runs it unchanged.

pub mod acls;
pub mod batches;
pub mod command_line;
pub mod completeness;
pub mod configs;
pub mod destination;
pub mod disks;
pub mod durability;
mod error;
pub mod following;
pub mod jobs;
pub mod matching;
pub mod metrics;
pub mod opening;
pub mod outcomes;
pub mod positions;
pub mod reading;
pub mod retention;
pub mod schemas;
pub mod selection;
pub mod sentences;
pub mod store;
pub mod upstream;

pub use error::{At, CopyError, CopyResult};

/// The client ids of the commands, unless their settings have another.
pub const MIRROR_CLIENT_ID: &str = "kavka-mirror";
pub const BACKUP_CLIENT_ID: &str = "kavka-backup";

/// So many topics, partitions or groups are worked on side by side where each needs a request of its own.
pub const SIDE_BY_SIDE: usize = 8;

/// It takes one line that is meant for the user.
pub type Print = Box<dyn Fn(&outcomes::Message)>;
