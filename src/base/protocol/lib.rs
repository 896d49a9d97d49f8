//! Requests, responses, records, API keys and error codes. This layer does no I/O.
//!
//! Requests and responses are the types of the kafka-protocol crate. `build.rs` generates the types of
//! records from `schemas/`, with the same `Encodable` and `Decodable` traits.
//!
//! Bytes from outside must pass [`layout::Layout::check`] first. The crate's decoders reserve an element for
//! each byte that is left if an array length says so, which can be gigabytes. The readers of `by_hand` check
//! as they read.

mod api_error;
mod api_key;
pub mod by_hand;
mod error_code;
pub mod internal_topics;
pub mod java_text;
pub mod layout;
pub mod messages;
pub mod murmur2;
pub mod private_tags;
pub mod records;
/// The build script's parser. It panics on a bad schema, which would have failed the build already.
#[path = "codegen/schema.rs"]
pub mod schema;
pub mod special_timestamps;
mod wire;

pub use api_error::ApiError;
pub use api_key::ApiKey;
pub use error_code::ErrorCode;
pub use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
pub use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};
pub use wire::WireError;

pub static RECORDS_SCHEMA: &str = include_str!("schemas/records.schema");

/// The imports of the generated code.
mod prelude {
    pub(super) use super::records::UnknownRecord;
    pub(super) use super::wire::*;
    pub(super) use bytes::{Buf, Bytes};
    pub(super) use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
    pub(super) use kafka_protocol::protocol::{Decodable, Encodable, Message, StrBytes, VersionRange};
    pub(super) use std::collections::BTreeMap;
    pub(super) use uuid::Uuid;
}

#[cfg(test)]
mod protocol_test;
#[cfg(any(test, feature = "testing"))]
pub mod test_messages;
