//! `kavka retire` takes a node out of a cluster for good.
//!
//! ```text
//! facts    asks what the node still is to the cluster
//! plan     decides which steps are left, and what speaks against them
//! steps    the requests of each step but the drain
//! course   takes one step after another
//! wording  the plan as text and as JSON
//! admit    `kavka admit`, which takes a retired node back
//! ```
//!
//! Each step is chosen from fresh facts, so a run can be repeated from any point.
//!
//! A voter that is down leaves the quorum first, since it only raises the majority. One that runs leaves
//! after the drain and before its stop, so that the quorum never has a silent voter. Apache Kafka remembers
//! no retirement. There a voter with auto-join gets its vote back, and leaves again after its stop.

pub(super) mod admit;
pub(super) mod course;
mod facts;
mod plan;
mod steps;
mod wording;
