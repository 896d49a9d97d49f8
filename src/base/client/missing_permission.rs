//! Tells the operator that another node denies the requests of this one.
//!
//! The callers send their requests again, so the cluster recovers as soon as the permission is granted.

use kavka_protocol::{ApiKey, ErrorCode};
use kavka_telemetry::{log_limiter::LogLimiter, warn};

/// The retries of all requests share one line in ten seconds.
static WARNINGS: LogLimiter = LogLimiter::new(1, 10_000);

pub const MISSING_PERMISSION_ADVICE: &str = "Add the principal of this node to super.users on every node. \
    The log of the other node names the principal that it denied.";

/// Warns if `error_code`, from the response of another node, reports a missing permission.
pub fn warn_if_denied(api: ApiKey, error_code: i16) {
    let error = ErrorCode::from_code(error_code);
    if !matches!(
        error,
        ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed
    ) {
        return;
    }
    if WARNINGS.admits_now() {
        warn!(
            "Another node answered {} with {}. {MISSING_PERMISSION_ADVICE}",
            api.name(),
            error.name()
        );
    }
}
