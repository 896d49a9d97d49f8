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

mod inquiry;
mod view;

pub use inquiry::HearsayInquiry;
