//! Names the settings that are accepted, but do not do what they say. The node logs each warning, and
//! `kavka status` shows it. A warning never holds the value of a password or of an unknown key.
//!
//! `file` judges the node's properties file, `stored` the configs in the metadata log, and `roles` compares
//! the node's settings with those of the active controller. What `safeguards` finds is no warning, but stops
//! the start.

mod file;
pub mod roles;
pub mod safeguards;
pub mod stored;

pub(super) use file::of_file;

use super::definition::ConfigKey;
use super::value;

/// Compares values and not texts, so that `TRUE` equals `true`.
fn is_same(key: &ConfigKey, text: &str, other: Option<&str>) -> bool {
    other.is_some_and(|other| value::parse(key, text).ok() == value::parse(key, other).ok())
}
