//! Lets a leader find out, without a clock, that it had not been replaced when a request arrived.
//!
//! A replica stops fetching from its leader before it follows another or leads itself. So when the request
//! arrives, the leader begins a round of confirmation. A follower sends its next fetch only after the answer
//! to its waiting one, which proves that it still followed after the request had arrived. Any other fetch
//! proves nothing, because it may have been sent earlier and be late. A round costs one round trip, which
//! concurrent requests share.

use std::time::Duration;

use kavka_io::clock::MonotonicMs;

use super::Partition;
use crate::ReplicaError;

/// A client that waits in vain should soon look for another leader.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// A follower whose fetch was answered gets this long to send the next one.
const NEXT_FETCH_TIMEOUT: Duration = Duration::from_millis(500);

impl Partition {
    /// Succeeds if no other leader can have committed a record before this call.
    pub async fn confirm_leadership(&self) -> Result<(), ReplicaError> {
        let (leader_epoch, round) = {
            let mut state = self.leader_state()?;
            (state.leader_epoch(), state.begin_confirmation())
        };
        self.waiters.wake_followers();
        // The periodic check must see this partition, to drop from the ISR a follower that never confirms.
        self.list_for_check();
        let confirmed = async {
            loop {
                let changed = self.confirmation_changed.notified();
                if self.is_confirmed(leader_epoch, round)? {
                    return Ok(());
                }
                changed.await;
            }
        };
        let confirmed = tokio::time::timeout(CONFIRMATION_TIMEOUT, confirmed).await;
        confirmed.unwrap_or(Err(ReplicaError::RequestTimedOut))
    }

    /// True if a follower that could be elected has not fetched since `since_ms`, and does not do so now. Its
    /// fetch may just be waiting here, for as long as its own `replica.fetch.wait.max.ms` says. So a round of
    /// confirmation ends that wait first.
    pub async fn has_lost_touch_since(&self, since_ms: MonotonicMs) -> bool {
        match self.leader_state() {
            Ok(mut state) if state.has_silent_successor(since_ms) => state.begin_confirmation(),
            _ => return false,
        };
        self.waiters.wake_followers();
        self.list_for_check();
        let all_have_fetched = async {
            loop {
                let changed = self.confirmation_changed.notified();
                if !self.state().has_silent_successor(since_ms) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(NEXT_FETCH_TIMEOUT, all_have_fetched)
            .await
            .is_err()
            || !self.is_leader()
    }

    /// True once the followers that have not confirmed `round` cannot have committed under another leader:
    /// they are fewer than `min.insync.replicas`, or none of them is in the ISR.
    fn is_confirmed(&self, leader_epoch: i32, round: u64) -> Result<bool, ReplicaError> {
        let state = self.state();
        if !state.has_led_since(leader_epoch) {
            return Err(self.not_leader());
        }
        Ok(state.is_confirmed(round, self.log.load().min_insync_replicas()))
    }
}

#[cfg(test)]
#[path = "confirmation_test.rs"]
mod confirmation_test;
