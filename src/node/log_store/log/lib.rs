//! The logs on disk: each partition's records, the log directories, recovery, retention and compaction.
//!
//! | folder or file | job |
//! | --- | --- |
//! | `manager/` | all logs of a node: loading, placing, moving, checkpoints, background threads, shutdown |
//! | `unified_log/` | one partition's log: append, checked reads, flush, retention, truncation, scrub |
//! | `recovery/` | loads a partition's folder at a start |
//! | `cleaner/` | compaction |
//! | `producer_state/` | duplicates, sequences and open transactions of producers |
//! | `segment/` | one `.log` file, its indexes and its damaged ranges |
//! | `dirs/` | one log directory: offline or full, file names, open files |
//! | `validator.rs` | the checks of a producer's batch |
//! | `copied_batches.rs` | the checks of the batches that a mirror sends |
//! | `leader_epoch_cache.rs` | the offset at which each leader epoch starts |
//! | `checkpoint.rs`, `meta_properties.rs` | the formats of the small text files |
//!
//! This layer knows nothing of replicas, requests or error codes. `docs/reference/broker/durability.md` says
//! what it promises.
//!
//! - A *log directory* is one entry of `log.dirs`, and a *folder* holds one partition in it.
//! - A *gap* is a range of offsets without records, as compaction leaves. In a *hole*, records were lost.
//! - The *gap mark* is an offset in a file of the folder. Each segment above it was written right behind the
//!   one before, so a start takes a gap there for a hole. A gap below it is no loss.
//! - The *start note* is a file of the folder with the log start offset, for a start after a kill.
//! - The *inventory* is a file of the folder that lists the flushed segments and epochs, with a checksum.
//! - The *journal of a log directory* is a file with the newest bytes of the logs that this broker leads.
//!   `unified_log/durable/` explains it, with the *journal mark* and a log's *durable end*.
//! - The *commit epoch* is a leader epoch that tells which of two forked logs is right. The name of an empty
//!   file in the log's folder holds it.
//! - The *boot marker* is a file in each log directory with the id of the machine's boot. The directory is
//!   *intact* if a start finds the present id there: the page cache has kept even the unflushed records.
//! - A batch is *sound* if its checksum is right, its offsets lie between those of its neighbours, and its
//!   leader epoch is the one that the log has for them.
//! - Bytes are *trusted* for a second after this process has written or checked them, and are then sent
//!   unread. To *examine* a segment is to check all of it, because a reader has met damage there.
//! - The *scrub* reads all segments in the background to find damage.

pub mod meta_properties;
pub mod metadata_move;
pub mod validator;

pub mod checkpoint;
mod cleaner;
mod copied_batches;
mod dirs;
mod error;
pub mod leader_epoch_cache;
mod manager;
pub mod producer_state;
mod recovery;
mod segment;
mod types;
mod unified_log;

pub use cleaner::LogCleanerConfig;
pub use copied_batches::CopiedBatches;
pub use dirs::context::overrule_config;
pub use dirs::folder::{Folder, FolderKind};
pub use dirs::reserve::ReserveUse;
pub use error::LogError;
pub use manager::background::BackgroundIntervals;
pub use manager::description::{LogDescription, LogDirContent, LogDirDescription};
pub use manager::metrics::label_of;
pub use manager::scrub::LogScrubConfig;
pub use manager::strays::LogStanding;
pub use manager::{LogDirFailureListener, LogManager, LogManagerConfig};
pub use producer_state::verification::{TransactionCheck, VerificationGuard, VerificationRequest};
pub use recovery::progress::RecoveryProgress;
pub use segment::batch_scanner::{BatchScanner, HEADER_READ_BYTES, ScanError};
pub use segment::damage::DamagedRange;
pub use segment::fillers::{FILLER_SKIPS_MAX, hide_fillers};
pub use segment::times::is_misdated;
pub use segment::transaction_index::AbortedTxn;
pub use types::{
    AbortedTransaction, AppendOrigin, FetchDataInfo, FetchIsolation, LogAppendInfo, LogOffsetMetadata,
    ProducerStateSummary, TimestampAndOffset,
};
pub use unified_log::append::ValidatedAppend;
pub use unified_log::copy::{SegmentCopy, SegmentIndexes};
pub use unified_log::durable::{DurableEndListener, Promise};
pub use unified_log::marked::CopyAppendError;
pub use unified_log::preparation::PlannedAppend;
pub use unified_log::retention::Retention;
pub use unified_log::scrub::ScrubStats;
pub use unified_log::search::search_batch;
pub use unified_log::tiered::{LocalBeginning, LocalSegment, LogOutline};
pub use unified_log::{OffsetListener, UnifiedLog};

#[cfg(test)]
mod full_disk_test;
#[cfg(test)]
mod golden_test;
#[cfg(test)]
pub(crate) mod log_manager_test;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod unified_log_test;

#[cfg(test)]
mod lost_data_test;
#[cfg(test)]
mod many_segments_test;
#[cfg(test)]
mod tiers_test;
#[cfg(test)]
mod truncation_test;
