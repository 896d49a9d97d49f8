//! Encodes requests, decodes responses and chooses the version in which both travel. Pure.
//!
//! The frames here have a header and a body, but no size prefix.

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
    RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(client_id)
        .encode(frame, R::header_version(version))
        .and_then(|()| request.encode(frame, version))
        .map_err(ClientError::invalid_request)
}

/// Records in the response are slices of `frame`, not copies.
pub fn decode_response<R: Request>(
    mut frame: Bytes,
    version: i16,
    correlation_id: i32,
) -> Result<R::Response, ClientError> {
    let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version))
        .map_err(ClientError::invalid_response)?;
    if header.correlation_id != correlation_id {
        return Err(ClientError::invalid_response("it belongs to another request"));
    }
    // The decoder reserves memory for any array length that it reads, so the lengths are checked first.
    if let Some(layout) = layout::response(R::KEY) {
        layout
            .check(version, &frame)
            .map_err(ClientError::invalid_response)?;
    }
    R::Response::decode(&mut frame, version).map_err(ClientError::invalid_response)
}

/// Returns the highest stable version up to `max_version` that this node knows and the other one serves.
pub(super) fn choose_version(key: i16, max_version: i16, served: &[ApiVersion]) -> Result<i16, ClientError> {
    let own = ApiKey::from_code(key)
        .ok_or_else(|| ClientError::invalid_request("its API key is unknown"))?
        .info();
    let own_stable_max = match own.latest_version_unstable {
        true => own.max_version - 1,
        false => own.max_version,
    };
    if let Some(theirs) = served.iter().find(|api| api.api_key == key) {
        let lowest = own.min_version.max(theirs.min_version);
        let highest = max_version.min(own_stable_max).min(theirs.max_version);
        if lowest <= highest {
            return Ok(highest);
        }
    }
    Err(ClientError::UnsupportedVersion { api: own.name })
}
