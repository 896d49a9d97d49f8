//! The answer to DescribeLogDirs: the logs in each directory, and the space of its file system.
//!
//! As in Kafka, the metadata log is not listed.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use crate::{LogManager, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_telemetry::warn;

/// One of `log.dirs`, by its absolute path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirDescription {
    pub path: PathBuf,
    /// This is `None` if the directory is offline, or if its space cannot be measured.
    pub content: Option<LogDirContent>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirContent {
    pub total_bytes: i64,
    /// The bytes that this process can still write. They exclude the file system's reserve for root.
    pub usable_bytes: i64,
    /// The logs, sorted by partition.
    pub replicas: Vec<LogDescription>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDescription {
    pub topic_partition: TopicPartition,
    pub size_in_bytes: u64,
    /// How far a future log lags behind the current log, or -1 if there is no current log.
    pub offset_lag: i64,
    pub is_future: bool,
}

impl LogManager {
    /// Describes every directory, with the `wanted` partitions in it. `None` stands for all partitions.
    pub fn describe_log_dirs(&self, wanted: Option<&HashSet<TopicPartition>>) -> Vec<LogDirDescription> {
        let described = self.log_dirs().iter().map(|dir| LogDirDescription {
            path: std::path::absolute(dir).unwrap_or_else(|_| dir.clone()),
            content: self.describe_log_dir(dir, wanted),
        });
        described.collect()
    }

    fn describe_log_dir(
        &self,
        dir: &Path,
        wanted: Option<&HashSet<TopicPartition>>,
    ) -> Option<LogDirContent> {
        if !self.is_log_dir_online(dir) {
            return None;
        }
        let space = match self.disk().space(dir) {
            Ok(space) => space,
            Err(error) => {
                warn!(dir = %dir.display(), %error, "cannot measure the free space");
                return None;
            }
        };
        let is_wanted = |log: &UnifiedLog| {
            *log.parent_dir() == *dir && wanted.is_none_or(|wanted| wanted.contains(log.topic_partition()))
        };
        let mut replicas = Vec::new();
        for (log, is_future) in self.all_and_future_logs() {
            if is_wanted(&log) {
                replicas.push(LogDescription {
                    topic_partition: log.topic_partition().clone(),
                    size_in_bytes: log.size_in_bytes(),
                    offset_lag: if is_future { self.offset_lag(&log) } else { 0 },
                    is_future,
                });
            }
        }
        replicas.sort_by(|one, other| {
            (&one.topic_partition, one.is_future).cmp(&(&other.topic_partition, other.is_future))
        });
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        Some(LogDirContent {
            total_bytes: bytes(space.total_bytes),
            usable_bytes: bytes(space.usable_bytes),
            replicas,
        })
    }

    fn offset_lag(&self, future: &UnifiedLog) -> i64 {
        self.get(future.topic_partition())
            .map_or(-1, |log| log.log_end_offset() - future.log_end_offset())
    }
}
