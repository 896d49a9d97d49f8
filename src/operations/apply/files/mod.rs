//! The format of the files. Pure.
//!
//! ```text
//! yaml      turns text into a tree whose nodes know their lines
//! reader    turns such trees into one description
//! access    reads ACLs, also in their short form, and users
//! values    configs and quotas as people write them
//! writer    writes a description so that it reads back the same
//! ```

mod access;
#[cfg(test)]
mod files_test;
mod reader;
pub(crate) mod values;
pub(crate) mod writer;
mod yaml;

pub(crate) use reader::Files;
