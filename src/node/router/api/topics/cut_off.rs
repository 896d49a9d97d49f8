//! Sends clients away from a broker that they can reach, but the other nodes cannot.
//!
//! Such a broker never learns that its coordinators have moved to other brokers. That does harm in two ways:
//!
//! - It cannot finish a transaction, so an error that means "try here again" would hold the producer for as
//!   long as the cut lasts. `redirect` replaces such an error.
//! - Its committed offsets grow stale, so a consumer that rewinds to them would process committed input
//!   twice. A request for stable offsets is safe, because the coordinator first has its in-sync followers
//!   confirm that it still leads. For the other requests, `may_have_lost_group` limits the harm.

use std::time::Duration;

use crate::RequestContext;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

/// True if another broker may soon coordinate this group, or does already: no controller has responded for
/// half a session timeout, and a follower that could be elected has not fetched for a quarter of one.
///
/// A quorum that is merely down elects nobody. Then the other replicas go on fetching from this broker, and
/// it goes on serving offsets, as in Kafka.
pub(crate) async fn may_have_lost_group(context: &RequestContext, group_id: &str) -> bool {
    let broker = &context.broker;
    let session_ms = session_ms(context);
    if broker.controller_channel.silence() <= Duration::from_millis(session_ms.unsigned_abs()) / 2 {
        return false;
    }
    let name = TopicPartition::new(
        GROUP_METADATA_TOPIC,
        broker.group_coordinator.partition_for(group_id),
    );
    let since_ms = broker.clock.monotonic_ms() - session_ms / 4;
    let Ok(partition) = broker.replica_manager.get_partition(&name) else {
        return false;
    };
    partition.has_lost_touch_since(since_ms).await
}

/// Only the controllers' files need a session timeout that suits this broker's heartbeats. So the one in its
/// own file may be shorter than the ordinary silence between two of them. With a heartbeat every 10 s and a
/// session timeout of 9 s, this returns 21 s, half of which is a little more than that silence.
fn session_ms(context: &RequestContext) -> i64 {
    let config = &context.broker.config;
    let heartbeat_ms = i64::from(config.broker_heartbeat_interval_ms);
    i64::from(config.broker_session_timeout_ms).max(2 * heartbeat_ms + heartbeat_ms.min(1000))
}

/// Returns the error that the producer gets in place of its coordinator's `error`. If no controller has
/// responded for a whole session timeout, an error that means "try here again" becomes one that makes it look
/// for its coordinator.
pub(crate) fn redirect(context: &RequestContext, error: ErrorCode) -> ErrorCode {
    let broker = &context.broker;
    let session = Duration::from_millis(session_ms(context).unsigned_abs());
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
