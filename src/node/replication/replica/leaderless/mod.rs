//! Tells the controller about the logs of partitions without a leader, so that it can elect the best.
//!
//! `log_reports` covers this broker's logs. `foreign_logs` covers brokers that cannot report, such as Apache
//! Kafka, and asks them by `log_inquiry`.

pub(super) mod foreign_logs;
pub(super) mod log_inquiry;
pub(super) mod log_reports;
