//! The schema registry, and the tools and pages that use it.

pub mod registry;
mod tools;
