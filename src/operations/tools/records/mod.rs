//! Reads, finds and writes records, for the console and for the command line alike.
//!
//! ```text
//! format        the formats of a key or a value, and the bytes of a text in one of them (pure)
//! catalog       the schemas that records have named, with bounds on the look-ups (pure)
//! decoder       turns a key or a value into JSON (pure)
//! internal      the same for Kafka's internal topics (pure)
//! draft         a record that is put together from texts (pure)
//! query         which records are wanted, and where a match lies (pure)
//! text_filter   finds a text in any case (pure)
//! json_text     the tokens of JSON, and its fields (pure)
//! json_line/    a record as a line of JSON, and back (pure)
//! listing       records as JSON lines, CSV or lines for a terminal (pure)
//! scan          reads partitions to their ends, and lists the matches
//! flags         the flags that the tools for records share
//! search        `kavka search`
//! ```

mod catalog;
mod decoder;
mod draft;
pub(crate) mod flags;
mod format;
mod internal;
pub(crate) mod json_line;
pub mod json_text;
mod listing;
mod query;
#[cfg(test)]
mod records_test;
mod scan;
mod search;
mod text_filter;

pub use catalog::Catalog;
pub use decoder::{Decoded, Decoder, Form};
pub use draft::{Draft, Encoding};
pub(crate) use format::EncodeError;
pub use format::{Format, hex, readable, readable_with_escapes};
pub use kavka_record::framing::Part;
pub use listing::Layout;
pub(crate) use listing::plain_text;
pub use query::{Criteria, Query, QueryError, Undecided};
pub use scan::{INFLATED_BATCH_MAX, Scan, ScanStart, unread_batch};

use kavka_shell::Tool;

pub const TOOLS: &[Tool] = &[search::TOOL];
