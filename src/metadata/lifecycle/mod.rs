//! A broker's registration and heartbeats, and the reports of logs that travel in them.

pub mod broker_lifecycle;
pub mod broker_lifecycle_manager;
pub mod heartbeat_channel;
pub(crate) mod incarnation;
pub(crate) mod log_report;
pub(crate) mod log_report_board;
