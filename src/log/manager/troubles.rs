//! Says which log directories are full or have failed, and which records are damaged. It answers from memory,
//! so that a stalled disk does not hold it up.

use std::path::Path;

use super::ManagedDir;
use super::metrics::label_of;
use crate::common::node_report::TroubleKind;
use crate::common::trouble_list::TroubleList;
use crate::io::disk::DiskSpace;
use crate::log::LogManager;
use crate::metrics::Page;

/// What the periodic work last saw of a directory. The times are from the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct DirCondition {
    full_since_ms: Option<i64>,
    failed_since_ms: Option<i64>,
    space: Option<DiskSpace>,
}

impl LogManager {
    pub(super) fn note_conditions(&self) {
        let now_ms = self.context.clock.monotonic_ms();
        for managed in self.all_dirs() {
            let (dir, condition) = (&managed.dir, &mut *managed.condition.lock());
            let since = |known: Option<i64>, holds: bool| holds.then_some(known.unwrap_or(now_ms));
            condition.full_since_ms = since(condition.full_since_ms, dir.is_full());
            condition.failed_since_ms = since(condition.failed_since_ms, !dir.is_online());
        }
    }

    /// Only the directory's own thread calls this, because a stalled disk may not answer.
    pub(super) fn measure_space(&self, dir: &ManagedDir) {
        let space = dir.dir.is_online().then(|| self.disk().space(dir.path()).ok());
        dir.condition.lock().space = space.flatten();
    }

    /// Covers the directory of the metadata log too. A directory whose space is not known is left out.
    pub(crate) fn collect_space_metrics(&self, page: &mut Page) {
        let dirs = self.all_dirs();
        let measured = dirs
            .iter()
            .filter_map(|dir| Some((label_of(dir.path()), dir.condition.lock().space?)));
        let measured = Vec::from_iter(measured);
        let rows = measured.iter().map(|(label, space)| {
            let labels = [("logDirectory", label.as_str())];
            (labels, [space.total_bytes, space.usable_bytes])
        });
        let rows = Vec::from_iter(rows);
        for (column, name) in ["TotalBytes", "UsableBytes"].into_iter().enumerate() {
            let samples = rows
                .iter()
                .map(|(labels, bytes)| (&labels[..], bytes[column] as f64));
            page.gauge(("kavka.log", "Disk", name), samples);
        }
    }

    /// Adds those of the directories that `is_in_use` which refuse appends.
    pub(crate) fn add_full_dirs(&self, list: &mut TroubleList, is_in_use: &dyn Fn(&Path) -> bool) {
        for dir in self.all_dirs() {
            if dir.dir.is_online() && dir.dir.is_full() && is_in_use(dir.path()) {
                let (since_ms, path) = (dir.condition.lock().full_since_ms, label_of(dir.path()));
                list.add(since_ms, TroubleKind::DiskFull { path });
            }
        }
    }

    pub(crate) fn add_failed_dirs(&self, list: &mut TroubleList) {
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

    pub(crate) fn add_damaged_ranges(&self, list: &mut TroubleList) {
        for log in self.logs.load().values().filter(|log| log.log_dir().is_online()) {
            for range in log.damaged_ranges() {
                let first_offset = range.offsets.start.max(log.log_start_offset());
                if first_offset < range.offsets.end {
                    let kind = TroubleKind::DamagedRange {
                        partition: log.topic_partition().into(),
                        first_offset,
                        end_offset: range.offsets.end,
                        is_gap: range.bytes.is_empty(),
                    };
                    list.add(None, kind);
                }
            }
        }
    }
}
