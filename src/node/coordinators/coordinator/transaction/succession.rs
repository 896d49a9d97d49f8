//! Keeps transactions from beginning while a former coordinator may still answer from its old state. Pure.
//!
//! In transaction version 2, brokers add a transaction's partitions, and the producer sends only EndTxn. So a
//! transaction can begin at the new coordinator while its producer still knows the former one, which would
//! answer EndTxn with the fatal INVALID_TXN_STATE.
//!
//! A kavka coordinator gives such an answer only after its followers have confirmed that it still leads. An
//! Apache Kafka coordinator has no such check, and may already fetch from its successor before it resigns. So
//! the successor asks the former coordinator, and waits until that answers NOT_COORDINATOR. This file only
//! remembers whom to ask, and until when; `service.rs` does the asking.

use std::collections::HashMap;
use std::time::Duration;

use super::TRANSACTION_STATE_TOPIC;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::{MetadataImage, PartitionInfo};
use kavka_protocol::ErrorCode;

/// How long after the election the former coordinator is asked. One whose metadata has stalled never hears of
/// its successor, and must not stop all transactions for that.
const RESIGNATION_MS: i64 = 10_000;
/// A former coordinator that does not answer in this time is not asked again. That is no proof that it has
/// resigned, but Apache Kafka does not wait for it at all.
pub(super) const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Predecessor {
    pub broker_id: i32,
    wait_until_ms: MonotonicMs,
    /// All questions since this time have failed.
    failing_since_ms: Option<MonotonicMs>,
}

#[derive(Default)]
pub(super) struct Succession {
    /// For each partition of `__transaction_state`, the former leader that is not known to have resigned.
    predecessors: HashMap<i32, Predecessor>,
}

impl Succession {
    pub(super) fn on_elected(
        &mut self,
        elected_leaders: &[PartitionInfo],
        previous: &MetadataImage,
        image: &MetadataImage,
        now_ms: MonotonicMs,
    ) {
        let of_the_topic = |elected: &&PartitionInfo| &*elected.topic == TRANSACTION_STATE_TOPIC;
        for elected in elected_leaders.iter().filter(of_the_topic) {
            let Some(before) = previous.topics.partition(elected.topic_id, elected.partition) else {
                continue;
            };
            // A fenced broker is not waited for, because that would delay every fail-over after a crash.
            if before.leader != elected.registration.leader
                && image.cluster.alive_broker(before.leader).is_some()
            {
                let predecessor = Predecessor {
                    broker_id: before.leader,
                    wait_until_ms: now_ms + RESIGNATION_MS,
                    failing_since_ms: None,
                };
                self.predecessors.insert(elected.partition, predecessor);
            }
        }
    }

    /// The former coordinator that must still be asked before a transaction begins in this partition.
    pub(super) fn pending(&self, partition: i32, now_ms: MonotonicMs) -> Option<Predecessor> {
        let predecessor = self.predecessors.get(&partition).copied();
        predecessor.filter(|predecessor| now_ms < predecessor.wait_until_ms)
    }

    /// Takes in what the `asked` predecessor has answered, which is `None` after a timeout. Returns true if a
    /// former coordinator must be asked again.
    pub(super) fn on_answer(
        &mut self,
        partition: i32,
        asked: Predecessor,
        answer: Option<ErrorCode>,
        now_ms: MonotonicMs,
    ) -> bool {
        let Some(predecessor) = self.predecessors.get_mut(&partition) else {
            return false;
        };
        // There has been another election since the question.
        if predecessor.wait_until_ms != asked.wait_until_ms {
            return true;
        }
        let must_wait = match answer {
            None | Some(ErrorCode::NotCoordinator) => false,
            // A question that fails says nothing, so it is repeated for as long as an answer would be waited
            // for. INVALID_TXN_STATE stands for a question that this broker was not authorized to ask.
            Some(ErrorCode::NetworkException | ErrorCode::InvalidTxnState) => {
                let since_ms = *predecessor.failing_since_ms.get_or_insert(now_ms);
                now_ms - since_ms < QUESTION_TIMEOUT.as_millis() as i64
            }
            Some(_) => {
                predecessor.failing_since_ms = None;
                true
            }
        };
        if !must_wait {
            self.predecessors.remove(&partition);
        }
        must_wait
    }
}

#[cfg(test)]
mod succession_test {
    use super::*;

    #[test]
    fn failed_question_ends_the_wait_only_after_a_second() {
        let asked = Predecessor {
            broker_id: 2,
            wait_until_ms: MonotonicMs::at(RESIGNATION_MS),
            failing_since_ms: None,
        };
        let waits_after = |answers: &[(ErrorCode, i64)]| {
            let mut succession = Succession::default();
            succession.predecessors.insert(0, asked);
            (answers.iter()).all(|&(answer, now_ms)| {
                succession.on_answer(0, asked, Some(answer), MonotonicMs::at(now_ms))
            })
        };
        let failed = ErrorCode::NetworkException;
        assert!(waits_after(&[(failed, 2_000), (failed, 2_900)]));
        assert!(!waits_after(&[(failed, 2_000), (failed, 3_000)]));
        assert!(waits_after(&[
            (failed, 0),
            (ErrorCode::None, 500),
            (failed, 2_000)
        ]));
        assert!(!waits_after(&[(ErrorCode::NotCoordinator, 10)]));
    }
}
