//! Decodes the header and the body of a request.
//!
//! As in Kafka, bytes after the body are ignored, and invalid UTF-8 is replaced as Java does.

use std::fmt::Display;

use bytes::{Buf, Bytes};

use super::request_error::RequestError;
use kavka_concepts::activity::ActivityRequest;
use kavka_protocol::messages::DescribeClusterRequest;
use kavka_protocol::{ApiKey, Decodable, StrBytes, java_text, layout};

/// One request may carry this many array elements. Each takes about 200 bytes once it is decoded.
const ELEMENTS_MAX: usize = 2_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHead {
    pub api_key: ApiKey,
    pub api_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
}

impl RequestHead {
    /// Takes the header off the front of `frame`. If the client id is that of the last request, the two
    /// share it.
    pub fn decode(frame: &mut Bytes, last_client_id: Option<&StrBytes>) -> Result<Self, RequestError> {
        if frame.len() < 8 {
            return Err(RequestError::Header("shorter than 8 bytes"));
        }
        let key = frame.get_i16();
        let api_version = frame.get_i16();
        let correlation_id = frame.get_i32();
        let api_key = ApiKey::from_code(key).ok_or(RequestError::UnknownApiKey(key))?;
        let client_id = Self::decode_client_id(frame, last_client_id)?;
        if api_key.request_header_version(api_version) >= 2 {
            Self::skip_tagged_fields(frame)?;
        }
        Ok(Self {
            api_key,
            api_version,
            correlation_id,
            client_id,
        })
    }

    fn decode_client_id(
        frame: &mut Bytes,
        last: Option<&StrBytes>,
    ) -> Result<Option<StrBytes>, RequestError> {
        if frame.len() < 2 {
            return Err(RequestError::Header("no client id"));
        }
        let length = frame.get_i16();
        if length < 0 {
            return Ok(None);
        }
        let length = length as usize;
        if length > frame.len() {
            return Err(RequestError::Header("the client id is longer than the frame"));
        }
        // The id is copied, because a group member keeps it and must not keep the whole frame in memory.
        let id = match last {
            Some(last) if last.as_bytes() == &frame[..length] => last.clone(),
            _ => StrBytes::from_string(java_text::decode(&frame[..length])),
        };
        frame.advance(length);
        Ok(Some(id))
    }

    fn skip_tagged_fields(frame: &mut Bytes) -> Result<(), RequestError> {
        const CUT: RequestError = RequestError::Header("the tagged fields are cut short");
        let field_count = unsigned_varint(frame).ok_or(CUT)?;
        for _ in 0..field_count {
            let _tag = unsigned_varint(frame).ok_or(CUT)?;
            let size = unsigned_varint(frame).ok_or(CUT)? as usize;
            if size > frame.len() {
                return Err(CUT);
            }
            frame.advance(size);
        }
        Ok(())
    }
}

fn unsigned_varint(frame: &mut Bytes) -> Option<u32> {
    let mut value = 0u32;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *frame.first()?;
        frame.advance(1);
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Checks the body against the schema of its API first. The decoder would otherwise reserve memory for
/// elements that a client only claims.
pub fn decode<T: Decodable>(api_key: ApiKey, version: i16, body: Bytes) -> Result<T, RequestError> {
    let mut body = checked_body(api_key, version, body)?;
    T::decode(&mut body, version).map_err(|error| unreadable(api_key, version, &error))
}

/// Returns the question of `kavka clients` or `kavka changes`, if the request carries one.
#[inline]
pub(crate) fn activity_request(api_key: ApiKey, version: i16, body: &Bytes) -> Option<ActivityRequest> {
    if api_key != ApiKey::DescribeCluster {
        return None;
    }
    let request: DescribeClusterRequest = decode(api_key, version, body.clone()).ok()?;
    ActivityRequest::in_request(&request.unknown_tagged_fields)?.ok()
}

fn unreadable(api_key: ApiKey, version: i16, reason: &dyn Display) -> RequestError {
    RequestError::Body {
        api: api_key.name(),
        version,
        reason: reason.to_string(),
    }
}

fn checked_body(api_key: ApiKey, version: i16, body: Bytes) -> Result<Bytes, RequestError> {
    let failed = |reason: &dyn Display| unreadable(api_key, version, reason);
    let checked = layout::check_request(api_key.code(), version, &body).map_err(|error| failed(&error))?;
    if checked.elements > ELEMENTS_MAX {
        return Err(failed(&format!("{} elements are too many", checked.elements)));
    }
    if checked.invalid_strings > 0 {
        let valid = layout::replace_invalid_text(api_key.code(), version, &body);
        return valid.map(Bytes::from).map_err(|error| failed(&error));
    }
    Ok(body)
}
