//! Who is in sync: the rules of the ISR and the high watermark, and how a change reaches the controller.

pub(super) mod alter_partition;
pub(super) mod check_list;
pub(super) mod handover;
pub mod replica_state;
