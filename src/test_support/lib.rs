//! What the unit tests of all crates share.
#![allow(clippy::expect_used)]

pub mod seeds;

use std::path::Path;

/// The root of the checkout.
pub fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}
