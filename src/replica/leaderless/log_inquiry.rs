//! Finds out the last epochs of a log on a broker that does not report it, such as Apache Kafka. Pure.
//!
//! No request describes the log of a follower. But a consumer's Fetch beyond the end of the log is answered
//! with the largest epoch up to its `LastFetchedEpoch` and where that ends, or with OFFSET_OUT_OF_RANGE if
//! the log has not reached that epoch. So a binary search finds the last epoch, and the end of each earlier
//! one is the start of the next. The result is a report by which the controller compares the logs of a
//! partition that has no leader.

use crate::metadata::lifecycle::log_report::{LogReport, REPORTED_EPOCHS_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InquiryPhase {
    /// The last epoch is at least `reached`, which is -1 at first, and below `beyond`.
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

#[derive(Debug)]
pub(super) struct LogInquiry {
    /// Its epochs, each with its start offset, are in descending order until `into_report`.
    pub report: LogReport,
    phase: InquiryPhase,
}

impl LogInquiry {
    /// The report must have the start and the end of the log.
    pub fn new(report: LogReport) -> Self {
        let mut inquiry = Self {
            phase: InquiryPhase::Done,
            report,
        };
        if inquiry.report.log_end_offset > 0 {
            inquiry.search(-1, inquiry.report.leader_epoch.saturating_add(1));
        }
        inquiry
    }

    /// The epoch to ask for next, or `None` when the report is complete.
    pub fn question(&self) -> Option<i32> {
        match self.phase {
            InquiryPhase::Searching { reached, beyond } => Some(reached.midpoint(beyond)),
            InquiryPhase::FindingStartOf(epoch) => Some(epoch - 1),
            InquiryPhase::Done => None,
        }
    }

    /// Each epoch that is found must start below the later one. Any other answer ends the inquiry.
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
            ) if self
                .report
                .epochs
                .last()
                .is_none_or(|(_, start)| end_offset < *start) =>
            {
                let report = &mut self.report;
                report.epochs.push((later, end_offset));
                // The inquiry ends at the start of the log, when the report is full, or at an epoch that has
                // a committed record, because a comparison needs no earlier ones.
                let is_enough = end_offset <= report.log_start_offset
                    || (end_offset < report.high_watermark && end_offset < report.log_end_offset)
                    || report.epochs.len() > REPORTED_EPOCHS_MAX;
                self.find_start_of(if is_enough { -1 } else { epoch.min(asked) });
            }
            _ => self.phase = InquiryPhase::Done,
        }
    }

    fn search(&mut self, reached: i32, beyond: i32) {
        match beyond - 1 > reached {
            true => self.phase = InquiryPhase::Searching { reached, beyond },
            false => self.find_start_of(reached),
        }
    }

    /// A negative epoch ends the inquiry. So does epoch 0, which starts where the log does.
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
