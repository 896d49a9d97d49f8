//! Holds the reports that this broker repeats in its heartbeats until their partitions have leaders.
//!
//! Partitions put their reports here, so a heartbeat never waits for a disk.
//!
//! Each regular heartbeat starts to send all reports again, because a new controller has none. One heartbeat
//! carries one `ReportPage` of such a report round, and the next follows at once.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::log_report::LogReport;

/// A page ends with the first report that passes this size.
const PAGE_BYTES: usize = 64 << 10;

/// A topic id, a partition and a broker id.
type ReportKey = (Uuid, i32, i32);

#[derive(Debug, Default)]
struct Rounds {
    reports: BTreeMap<ReportKey, LogReport>,
    /// Where the next page begins, during a round.
    next: Option<ReportKey>,
    /// A report was added since the round began.
    has_news: bool,
}

#[derive(Debug, Default)]
pub struct LogReportBoard {
    rounds: Mutex<Rounds>,
    added: Notify,
}

pub struct ReportPage {
    /// The encoded reports, for a tagged field of the heartbeat.
    pub field: Bytes,
    /// The next heartbeat should follow at once.
    pub has_more: bool,
}

impl LogReportBoard {
    pub fn put(&self, report: LogReport) {
        self.add(&mut self.rounds.lock(), report);
    }

    /// Adds the reports that this broker has fetched from Apache Kafka brokers, which send none themselves.
    /// A fetched report is kept only if this broker's own report of the partition has the same leader epoch.
    pub fn put_beside(&self, own_id: i32, reports: Vec<LogReport>) {
        let mut rounds = self.rounds.lock();
        for report in reports {
            let own = rounds.reports.get(&(report.topic_id, report.partition, own_id));
            if own.is_some_and(|own| own.leader_epoch == report.leader_epoch) {
                self.add(&mut rounds, report);
            }
        }
    }

    fn add(&self, rounds: &mut Rounds, report: LogReport) {
        let key = (report.topic_id, report.partition, report.broker_id);
        rounds.reports.insert(key, report);
        rounds.has_news = true;
        self.added.notify_one();
    }

    /// Finds the partitions that this broker (`own_id`) reports, but for which the board has no report of
    /// `broker_id` in `broker_epoch`. Returns a blank report of that broker for each, for the caller to fill.
    pub fn lacking(&self, own_id: i32, (broker_id, broker_epoch): (i32, i64)) -> Vec<LogReport> {
        let reports = &self.rounds.lock().reports;
        let is_lacking = |own: &&LogReport| {
            let other = reports.get(&(own.topic_id, own.partition, broker_id));
            own.broker_id == own_id && other.is_none_or(|other| other.broker_epoch != broker_epoch)
        };
        let blank = |own: &LogReport| LogReport {
            topic_id: own.topic_id,
            partition: own.partition,
            leader_epoch: own.leader_epoch,
            broker_id,
            broker_epoch,
            ..LogReport::default()
        };
        reports.values().filter(is_lacking).map(blank).collect()
    }

    /// Removes the partition's reports, also those for other brokers.
    pub fn remove(&self, topic_id: Uuid, partition: i32) {
        let reports = &mut self.rounds.lock().reports;
        let range = (topic_id, partition, i32::MIN)..=(topic_id, partition, i32::MAX);
        while let Some((&key, _)) = reports.range(range.clone()).next() {
            reports.remove(&key);
        }
    }

    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Takes the next page of the round. Returns `None` if there is nothing to report.
    pub fn next_page(&self) -> Option<ReportPage> {
        let rounds = &mut *self.rounds.lock();
        let first = match rounds.next.take() {
            Some(key) => key,
            // A new round begins, at the lowest key.
            None => {
                rounds.has_news = false;
                (Uuid::nil(), i32::MIN, i32::MIN)
            }
        };
        let mut field = BytesMut::new();
        for (key, report) in rounds.reports.range(first..) {
            if field.len() >= PAGE_BYTES {
                rounds.next = Some(*key);
                break;
            }
            report.encode(&mut field);
        }
        // A report that was added during this round may have been passed over, so another round must follow.
        let has_more = rounds.next.is_some() || rounds.has_news;
        (has_more || !field.is_empty()).then(|| ReportPage {
            field: field.freeze(),
            has_more,
        })
    }
}

#[cfg(test)]
#[path = "log_report_board_test.rs"]
mod log_report_board_test;
