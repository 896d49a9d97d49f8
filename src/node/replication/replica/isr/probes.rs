//! Takes the probes that `slowness` judges, and those of `produce_waits`. It touches no file.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::slowness::Progress;
use crate::{Partition, ReplicaManager};
use kavka_concepts::node_report::{REPLICA_LATE_MS, TIMER_LATE_MS};

/// The pauses differ, so that the probes do not fall into step with a limit on the processor's time.
const PAUSES_MS: [u64; 7] = [370, 530, 410, 590, 330, 490, 450];
const PARTITIONS_MAX: usize = 128;

impl ReplicaManager {
    pub(crate) async fn probe_periodically(self: Arc<Self>) {
        for (turn, pause_ms) in PAUSES_MS.into_iter().cycle().enumerate() {
            let due = Instant::now() + Duration::from_millis(pause_ms);
            sleep_until(due).await;
            let delay = due.elapsed();
            let missed = delay.div_duration_f32(Duration::from_millis(pause_ms));
            self.context.slowness.lock().on_missed_probes(missed as u32);
            let was_timer_late = delay >= Duration::from_millis(TIMER_LATE_MS);
            self.probe_produce_waits();
            let ends = self.ends_of_busy_logs(turn);
            if !ends.is_empty() {
                sleep(Duration::from_millis(REPLICA_LATE_MS)).await;
            }
            let progress = ends.iter().map(|(partition, end)| partition.progress_to(*end));
            let progress: Vec<Progress> = progress.collect();
            self.context.slowness.lock().on_probe(was_timer_late, &progress);
        }
    }

    /// A partition is listed for the periodic check after a write, and while a follower lacks records.
    fn ends_of_busy_logs(&self, turn: usize) -> Vec<(Arc<Partition>, i64)> {
        let names = self.context.check_list.sample(PARTITIONS_MAX, turn);
        let ends = names.iter().filter_map(|name| {
            let partition = self.hosted_partition(name)?.online()?;
            let end_offset = partition.log().log_end_offset();
            partition.is_leader().then_some((partition, end_offset))
        });
        ends.collect()
    }
}
