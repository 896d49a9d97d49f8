//! KRaft (KIP-595, KIP-630, KIP-853, KIP-996), as a state machine and a driver that runs it.
//!
//! ```text
//! runtime/          the raft thread, and the handle that the rest of the node holds
//! machine/          the state machine, without I/O, clock or threads
//! network/          requests to other nodes
//! files/            the metadata log, snapshots and the quorum's state on disk
//! founding          whether a controller with a new disk founds a quorum
//! listener          what the controller and the metadata loader are told
//! config, types     settings, and the values that all parts share
//! ```
//!
//! - A vote and an epoch are on disk before another node hears of them.
//! - A record counts for a commit only where it is synced, on the leader too.
//! - A listener sees every committed batch once, in order, and nothing else.
//! - A disk error ends the raft thread, and every listener is told.
//! - A voter that may have lost records or its vote is on *probation*: it votes only where that does no harm.

mod config;
mod error;
pub mod files;
pub mod founding;
mod listener;
pub mod machine;
mod network;
mod runtime;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
mod types;

#[cfg(any(test, feature = "testing"))]
pub use config::PlantedBug;
pub use config::{RaftConfig, metadata_log_config};
pub use error::RaftError;
pub use files::inspection::open_metadata_log;
pub use files::quorum_state_file::QUORUM_STATE_FILE_NAME;
pub use listener::{CommittedBatch, RaftListener, SnapshotContents};
pub use machine::voters::{ReplicaKey, VoterNode, VoterSet};
pub use network::wire::metadata_topic_name;
pub use runtime::client::RaftClient;
pub use runtime::driver::RaftDriver;
pub use runtime::status::QuorumContact;
pub(crate) use types::{BOOTSTRAP_SNAPSHOT_ID, MAX_KRAFT_VERSION, MIN_KRAFT_VERSION};
pub use types::{
    CLUSTER_METADATA_TOPIC_ID, CLUSTER_METADATA_TOPIC_NAME, LeaderAndEpoch, OffsetAndEpoch, RaftEndpoint,
};

pub use kavka_protocol::records::metadata::MetadataRecord;
