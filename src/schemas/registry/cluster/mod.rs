//! The registry's requests to the brokers. All of it runs in the simulation too.
//!
//! ```text
//! store      creates and checks the topic, follows it, and publishes the state
//! writer     appends a batch, but only if this instance has read the batch before it
//! member     takes part in the group of all instances, by the rules of `election`
//! ```

mod election;
mod member;
mod store;
mod writer;

pub use election::Identity;
pub(super) use election::Writer;
pub(super) use member::Member;
pub(super) use store::Store;
pub(crate) use store::TopicSettings;
pub(super) use writer::Appended;
