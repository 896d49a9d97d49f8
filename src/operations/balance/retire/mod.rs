//! `kavka retire` takes a node out of a cluster for good.
//!
//! ```text
//! facts    asks what the node still is to the cluster
//! plan     decides which steps are left, and what speaks against them
//! steps    the requests of each step but the drain
//! course   takes one step after another
//! wording  the plan as text and as JSON
//! ```
//!
//! Each step is chosen from fresh facts, and nothing is stored, so a run can be repeated from any point.
//!
//! A voter that is down leaves the quorum first, since it only raises the majority. One that runs leaves
//! after the drain and before its stop, so that the quorum never has a silent voter. But a controller with
//! auto-join asks for its vote again for as long as it runs, and therefore leaves right after its stop.

pub(super) mod course;
mod facts;
mod plan;
mod steps;
mod wording;
