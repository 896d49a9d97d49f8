//! Makes mirrored topics writable, and turns a mirror round.
//!
//! ```text
//! promotion   the steps from a copy to a writable topic
//! rest        whether the source has come to rest, and the copy has all of it
//! reversal    marks the former source of a promoted topic, so that it can be copied to
//! ```

mod promotion;
mod rest;
pub(crate) mod reversal;

pub use promotion::Promotion;
