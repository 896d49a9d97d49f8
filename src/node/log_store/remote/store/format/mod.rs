//! The format of Aiven's plug-in for tiered storage. Whatever is parsed here comes from the store or from a
//! topic, and is not trusted.
//!
//! ```text
//! keys       the names of a segment's three objects, and the custom metadata that may hold them
//! manifest   the object that says how the other two are laid out
//! chunks     where the chunks of the log lie, and their compression
//! cipher     the encryption of chunks, and of their key
//! indexes    the offset, time and transaction indexes, as a reader keeps them
//! ```

pub(super) mod chunks;
pub(super) mod cipher;
#[cfg(test)]
mod format_test;
pub(super) mod indexes;
pub(super) mod keys;
pub(super) mod manifest;
