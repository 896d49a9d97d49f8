//! Logs and their directories, over restarts and on troubled disks.

pub mod backfill;
pub mod cordons;
pub mod full_disk;
mod log_dirs;
mod lost_metadata;
pub mod restart;
mod restart_topics;
mod takeover;
mod tiered_topics;
