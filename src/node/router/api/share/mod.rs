//! The requests of share groups: those of members and of administrators, and those between brokers about the
//! stored state.

mod acknowledgements;
pub(super) mod alter_share_group_offsets;
pub(super) mod delete_share_group_offsets;
pub(super) mod delete_share_group_state;
pub(super) mod describe_share_group_offsets;
pub(super) mod initialize_share_group_state;
pub(super) mod read_share_group_state;
pub(super) mod read_share_group_state_summary;
pub(super) mod share_acknowledge;
pub(super) mod share_fetch;
mod share_fetch_response;
pub(super) mod share_group_describe;
pub(super) mod share_group_heartbeat;
mod state_operations;
pub(super) mod write_share_group_state;

use crate::RequestContext;
use kavka_coordinator::share::serves_share_groups;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The requests of clients need `share.version` 1.
fn check_share_version(context: &RequestContext) -> Result<(), ApiError> {
    match serves_share_groups(&context.broker.metadata.load()) {
        true => Ok(()),
        false => Err(ErrorCode::UnsupportedVersion.into()),
    }
}

/// The error code and the message of a response, or of a part of one.
fn error_fields<T>(result: &Result<T, ApiError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(error) => (
            error.code.code(),
            Some(StrBytes::from_string(error.message_or_default().to_owned())),
        ),
    }
}
