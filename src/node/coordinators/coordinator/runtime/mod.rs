//! Runs a shard for each partition of an internal topic that this node leads.
//!
//! | module | job |
//! | --- | --- |
//! | `shard` | the trait of a shard, and the outcome of its operations |
//! | `runtime` | starts and stops the partitions' tasks, and hands operations to them |
//! | `task` | the life of one partition: load, serve, load again |
//! | `driver` | runs operations, appends their records, responds when those are committed |
//! | `loader`, `timer`, `log` | replay of the log, deadlines, access to the log |
//!
//! An operation returns records and a response. The records are applied to the shard at once and appended
//! together with those of neighbouring operations. The response is sent when the high watermark passes them.

pub mod driver;
pub mod loader;
pub(crate) mod log;
#[allow(clippy::module_inception)]
pub(crate) mod runtime;
pub(crate) mod shard;
mod task;
pub(crate) mod timer;

pub use log::{PartitionLog, ReplicaLog, coordinator_error, error_code};
pub use runtime::QueuedWrite;
pub(crate) use runtime::{CoordinatorRuntime, RuntimeConfig};
pub use shard::{
    CoordinatorShard, Effect, OperationContext, Outcome, ProducerIdAndEpoch, Token, TopicChanges,
    TransactionEnd, TransactionalAppend,
};
pub use timer::TimerEvent;
