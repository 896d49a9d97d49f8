//! The HTTP server of all web ports. It is a crate of its own, so that the others need not wait for axum.
//!
//! ```text
//! server           accepts and limits connections, and hands their requests to the caller's routes
//! metrics_server   the route of kavka's own metrics, and the threads that make pages of metrics
//! ```
//!
//! This crate logs as `kavka::io::http`, so that the logger `kavka.io` governs it.

mod metrics_server;
mod server;

pub use metrics_server::{MetricsServer, PAGES_MAX, QuietThreads};
pub use server::{
    ConnectionEnds, ConnectionPulse, HttpServer, bind, page_connections_max, program_connections_max,
};
