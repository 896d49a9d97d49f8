//! `kavka backup` and `kavka restore`.

mod acls;
pub mod commands;
pub mod losses;
pub mod schemas;
mod status;
