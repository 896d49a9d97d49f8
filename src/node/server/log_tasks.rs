//! Starts the periodic work on the logs: retention, checkpoints, cleaner, scrub and the check of free space.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use kavka_config::KafkaConfig;
use kavka_io::threads;
use kavka_log::{BackgroundIntervals, LogCleanerConfig, LogManager, LogScrubConfig};
use kavka_replica::ReplicaManager;
use kavka_telemetry::complaints::log_for_good;
use kavka_telemetry::{error, warn};

const ROOM_CHECK: Duration = Duration::from_secs(1);

/// Dropping it ends the check of free space. The threads end when the log manager shuts down.
#[derive(Debug)]
pub(super) struct LogTasks {
    room_check: JoinHandle<()>,
}

impl Drop for LogTasks {
    fn drop(&mut self) {
        self.room_check.abort();
    }
}

impl LogTasks {
    pub(super) fn start(
        config: &KafkaConfig,
        log_manager: &Arc<LogManager>,
        replica_manager: &Arc<ReplicaManager>,
        runtime: &Handle,
    ) -> Self {
        let intervals = BackgroundIntervals {
            initial_delay_ms: config.log_initial_task_delay_ms,
            retention_check_ms: config.log_retention_check_interval_ms,
            producer_check_ms: config.producer_id_expiration_check_interval_ms.into(),
            flush_check_ms: config.log_flush_scheduler_interval_ms,
            recovery_point_checkpoint_ms: config.log_flush_offset_checkpoint_interval_ms.into(),
            log_start_offset_checkpoint_ms: config.log_flush_start_offset_checkpoint_interval_ms.into(),
            high_watermark_checkpoint_ms: config.replica_high_watermark_checkpoint_interval_ms,
        };
        if let Err(error) = log_manager.start_background(intervals) {
            log_for_good(
                || error!(%error, "could not start the thread of the logs: no retention, no checkpoints"),
            );
        }
        if !config.log_cleaner_enable {
            warn!(
                "log.cleaner.enable is false, so compacted topics and the groups' offsets grow without end"
            );
        } else if let Err(error) = log_manager.start_cleaner(log_cleaner_config(config)) {
            log_for_good(
                || error!(%error, "the log cleaner's threads could not be started: compacted topics grow"),
            );
        }
        let scrub = LogScrubConfig {
            bytes_per_second: config
                .kavka_log_scrub_io_max_bytes_per_second
                .map(|rate| rate as f64),
            interval_ms: config.kavka_log_scrub_interval_ms,
            initial_delay_ms: config.log_initial_task_delay_ms.unsigned_abs(),
        };
        if scrub.bytes_per_second != Some(0.0)
            && let Err(error) = log_manager.start_scrub(scrub)
        {
            log_for_good(
                || error!(%error, "the scrub's thread could not be started: segments are checked only when they are read"),
            );
        }
        Self {
            room_check: runtime.spawn(check_room(log_manager.clone(), replica_manager.clone())),
        }
    }
}

pub(super) fn log_cleaner_config(config: &KafkaConfig) -> LogCleanerConfig {
    let size = |value: i64| usize::try_from(value).unwrap_or(0);
    LogCleanerConfig {
        threads: size(config.log_cleaner_threads.into()),
        dedupe_buffer_size: size(config.log_cleaner_dedupe_buffer_size),
        load_factor: config.log_cleaner_io_buffer_load_factor,
        io_buffer_size: size(config.log_cleaner_io_buffer_size.into()),
        io_max_bytes_per_second: config.log_cleaner_io_max_bytes_per_second,
        backoff_ms: config.log_cleaner_backoff_ms.unsigned_abs(),
    }
}

/// Checks the free space, and creates the logs for which there was none before.
async fn check_room(logs: Arc<LogManager>, replicas: Arc<ReplicaManager>) {
    let mut ticks = tokio::time::interval(ROOM_CHECK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (logs, replicas) = (logs.clone(), replicas.clone());
        let look = move || {
            logs.check_room();
            replicas.retry_log_creation();
        };
        if let Err(error) = threads::spawn_blocking(look).await {
            error!(%error, "the check of free space panicked and is tried again");
        }
    }
}
