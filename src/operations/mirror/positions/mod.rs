//! The mirror's rules on the positions of groups.
//!
//! ```text
//! standing     whether a group has moved to the destination; what a copier commits (pure)
//! log_starts   when a copy drops what its source has dropped, and the floors that follow from that (pure)
//! outputs      which topics may hold output that the safe positions run ahead of (pure)
//! entries      the positions in the mirror's state (pure)
//! reading      reads the groups of the destination, and those that are left out
//! comparison   compares the two sides for `verify`
//! ```
//!
//! Positions are published when the copy has passed their output barrier. A mirror does not wait for a
//! stopped topic, but only positions that have waited for all topics are *safe*, and a forced promotion goes
//! back to these. While a topic is *uncovered*, its copy may lack even their output, and a forced promotion
//! goes back to the log's start.
//!
//! A consumer whose position is missing or out of range begins at the log's end by default, and so skips
//! records. While a group's position waits, it therefore gets its *floor*: the log start of the copy, or its
//! position at the source if that is lower.

mod comparison;
mod entries;
mod log_starts;
mod outputs;
mod reading;
#[cfg(test)]
mod rules_test;
mod standing;

pub(crate) use entries::{Stored, changes, note_step, progress, stored, stored_at};
pub(crate) use log_starts::{HeldStarts, RisenStart, Starts, floors, lift};
pub(crate) use outputs::Outputs;
pub(crate) use reading::{GroupsHere, reversal_end};
pub(crate) use standing::GroupHere;

pub(crate) const COPYING_POSITIONS: &str = "copying the positions";
