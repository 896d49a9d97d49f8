//! Lets a broker that has handed over its partitions finish the change of leaders before it stops.
//!
//! Say that the controller makes B the leader when A and B both end at offset 100. A appends up to 105 before
//! it hears of that, and B never gets those records. If A matches its log with B's by a fetch before it
//! stops, it knows that they are not committed, and truncates them like any follower. After a restart it
//! could not rule out an unclean election, so it would move them to a folder of their own and log an error.

use std::time::Duration;

use crate::ReplicaManager;
use kavka_io::switches::{Rule, is_off};
use kavka_telemetry::warn;

/// A healthy leader answers much sooner, and an unhealthy one must not hold up the shutdown for long.
const PATIENCE: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl ReplicaManager {
    /// Waits until the new leaders have compared all uncommitted records with their logs. The controller
    /// must have granted the shutdown, so that this broker is about to lead nothing.
    pub async fn await_matched_logs(&self) {
        let partitions = self.online_partitions();
        // A follower goes on fetching, so a partition that was matched may get a new tail.
        let unmatched = || partitions.iter().filter(|it| it.may_have_unmatched_tail());
        let all_matched = async {
            loop {
                // `is_off` is true only in a test that switches this wait off.
                if unmatched().next().is_none() || is_off(Rule::MatchBeforeShutdown) {
                    return;
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        if tokio::time::timeout(PATIENCE, all_matched).await.is_err() {
            warn!(
                partitions = unmatched().count(),
                "the broker stops before all leaders have checked its uncommitted records"
            );
        }
    }
}
