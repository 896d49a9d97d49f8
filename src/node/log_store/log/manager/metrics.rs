//! The gauges of Kafka's log manager and cleaner, and our own for damaged ranges of records and for stray
//! logs, which are kept on disk although they do not belong on this node.

use std::path::Path;
use std::sync::Arc;

use crate::cleaner::manager::examine_for_cleaning;
use crate::{LogManager, UnifiedLog};
use kavka_io::clock::MonotonicMs;
use kavka_metrics::Page;

const CLEANER_MANAGER: &str = "LogCleanerManager";
const MANAGER: &str = "LogManager";

impl LogManager {
    /// This touches the disk only if a partition is uncleanable or a log is a stray.
    pub fn collect_metrics(&self, page: &mut Page) {
        self.collect_dir_metrics(page, self.context.clock.now_ms());
        self.collect_node_metrics(page, self.context.clock.monotonic_ms());
    }

    fn collect_dir_metrics(&self, page: &mut Page, now_ms: i64) {
        let logs = self.all_logs();
        let uncleanable = self.uncleanable_partitions();
        let logs_in = |dir: &Path| -> Vec<&Arc<UnifiedLog>> {
            logs.iter().filter(|log| *log.parent_dir() == *dir).collect()
        };
        let uncleanable_in = |dir: &Path| -> Vec<&Arc<UnifiedLog>> {
            let mut here = logs_in(dir);
            here.retain(|log| uncleanable.contains(log.topic_partition()));
            here
        };
        let cleanable_bytes = |log: &Arc<UnifiedLog>| match examine_for_cleaning(log, now_ms) {
            Ok(found) => found.cleanable_bytes as f64,
            Err(_) => 0.0,
        };

        self.gauge_by_dir(
            page,
            ("kafka.log", CLEANER_MANAGER, "uncleanable-partitions-count"),
            &|dir| uncleanable_in(dir).len() as f64,
        );
        self.gauge_by_dir(
            page,
            ("kafka.log", CLEANER_MANAGER, "uncleanable-bytes"),
            &|dir| uncleanable_in(dir).into_iter().map(cleanable_bytes).sum(),
        );
        self.gauge_by_dir(page, ("kafka.log", MANAGER, "LogDirectoryOffline"), &|dir| {
            f64::from(u8::from(!self.is_log_dir_online(dir)))
        });
        self.gauge_by_dir(page, ("kafka.log", MANAGER, "LogDirectoryCordoned"), &|dir| {
            f64::from(u8::from(self.is_cordoned(dir)))
        });
        self.gauge_by_dir(page, ("kavka.log", "KnownBad", "ranges"), &|dir| {
            logs_in(dir)
                .iter()
                .map(|log| log.damaged_ranges().len() as f64)
                .sum()
        });
        self.gauge_by_dir(page, ("kavka.log", "Stray", "bytes"), &|dir| {
            self.stray_bytes(dir) as f64
        });
    }

    /// Writes a gauge with one sample for each log directory. `mbean` is its domain, type and name.
    fn gauge_by_dir(&self, page: &mut Page, mbean: (&str, &str, &str), value_of: &dyn Fn(&Path) -> f64) {
        let dirs = self.log_dirs();
        let texts: Vec<String> = dirs.iter().map(|dir| label_of(dir)).collect();
        let labels: Vec<[(&str, &str); 1]> = texts.iter().map(|text| [("logDirectory", &**text)]).collect();
        let samples = labels
            .iter()
            .zip(dirs)
            .map(|(labels, dir)| (&labels[..], value_of(dir)));
        page.gauge(mbean, samples);
    }

    fn collect_node_metrics(&self, page: &mut Page, now_ms: MonotonicMs) {
        let dirs = self.log_dirs();
        let offline = dirs.iter().filter(|dir| !self.is_log_dir_online(dir)).count();
        let cordoned = dirs.iter().filter(|dir| self.is_cordoned(dir)).count();
        let (read, written) = self.last_cleaning();
        let (max_dirty_percent, last_run_ms) = self.cleaner.manager.last_run();
        let no_labels: &[(&str, &str)] = &[];
        let mut for_node =
            |kind, name, value: f64| page.gauge(("kafka.log", kind, name), [(no_labels, value)]);
        for_node(MANAGER, "OfflineLogDirectoryCount", offline as f64);
        for_node(MANAGER, "CordonedLogDirectoryCount", cordoned as f64);
        for_node(CLEANER_MANAGER, "max-dirty-percent", f64::from(max_dirty_percent));
        // The gauge is left out before the first run, because 0 would look healthy.
        if let Some(last_run_ms) = last_run_ms {
            let since_ms = (now_ms - last_run_ms).max(0);
            for_node(CLEANER_MANAGER, "time-since-last-run-ms", since_ms as f64);
        }
        for_node(
            "LogCleaner",
            "cleaner-recopy-percent",
            (100 * written / read.max(1)) as f64,
        );
    }
}

/// Kafka labels a directory with its absolute path.
pub fn label_of(dir: &Path) -> String {
    let absolute = std::path::absolute(dir);
    absolute.as_deref().unwrap_or(dir).display().to_string()
}
