//! The commands that operate a cluster.

mod apply;
mod balance;
mod clients_changes_and_lag;
mod delays;
mod exit_codes;
mod input;
mod maintenance;
mod retire;
mod round_trips;
mod scope;
mod self_healing;
