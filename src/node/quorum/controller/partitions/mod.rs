//! Leaders, ISRs, eligible leader replicas and reassignments.
//!
//! ```text
//! partition_change               builds the record for one partition; the others use it
//! elections                      the elections that the controller starts itself
//! elect_leaders, reassignments   what an administrator asks for
//! alter_partition                what a leader asks for
//! log_reports, log_comparison    the election when no replica is known to have all records
//! waiting_partitions             tells the operator for which replicas partitions wait
//! ```

pub(super) mod alter_partition;
pub(super) mod elect_leaders;
pub(crate) mod elections;
pub(super) mod log_comparison;
pub(super) mod log_reports;
pub(crate) mod partition_change;
pub(super) mod reassignments;
pub(super) mod waiting_partitions;
