//! Integration tests: they start the real binary and speak only the wire to it.

// A test's helper that meets the unexpected should fail the test at once.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod backup;
mod connections;
mod coordinators;
mod diagnosis;
mod log_store;
mod mirror;
mod monitoring;
mod quorum;
mod replication;
mod repository;
mod schemas;
mod security;
mod setup;
mod support;
mod tools;
