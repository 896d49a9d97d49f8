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
pub mod batch_loader;
pub mod cache;
pub mod client_quotas;
pub mod cluster;
pub mod configs;
pub mod credentials;
pub mod delegation_tokens;
pub mod delta;
pub mod feature_table {
    //! The features and their levels.
    pub use kavka_concepts::feature_table::*;
}
pub mod features;
#[doc(hidden)]
pub mod hearsay;
pub mod image;
pub mod image_records;
pub mod lifecycle;
pub mod loader;
pub mod metadata_version {
    //! The levels of `metadata.version`.
    pub use kavka_concepts::metadata_version::*;
}
#[doc(hidden)]
pub mod notes;
pub mod partition;
pub mod producer_ids;
pub mod publisher;
#[doc(hidden)]
pub mod retention_of_brokers;
pub mod scram;
pub mod shared_map {
    //! The map that images are made of.
    pub use kavka_collections::shared_map::SharedMap;
}
pub mod topics;

// The public paths of these modules do not contain `lifecycle`, which is private to the crate.
pub use lifecycle::{broker_lifecycle, broker_lifecycle_manager, heartbeat_channel};

pub use cache::MetadataCache;
pub use cluster::{BrokerRegistration, ClusterImage, ControllerRegistration, Endpoint, VersionRange};
pub use configs::{ConfigResource, ConfigResourceType, ConfigsImage};
pub use delta::{LocalReplicaChanges, MetadataDelta, PartitionInfo, TopicsDelta};
pub use features::FeaturesImage;
pub use image::{MetadataImage, MetadataProvenance, ReplayError};
#[doc(no_inline)]
pub use lifecycle::broker_lifecycle::{BrokerLifecycleConfig, BrokerState};
#[doc(no_inline)]
pub use lifecycle::broker_lifecycle_manager::{BrokerLifecycleManager, LifecycleChannel};
pub use loader::{MetadataLoader, MetadataLoaderConfig};
pub use metadata_version::MetadataVersion;
pub use partition::{LeaderRecoveryState, NO_LEADER, PartitionRegistration};
pub use publisher::MetadataPublisher;
pub use topics::{TopicImage, TopicsImage};

#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod stalled_loader_test;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
