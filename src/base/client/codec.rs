//! Encodes requests, decodes responses and chooses the version in which both travel. Pure.
//!
//! The frames here have a header and a body, but no size prefix. The generic functions are compiled for each
//! request in each crate that sends it, so they leave all but the body to plain ones.

use bytes::{Bytes, BytesMut};

use super::ClientError;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::messages::{ApiVersionsRequest, RequestHeader, ResponseHeader};
use kavka_protocol::{ApiKey, Decodable, Encodable, HeaderVersion, Request, StrBytes, layout};

/// Room for the header and the body of a small request.
pub(super) const FRAME_START_BYTES: usize = 256;

/// A node refuses an ApiVersions request that does not name the client's software.
pub fn api_versions_request() -> ApiVersionsRequest {
    let mut request = ApiVersionsRequest::default();
    request.client_software_name = StrBytes::from_static_str("kavka");
    request.client_software_version = StrBytes::from_static_str(env!("CARGO_PKG_VERSION"));
    request
}

pub fn encode_request<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<StrBytes>,
) -> Result<Bytes, ClientError> {
    // A produce request gets its full size at once, because a frame that grows would copy the records again.
    let records_bytes = match R::KEY == ApiKey::Produce.code() {
        true => request.compute_size(version).unwrap_or_default(),
        false => 0,
    };
    let mut frame = BytesMut::with_capacity(FRAME_START_BYTES + records_bytes);
    encode_into(&mut frame, request, version, correlation_id, client_id)?;
    Ok(frame.freeze())
}

pub(super) fn encode_into<R: Request>(
    frame: &mut BytesMut,
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<StrBytes>,
) -> Result<(), ClientError> {
    let header_version = R::header_version(version);
    encode_header(frame, header_version, R::KEY, version, correlation_id, client_id)?;
    request
        .encode(frame, version)
        .map_err(ClientError::invalid_request)
}

fn encode_header(
    frame: &mut BytesMut,
    header_version: i16,
    key: i16,
    version: i16,
    correlation_id: i32,
    client_id: Option<StrBytes>,
) -> Result<(), ClientError> {
    let mut header = RequestHeader::default();
    header.request_api_key = key;
    header.request_api_version = version;
    header.correlation_id = correlation_id;
    header.client_id = client_id;
    header
        .encode(frame, header_version)
        .map_err(ClientError::invalid_request)
}

/// Records in the response are slices of `frame`, not copies.
pub fn decode_response<R: Request>(
    mut frame: Bytes,
    version: i16,
    correlation_id: i32,
) -> Result<R::Response, ClientError> {
    let header_version = R::Response::header_version(version);
    check_response(&mut frame, header_version, R::KEY, version, correlation_id)?;
    R::Response::decode(&mut frame, version).map_err(ClientError::invalid_response)
}

/// Takes the header off the front of `frame`, and checks it and the body.
fn check_response(
    frame: &mut Bytes,
    header_version: i16,
    key: i16,
    version: i16,
    correlation_id: i32,
) -> Result<(), ClientError> {
    let header = ResponseHeader::decode(frame, header_version).map_err(ClientError::invalid_response)?;
    if header.correlation_id != correlation_id {
        return Err(ClientError::invalid_response("it belongs to another request"));
    }
    // The decoder reserves memory for elements that may not be there, so the lengths are checked first.
    if let Some(layout) = layout::response(key) {
        layout
            .check(version, frame)
            .map_err(ClientError::invalid_response)?;
    }
    Ok(())
}

/// Returns the highest version up to `max_version` that this node knows and the other one serves.
pub(super) fn choose_version(key: i16, max_version: i16, served: &[ApiVersion]) -> Result<i16, ClientError> {
    let own = ApiKey::from_code(key)
        .ok_or_else(|| ClientError::invalid_request("its API key is unknown"))?
        .info();
    if let Some(theirs) = served.iter().find(|api| api.api_key == key) {
        let lowest = own.min_version.max(theirs.min_version);
        let highest = max_version.min(own.max_version).min(theirs.max_version);
        if lowest <= highest {
            return Ok(highest);
        }
    }
    Err(ClientError::UnsupportedVersion { api: own.name })
}
