//! Says which log directories fill up or have failed, and which logs are damaged, shortened or not compacted.
//! It answers from memory, so that a stalled disk does not hold it up.

use std::path::Path;

use super::ManagedDir;
use super::metrics::label_of;
use super::space_trend::SpaceTrend;
use crate::LogManager;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::trouble_list::TroubleList;
use kavka_io::clock::MonotonicMs;
use kavka_io::disk::DiskSpace;
use kavka_metrics::Page;

const DAY_MS: i64 = 86_400_000;

/// What the periodic work last saw of a directory. The times are from the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct DirCondition {
    full_since_ms: Option<MonotonicMs>,
    failed_since_ms: Option<MonotonicMs>,
    space: Option<DiskSpace>,
    trend: SpaceTrend,
}

/// Keeps the time at which a trouble was first seen, for as long as it lasts.
fn update_since(since_ms: &mut Option<MonotonicMs>, has_trouble: bool, now_ms: MonotonicMs) {
    if !has_trouble {
        *since_ms = None;
    } else if since_ms.is_none() {
        *since_ms = Some(now_ms);
    }
}

impl LogManager {
    /// Records since when each directory has been full or offline.
    pub(super) fn note_conditions(&self) {
        let now_ms = self.context.clock.monotonic_ms();
        for managed in self.all_dirs() {
            let (dir, condition) = (&managed.dir, &mut *managed.condition.lock());
            update_since(&mut condition.full_since_ms, dir.is_full(), now_ms);
            update_since(&mut condition.failed_since_ms, !dir.is_online(), now_ms);
        }
    }

    /// Only the directory's own thread calls this, because a stalled disk may not answer.
    pub(super) fn measure_space(&self, dir: &ManagedDir) {
        let space = if dir.dir.is_online() {
            self.disk().space(dir.path()).ok()
        } else {
            None
        };
        let mut condition = dir.condition.lock();
        condition.space = space;
        if let Some(space) = space {
            condition
                .trend
                .note(space.usable_bytes, self.context.clock.monotonic_ms());
        }
    }

    /// Covers the directory of the metadata log too. A directory whose space is not known is left out.
    pub fn collect_space_metrics(&self, page: &mut Page) {
        let (mut paths, mut spaces) = (Vec::new(), Vec::new());
        for dir in self.all_dirs() {
            let measured = dir.condition.lock().space;
            if let Some(space) = measured {
                paths.push(label_of(dir.path()));
                spaces.push(space);
            }
        }
        let labels = Vec::from_iter(paths.iter().map(|path| [("logDirectory", path.as_str())]));
        let labels = labels.iter().map(|labels| &labels[..]);
        let total = spaces.iter().map(|space| space.total_bytes as f64);
        page.gauge(("kavka.log", "Disk", "TotalBytes"), labels.clone().zip(total));
        let usable = spaces.iter().map(|space| space.usable_bytes as f64);
        page.gauge(("kavka.log", "Disk", "UsableBytes"), labels.zip(usable));
    }

    /// Adds the directories that are full, or will be within a day, if `is_in_use` is true for them.
    pub fn add_full_dirs(&self, list: &mut TroubleList, is_in_use: &dyn Fn(&Path) -> bool) {
        for dir in self.all_dirs() {
            if !dir.dir.is_online() || !is_in_use(dir.path()) {
                continue;
            }
            let (shortage, path) = (dir.dir.shortage(), label_of(dir.path()));
            let condition = dir.condition.lock();
            if let Some(shortage) = shortage {
                list.add(condition.full_since_ms, TroubleKind::DiskFull { path, shortage });
            } else if let Some(full_in_ms) = condition.trend.full_in_ms().filter(|ms| *ms < DAY_MS) {
                list.add(None, TroubleKind::DiskFilling { path, full_in_ms });
            }
        }
    }

    pub fn note_shortened(&self, partition: &TopicPartition) {
        let now_ms = self.context.clock.monotonic_ms();
        self.shortened.lock().insert(partition.clone(), now_ms);
    }

    /// A log that is not served is left out. It was deleted since, or its directory is offline.
    pub fn add_shortened_logs(&self, list: &mut TroubleList) {
        for (partition, since_ms) in &*self.shortened.lock() {
            if list.monotonic_ms - since_ms < DAY_MS && self.get(partition).is_some() {
                let partition = partition.into();
                list.add(Some(*since_ms), TroubleKind::LogShortened { partition });
            }
        }
    }

    pub fn add_misdated_logs(&self, list: &mut TroubleList) {
        for log in self.logs.load().values() {
            if log.misdated_ms().is_some_and(|ms| list.now_ms - ms < DAY_MS)
                && log.config().message_timestamp_type == "CreateTime"
                && log.retention().ms >= 0
            {
                let partition = log.topic_partition().into();
                list.add(None, TroubleKind::MisdatedRecords { partition });
            }
        }
    }

    pub fn add_uncompacted_logs(&self, list: &mut TroubleList, has_cleaner: bool) {
        let mut add = |partition: &TopicPartition| {
            let (partition, has_failed) = (partition.into(), has_cleaner);
            list.add(
                None,
                TroubleKind::NotCompacted {
                    partition,
                    has_failed,
                },
            );
        };
        if has_cleaner {
            return self.uncleanable_partitions().iter().for_each(add);
        }
        for log in self
            .logs
            .load()
            .values()
            .filter(|log| log.config().is_compacted())
        {
            add(log.topic_partition());
        }
    }

    pub fn add_failed_dirs(&self, list: &mut TroubleList) {
        for path in self
            .log_dirs()
            .iter()
            .filter(|path| !self.is_log_dir_online(path))
        {
            let opened = self.dirs.iter().find(|dir| dir.path() == path);
            let cause = match opened.and_then(|dir| dir.dir.failure()) {
                Some(error) => error.to_string(),
                None => "it could not be opened when the broker started".to_owned(),
            };
            let since_ms = opened.and_then(|dir| dir.condition.lock().failed_since_ms);
            let path = label_of(path);
            list.add(since_ms, TroubleKind::DiskFailed { path, cause });
        }
    }

    /// `is_in_store` says whether tiered storage serves these offsets of a log, if that is known.
    pub fn add_damaged_ranges(
        &self,
        list: &mut TroubleList,
        is_in_store: impl Fn(&crate::UnifiedLog, std::ops::Range<i64>) -> Option<bool>,
    ) {
        for log in self.logs.load().values().filter(|log| log.log_dir().is_online()) {
            for range in log.damaged_ranges() {
                let first_offset = range.offsets.start.max(log.log_start_offset());
                if first_offset < range.offsets.end {
                    let kind = TroubleKind::DamagedRange {
                        partition: log.topic_partition().into(),
                        first_offset,
                        end_offset: range.offsets.end,
                        // The records are missing, and have left no damaged bytes behind.
                        is_gap: range.bytes.is_empty(),
                        is_in_store: is_in_store(log, first_offset..range.offsets.end),
                    };
                    list.add(None, kind);
                }
            }
        }
    }
}
