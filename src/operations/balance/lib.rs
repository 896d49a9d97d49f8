//! `kavka balance`, `kavka drain` and `kavka retire`, which Apache Kafka has no tools for.
//!
//! ```text
//! flags, command  the command line, and the course of a run
//! advice          what the user does after a drain
//! retire/         takes a node out of the cluster, of which a drain is one step
//! report          a plan as text and as JSON
//! planner/        decides where replicas should be
//! executor/       takes them there, and leaves no throttle behind
//! real_site       the executor's door to the cluster and the user
//! healing/        self-healing, which plans and executes in a broker
//! requests        what both of those ask of the cluster
//! state_file      keeps the executor's journal
//! cordon          keeps new replicas off what is drained
//! emptiness       decides whether a drain is complete
//! survey, layout  ask where the replicas are, and hold the answer
//! defaults        asks which settings each topic would have on each broker
//! differences     finds the brokers on which a topic would behave differently
//! ```
//!
//! A *look* reads the `Layout` of the whole cluster. A *move* takes replicas of a partition to other brokers,
//! as a reassignment, or to other disks. The *journal*, in the state file, lists the throttles, cordons and
//! moves that are ours, so that the next run can undo them if this one is killed.

mod advice;
mod command;
mod cordon;
mod defaults;
mod differences;
mod emptiness;
mod executor;
mod flags;
pub mod healing;
pub mod layout;
pub mod planner;
mod real_site;
pub mod report;
mod requests;
mod retire;
mod state_file;
pub mod survey;
#[cfg(test)]
mod test_support;

use kavka_shell::Tool;

pub use flags::MIN_DIFFERENCE_BYTES;

pub const TOOLS: &[Tool] = &[flags::BALANCE, flags::DRAIN, flags::RETIRE, retire::admit::TOOL];
