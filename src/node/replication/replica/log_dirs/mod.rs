//! The log directories as replicas see them: stalled disks, moves, and what the controller is told.

pub mod alter_log_dirs;
pub mod directory_assignments;
pub mod disk_gate;
