//! The cluster's state as an immutable image, and the deltas between images.
//!
//! ```text
//! raft commits -> loader -> delta.replay(record)... -> delta.apply() -> cache, then publishers
//! ```
//!
//! | job | files |
//! | --- | --- |
//! | the whole | `image`, `delta`; `image_records` turns an image back into records |
//! | its parts | `cluster`, `topics`, `partition`, `configs`, `features`, `acls` and the like |
//! | what kavka keeps beside Kafka's state | `notes`; `retention_of_brokers` compares the brokers by them |
//! | from raft to the node | `loader`, `batch_loader`, `cache`, `publisher` |
//! | a broker's registration and heartbeats | `lifecycle/` |
//! | what a broker without new metadata learns from other brokers | `hearsay/` |
//!
//! Images share their unchanged parts, so the cost of a new image depends on the size of the change.
//!
//! The *notes* are facts that kavka keeps in the metadata log, and for which Kafka has no record. A broker's
//! *summary* has the defaults of topics that its file sets.

pub mod acls;
pub(crate) mod batch_loader;
mod cache;
pub mod client_quotas;
mod cluster;
mod configs;
pub mod credentials;
pub mod delegation_tokens;
mod delta;
mod features;
pub mod hearsay;
mod image;
pub mod image_records;
pub mod lifecycle;
mod loader;
pub mod notes;
pub mod partition;
pub mod producer_ids;
mod publisher;
pub mod retention_of_brokers;
pub mod retired;
pub mod scram;
mod topics;

pub use cache::MetadataCache;
pub use cluster::{BrokerRegistration, ClusterImage, ControllerRegistration, Endpoint};
pub use configs::{Avoidance, ConfigsImage};
pub use delta::{LocalReplicaChanges, MetadataDelta, PartitionInfo, TopicsDelta};
pub use features::FeaturesImage;
pub use image::{MetadataImage, MetadataProvenance, ReplayError};
pub use loader::{LoaderLog, MetadataLoader, MetadataLoaderConfig};
pub use publisher::MetadataPublisher;
pub use topics::{TopicImage, TopicsImage};

#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod stalled_loader_test;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
