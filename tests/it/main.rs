//! Integration tests: they start the real binary and speak only the wire to it; `tidy` reads the source.

// A test's helper that meets the unexpected should fail the test at once.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod acls;
mod addresses;
mod bad_input;
mod check;
mod client_metrics;
mod configs;
mod coordinators;
mod cordons;
mod docker_run;
mod embedded;
mod failover;
mod founding;
mod full_disk;
mod group_crash;
mod groups;
mod health;
mod heavy_clients;
mod inflating_batches;
mod last_copy;
mod listeners;
mod log_dirs;
mod lost_metadata;
mod manual;
mod many_connections;
mod metrics;
mod odd_requests;
mod odd_surroundings;
mod offsets;
mod operators;
mod quotas;
mod refused_starts;
mod replication;
mod restart;
mod restart_topics;
mod roles;
mod sasl;
mod share;
mod streams_groups;
mod support;
mod takeover;
mod tidy;
mod tiered_topics;
mod tls;
