//! `kavka mirror`, and what a node does for it.

pub mod acls;
pub mod commands;
mod completeness;
pub mod copy_append;
mod groups;
mod obstacles;
mod odd_sources;
pub mod schemas;
pub mod status;
