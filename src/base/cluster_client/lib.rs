//! A client of a whole cluster, for the tools. It works with kavka, and with Apache Kafka from 3.9 on.
//!
//! ```text
//! admin/               typed calls that return values
//! activity/            asks all nodes who uses them, and who has changed what
//! producer/            batches, partitioning and idempotence
//! consumer/            the fetcher, and the members of groups
//! mirror_state         reads what mirrors, backups and restores store in a cluster
//! leaders, settle      requests to the leaders of partitions; the wait until all brokers show a change
//! coordinators         requests to the coordinators of many groups
//! pipelining           many small requests without a round trip for each
//! cluster, retry       routes a request to its node, and repeats it until a deadline
//! delays               tells the user why a client has been retrying for a while
//! nodes                what is known about the nodes, and the idle connections to them
//! metadata             brokers, topics and partitions as values
//! settings, error      a client's properties; why a call failed, in the words of Kafka's Java client
//! test_support         a fake node for tests
//! ```
//!
//! Nothing here prints, and nothing reads the command line.

pub mod activity;
pub mod admin;
mod cluster;
pub mod consumer;
mod coordinators;
mod delays;
mod error;
mod leaders;
mod metadata;
pub mod mirror_state;
mod nodes;
mod pipelining;
pub mod producer;
mod retry;
mod settings;
mod settle;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;

pub use cluster::{Cluster, CoordinatorKind, Route};
pub use coordinators::{ByGroup, take_group};
pub use delays::{DelayReporter, NO_QUORUM_ADVICE};
pub use error::{ClusterError, ClusterResult, check, completed};
pub use leaders::{ByPartition, by_topic};
pub(crate) use metadata::broker_ids;
pub use metadata::{Metadata, Node, Partition, Topic, text, topic_name};
pub use pipelining::{CALLS_AT_ONCE, overlapped};
pub(crate) use retry::Retry;
pub use settings::{ClientSettings, Properties, REGISTRY_LOGIN, REGISTRY_TOKEN};
