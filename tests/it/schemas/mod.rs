//! The schema registry, and the tools and pages that use it.

mod checked_records;
pub mod registry;
mod tools;
