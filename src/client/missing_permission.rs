//! Tells the operator that another node denies the requests of this one.
//!
//! The callers send their requests again, so the cluster recovers as soon as the permission is granted.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::protocol::{ApiKey, ErrorCode};

/// The retries of all requests share one line in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub const MISSING_PERMISSION_ADVICE: &str = "Add the principal of this node to super.users on every node. \
    The log of the other node names the principal that it denied.";

static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);

/// Warns if `error_code`, from the response of another node, reports a missing permission.
pub fn warn_if_denied(api: ApiKey, error_code: i16) {
    let error = ErrorCode::from_code(error_code);
    if !matches!(
        error,
        ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed
    ) {
        return;
    }
    let mut last = LAST_WARNING.lock();
    if last.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
        *last = Some(Instant::now());
        tracing::warn!(
            "Another node answered {} with {}. {MISSING_PERMISSION_ADVICE}",
            api.name(),
            error.name()
        );
    }
}
