//! The controller's state machine, and the service that runs it over raft.
//!
//! ```text
//! runtime/       request -> decision -> records to raft -> response once they are committed
//! state          the metadata image, with and without uncommitted records
//! nodes/         brokers and controllers: registration, sessions, fencing, log directories
//! partitions/    leaders, ISRs, eligible leader replicas, reassignments
//! topic_admin/   creation, growth and deletion of topics
//! settings/      configs, quotas, feature levels
//! security/      ACLs, SCRAM users, delegation tokens
//! producer_ids   blocks of producer ids
//! ```
//!
//! All modules but `runtime` and `state` hold *decisions*: functions that read the state, and return records
//! and a response.
//!
//! The image changes only by replaying records, with the same code on active and standby controllers.
//!
//! A node is *signed* if its incarnation id begins with the bytes `kavka\x01`. It then supports the election
//! that compares the replicas' logs, and as a broker it reports its logs of partitions without a leader.

pub(crate) mod nodes;
pub(crate) mod partitions;
pub mod producer_ids;
pub(crate) mod runtime;
pub mod security;
pub mod settings;
pub mod state;
pub mod topic_admin;

pub use nodes::liveness::HeartbeatConnection;
pub use runtime::context::ControllerContext;
pub use runtime::service::{ControllerLog, ControllerService, ControllerServiceConfig};

#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod random_test;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
