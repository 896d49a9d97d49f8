//! Leaders, ISRs, eligible leader replicas and reassignments.

pub(super) mod alter_partition;
pub(super) mod elect_leaders;
pub mod elections;
pub(super) mod log_comparison;
pub(super) mod log_reports;
pub mod partition_change;
pub(super) mod reassignments;
pub(super) mod waiting_partitions;
