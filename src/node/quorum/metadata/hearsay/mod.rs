//! Lets a broker whose metadata stands still learn from other brokers that it was replaced.
//!
//! A broker that cannot receive or store metadata is fenced, and never reads so. Silence proves nothing,
//! because a cluster without a quorum elects nobody, and its brokers must go on serving. So the broker asks
//! the others, with requests that Apache Kafka answers too. What they say is *hearsay*. It takes roles away
//! and tells clients where to go, but never gives a role, and is dropped when the metadata moves again.
//!
//! | file | job |
//! | --- | --- |
//! | `inquiry` | notices the standstill, and asks |
//! | `view` | decides what to believe |
//!
//! Where another broker knows a later leader epoch, this broker gives up its role in that partition:
//!
//! - It answers NOT_LEADER_OR_FOLLOWER or NOT_COORDINATOR, also to `acks=1` and to the requests that wait.
//! - Metadata and FindCoordinator name the new leaders. The broker leaves itself out of the list of brokers
//!   unless it still leads a partition, and never names itself as the controller.
//! - It closes the connection of a request that it would have to forward to the controller, so that the
//!   client asks another broker. It still answers for itself, as to `kavka status` or a change of its log
//!   levels.
//!
//! It keeps the partitions that no other broker has taken over, such as those with one replica.

mod inquiry;
mod view;

pub use inquiry::HearsayInquiry;
