//! Tells the controller about the logs of partitions without a leader, so that it can elect the best.

pub(super) mod foreign_logs;
pub(super) mod log_inquiry;
pub(super) mod log_reports;
