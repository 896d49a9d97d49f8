//! What a node tells of itself and of its clients.

mod client_metrics;
pub mod client_table;
mod health;
pub mod metrics;
