//! Finds out the last epochs of a log on a broker that does not report it, such as Apache Kafka. Pure.
//!
//! No request describes the log of a follower. But a consumer's Fetch beyond the end of the log is answered
//! with the largest epoch up to its `LastFetchedEpoch` and where that ends, or with OFFSET_OUT_OF_RANGE if
//! the log has not reached that epoch. So a binary search finds the last epoch, and the end of each earlier
//! one is the start of the next. The result is a report by which the controller compares the logs of a
//! partition that has no leader.

use kavka_metadata::lifecycle::log_report::{LogReport, REPORTED_EPOCHS_MAX};

const BELOW_ALL_EPOCHS: i32 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InquiryPhase {
    /// The log's last epoch is at least `reached`, and below `beyond`.
    Searching {
        reached: i32,
        beyond: i32,
    },
    FindingStartOf(i32),
    Done,
}

/// What a Fetch says about the epoch that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EpochAnswer {
    NotReached,
    Ends {
        epoch: i32,
        end_offset: i64,
        high_watermark: i64,
    },
}

/// The caller sends a Fetch for each `question` and passes the result to `take_answer`, until no question is
/// left.
#[derive(Debug)]
pub(super) struct LogInquiry {
    /// The report's epochs, each with its start offset, are in descending order until `into_report`.
    pub report: LogReport,
    phase: InquiryPhase,
}

impl LogInquiry {
    /// The report must have the start and the end of the log, and the partition's present leader epoch, which
    /// bounds the search.
    pub fn new(report: LogReport) -> Self {
        let mut inquiry = Self {
            phase: InquiryPhase::Done,
            report,
        };
        if inquiry.report.log_end_offset > 0 {
            inquiry.search(BELOW_ALL_EPOCHS, inquiry.report.leader_epoch.saturating_add(1));
        }
        inquiry
    }

    /// The epoch to ask for next, or `None` when the report is complete.
    pub fn question(&self) -> Option<i32> {
        match self.phase {
            InquiryPhase::Searching { reached, beyond } => Some(reached.midpoint(beyond)),
            // An epoch starts where the one before it ends.
            InquiryPhase::FindingStartOf(epoch) => Some(epoch - 1),
            InquiryPhase::Done => None,
        }
    }

    pub fn take_answer(&mut self, answer: EpochAnswer) {
        let Some(asked) = self.question() else { return };
        if let EpochAnswer::Ends { high_watermark, .. } = answer {
            self.report.high_watermark = high_watermark;
        }
        match (self.phase, answer) {
            (InquiryPhase::Searching { reached, .. }, EpochAnswer::NotReached) => self.search(reached, asked),
            (InquiryPhase::Searching { beyond, .. }, EpochAnswer::Ends { .. }) => self.search(asked, beyond),
            (
                InquiryPhase::FindingStartOf(later),
                EpochAnswer::Ends {
                    epoch, end_offset, ..
                },
            ) => self.take_start_of(later, end_offset, epoch.min(asked)),
            _ => self.phase = InquiryPhase::Done,
        }
    }

    /// Notes where `epoch` starts, and goes on with `earlier_epoch` if that is needed.
    fn take_start_of(&mut self, epoch: i32, start_offset: i64, earlier_epoch: i32) {
        let report = &mut self.report;
        // Each epoch must start below the later one. Any other answer ends the inquiry.
        if let Some(&(_, later_start)) = report.epochs.last()
            && start_offset >= later_start
        {
            self.phase = InquiryPhase::Done;
            return;
        }
        report.epochs.push((epoch, start_offset));
        let is_first = start_offset <= report.log_start_offset;
        // A comparison of logs needs no epochs before one that has a committed record.
        let has_committed_record =
            start_offset < report.high_watermark && start_offset < report.log_end_offset;
        // One more epoch than a report holds is collected, because `with_epochs` drops the newest if it has
        // no records.
        let has_enough_epochs = report.epochs.len() > REPORTED_EPOCHS_MAX;
        if is_first || has_committed_record || has_enough_epochs {
            self.phase = InquiryPhase::Done;
        } else {
            self.find_start_of(earlier_epoch);
        }
    }

    /// Goes on with the binary search while an epoch lies between the two bounds.
    fn search(&mut self, reached: i32, beyond: i32) {
        match beyond - 1 > reached {
            true => self.phase = InquiryPhase::Searching { reached, beyond },
            false => self.find_start_of(reached),
        }
    }

    /// Makes the start of `epoch` the next question. Epoch 0 needs none, because it starts where the log
    /// does: it is noted at once, and the inquiry ends. A negative epoch only ends the inquiry.
    fn find_start_of(&mut self, epoch: i32) {
        if epoch == 0 {
            self.report.epochs.push((0, self.report.log_start_offset));
        }
        self.phase = match epoch {
            1.. => InquiryPhase::FindingStartOf(epoch),
            _ => InquiryPhase::Done,
        };
    }

    pub fn into_report(mut self) -> LogReport {
        let epochs = self.report.epochs.drain(..).rev().collect();
        self.report.with_epochs(epochs)
    }
}

#[cfg(test)]
#[path = "log_inquiry_test.rs"]
mod log_inquiry_test;
