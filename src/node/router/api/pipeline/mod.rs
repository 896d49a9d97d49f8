//! What happens to every request around its handler.
//!
//! A request passes these in order:
//!
//! ```text
//! bulk            moves a large request to threads of its own
//! throttling      charges it to its client's quotas
//! request_log     writes a line for it
//! auditing        records it in the audit trail, if the router table calls it a change
//! dispatch        decodes it, calls the handler and encodes the response
//! forwarding      sends it to the active controller instead, if the router table says so
//! ```
//!
//! Handlers ask `authorization` what the client may do, and `repeats` about names that a request repeats.
//! `refusals` counts the errors and throttles in the responses, and `counting` what each connection does.

pub(super) mod auditing;
pub(super) mod authorization;
pub(super) mod bulk;
mod counting;
pub(super) mod dispatch;
pub(super) mod forwarding;
pub(super) mod refusals;
pub(super) mod repeats;
pub(super) mod request_log;
pub(super) mod throttling;
