//! Finds the log that holds all acknowledged records, among those of a partition without a leader. Pure.
//!
//! The last leader had every committed record. After a power loss or with a new disk, a prefix of its log is
//! left. So only a log that continues that prefix can be right. Among those, the best one has the highest
//! leader epoch in its last record, and then the highest end offset.
//!
//! The highest epoch alone would not do. A former leader may hold uncommitted records of epoch 4, while a
//! later leader has committed records of epoch 3 at the same offsets. If that one was not the last leader,
//! its commit epoch tells.

use kavka_io::switches::{Rule, is_off};
use kavka_metadata::lifecycle::log_report::LogReport;

/// Returns the brokers whose logs are equally best, in the order of `logs`. An unknown log of the last leader
/// counts as empty.
pub(super) fn best_logs(logs: &[&LogReport], of_last_leader: Option<&LogReport>) -> Vec<i32> {
    let mut candidates = logs.to_vec();
    // Only a simulation ever switches a rule off.
    if let Some(prefix) = of_last_leader
        && !is_off(Rule::ContinueLastLeader)
    {
        candidates.retain(|log| continues(log, prefix));
    }
    let rivals = candidates.clone();
    candidates.retain(|log| !rivals.iter().any(|other| supersedes(other, log)));
    // A log whose records were all deleted may not know its epoch, and would then rank last. But it is ahead
    // of all logs that end before it, so those drop out.
    let emptied = candidates
        .iter()
        .filter(|log| log.is_empty() && log.epochs.is_empty());
    let emptied_end = emptied.map(|log| log.log_end_offset).max();
    if let Some(emptied_end) = emptied_end {
        candidates.retain(|log| log.log_end_offset >= emptied_end);
    }
    // The highest log start decides a tie, so that deleted records do not return. A damaged log reports the
    // start -1, and so loses it.
    let rank = |log: &LogReport| (last_epoch(log), log.log_end_offset, log.log_start_offset);
    let best = candidates.iter().map(|log| rank(log)).max();
    candidates.retain(|log| Some(rank(log)) == best);
    candidates.iter().map(|log| log.broker_id).collect()
}

fn last_epoch(log: &LogReport) -> Option<i32> {
    log.epochs.last().map(|(epoch, _)| *epoch)
}

/// True if `log` has older records where `other` has newer ones, and its broker has led with them afterwards.
/// It was elected with all committed records, so those of `other` were not committed.
fn supersedes(log: &LogReport, other: &LogReport) -> bool {
    let is_newer = |(epoch, _): &&(i32, i64)| last_epoch(log).is_some_and(|last| last < *epoch);
    let fork = other.epochs.iter().find(is_newer);
    fork.is_some_and(|(_, start)| *start < log.log_end_offset && !log.is_empty())
        && log.commit_epoch > other.commit_epoch.max(last_epoch(other).unwrap_or(0))
}

/// True if `log` has all records of `prefix`. If `prefix` ends at offset 10 in epoch 3, then `log` must reach
/// offset 10. Unless it has committed that far, it must also have epoch 3 and no later one before offset 10.
fn continues(log: &LogReport, prefix: &LogReport) -> bool {
    let end = prefix.log_end_offset;
    if log.log_end_offset < end {
        return false;
    }
    // Committed records cannot diverge, but retention and compaction may have removed their epochs.
    if log.high_watermark >= end {
        return true;
    }
    let Some(epoch) = last_epoch(prefix) else {
        return true;
    };
    let has_later_epoch_before_end = log
        .epochs
        .iter()
        .any(|(other, start)| *other > epoch && *start < end);
    // The epoch of an emptied log may be one that never had a record.
    let shares_epoch = prefix.is_empty() || log.epochs.iter().any(|(other, _)| *other == epoch);
    shares_epoch && !has_later_epoch_before_end
}

#[cfg(test)]
#[path = "log_comparison_test.rs"]
mod log_comparison_test;
