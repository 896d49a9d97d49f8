//! Sends transactional producers away from a broker that they can reach, but the other nodes cannot.
//!
//! Such a broker never learns that its coordinators have moved, and it cannot finish a transaction. An error
//! that means "try here again" would hold the producer for as long as the cut lasts. If it is the quorum that
//! is down, the producer merely looks up the same coordinator again.

use std::time::Duration;

use super::RequestContext;
use crate::protocol::ErrorCode;

/// Returns the error that the producer gets in place of its coordinator's `error`.
pub(super) fn redirect(context: &RequestContext, error: ErrorCode) -> ErrorCode {
    let broker = &context.broker;
    let session = Duration::from_millis(broker.config.broker_session_timeout_ms.unsigned_abs().into());
    after_silence(error, broker.controller_channel.silence(), session)
}

fn after_silence(error: ErrorCode, silence: Duration, session: Duration) -> ErrorCode {
    match error {
        ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorLoadInProgress if silence > session => {
            ErrorCode::CoordinatorNotAvailable
        }
        error => error,
    }
}

#[cfg(test)]
mod cut_off_test {
    use super::*;

    #[test]
    fn only_errors_that_hold_the_producer_change_and_only_after_the_session() {
        let after =
            |error, seconds| after_silence(error, Duration::from_secs(seconds), Duration::from_secs(9));
        for error in [
            ErrorCode::ConcurrentTransactions,
            ErrorCode::CoordinatorLoadInProgress,
        ] {
            assert_eq!(after(error, 9), error);
            assert_eq!(after(error, 10), ErrorCode::CoordinatorNotAvailable);
        }
        assert_eq!(after(ErrorCode::ProducerFenced, 10), ErrorCode::ProducerFenced);
    }
}
