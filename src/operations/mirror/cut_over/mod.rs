//! Makes mirrored topics writable, and turns a mirror round.
//!
//! ```text
//! promotion     the steps from a copy to a writable topic
//! rest          whether the source has come to rest, and the copy has all of it
//! last_copy     the last check of the records, and the last configs
//! positions     the last positions of the groups
//! leftovers     deletes copied offsets that the source no longer has
//! opening       removes the mark, and aborts open transactions
//! reversal      marks the former source of a promoted topic, so that it can be copied to
//! adoption      takes over the offsets that the groups have there
//! confirmation  keeps the topics of a drill from being copied back
//! ```

mod adoption;
mod confirmation;
mod last_copy;
mod leftovers;
mod opening;
mod positions;
mod promotion;
mod rest;
pub(crate) mod reversal;

pub use promotion::Promotion;
