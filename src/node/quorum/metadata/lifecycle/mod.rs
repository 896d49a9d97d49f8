//! A broker's registration and heartbeats, and the reports of logs that travel in them.
//!
//! ```text
//! broker_lifecycle               the rules
//! broker_lifecycle_manager       the task that runs them, over `heartbeat_channel`
//! log_report, log_report_board   one report, and those that the heartbeats repeat
//! incarnation                    what an incarnation id says about its process
//! ```
//!
//! A *report* describes one replica's log of a partition without a leader, so that the controller can elect
//! the best.

pub mod broker_lifecycle;
pub mod broker_lifecycle_manager;
pub mod heartbeat_channel;
pub mod incarnation;
pub mod log_report;
pub mod log_report_board;
