//! What happens to every request around its handler.

pub(super) mod authorization;
pub(super) mod bulk;
pub(super) mod dispatch;
pub(super) mod forwarding;
pub(super) mod repeats;
pub(super) mod request_log;
pub(super) mod throttling;
