//! The share coordinator, which stores in `__share_group_state` how far each share group has come in each
//! partition (KIP-932), and the client by which brokers reach it.
//!
//! | module | job |
//! | --- | --- |
//! | `state` | a share partition, and the operations on its state |
//! | `state_batches` | ranges of offsets, and the rule by which they are merged |
//! | `service` | the async entry: runs an operation on the shard of its key; prunes the log |
//! | `shard` | the share partitions of one partition of the topic: epochs, snapshots and updates |
//! | `persister` | for partition leaders and group coordinators: finds the coordinator and retries |
//! | `broker_requests` | the operations as requests to another broker |
//! | `records`, `config`, `metrics` | the record format, the settings and the metrics |

mod broker_requests;
mod config;
mod metrics;
mod persister;
mod records;
mod service;
mod shard;
mod state;
mod state_batches;

pub use config::ShareCoordinatorConfig;
pub use persister::SharePersister;
pub use service::ShareCoordinatorService;
pub use state::{NO_OFFSET, SharePartitionKey, StateAnswer, StateOperation, StateUpdate, StoredState};
pub use state_batches::{StateBatch, merge_batches};

use kavka_metadata::MetadataImage;

/// True if `share.version` switches share groups on.
pub fn serves_share_groups(image: &MetadataImage) -> bool {
    image.features.level("share.version") >= 1
}
