//! Reads the subscriptions and assignments that consumers embed as bytes in JoinGroup and SyncGroup. Pure.

use bytes::Bytes;

use kavka_protocol::records::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kavka_protocol::{Decodable, StrBytes};

const HIGHEST_VERSION: i16 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MalformedProtocol;

/// A newer version is read as the highest known one, because versions only append fields.
pub fn version(bytes: &Bytes) -> Result<i16, MalformedProtocol> {
    match bytes.first_chunk().copied().map(i16::from_be_bytes) {
        Some(version @ 0..) => Ok(version.min(HIGHEST_VERSION)),
        _ => Err(MalformedProtocol),
    }
}

fn decode<T: Decodable>(bytes: &Bytes, version_max: i16) -> Result<T, MalformedProtocol> {
    let version = version(bytes)?.min(version_max);
    let mut after_version = bytes.slice(size_of::<i16>()..);
    T::decode(&mut after_version, version).map_err(|_| MalformedProtocol)
}

pub fn subscription(bytes: &Bytes) -> Result<ConsumerProtocolSubscription, MalformedProtocol> {
    decode(bytes, HIGHEST_VERSION)
}

pub fn assignment(bytes: &Bytes) -> Result<ConsumerProtocolAssignment, MalformedProtocol> {
    decode(bytes, HIGHEST_VERSION)
}

/// Reads only the fields of version 0, with which every version of a subscription begins.
pub fn subscribed_topics(bytes: &Bytes) -> Result<Vec<StrBytes>, MalformedProtocol> {
    let subscription: ConsumerProtocolSubscription = decode(bytes, 0)?;
    // A slice would keep the whole request in memory.
    let copy = |topic: &StrBytes| StrBytes::from_string(topic.to_string());
    Ok(subscription.topics.iter().map(copy).collect())
}
