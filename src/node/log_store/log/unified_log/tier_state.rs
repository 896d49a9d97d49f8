//! What a log has been told about remote storage, and the mark by which a start remembers it.
//!
//! The mark is an empty file in the partition's folder. It says that the log may begin below its first
//! segment. The topic's config cannot say so, because the log keeps its remote part for a while after
//! tiering is switched off.
//!
//! A log is tiered from some moment on, and nothing is decided about it until the catalog has been read up to
//! that moment. The lock `removal` keeps segments from leaving the log.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use super::tiered::LogOutline;
use crate::dirs::partition_files::PartitionFiles;
use crate::error::unless_disk_full;
use crate::{LogError, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_io::private_files::TIER_MARK;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;

const NOT_TIERED: u64 = 0;
/// No catalog is ever read up to this moment, so nothing is decided about a log that has it.
const MOMENT_PENDING: u64 = u64::MAX;
const NO_OFFSET: i64 = -1;

#[derive(Debug)]
pub(super) struct TierState {
    /// Remote storage has all local records below this offset.
    pub(super) end: AtomicI64,
    /// The moment from which the log is tiered, or `NOT_TIERED`.
    since: AtomicU64,
    /// Where the leader's local segments begin, or 0 if it was not asked.
    pub(super) leader_local_start: AtomicI64,
    has_mark: AtomicBool,
    lacks_records: AtomicBool,
    unreadable_offset: AtomicI64,
    /// In `__remote_log_metadata`, retention stops at this offset. In every other log it is `i64::MAX`.
    needed_from: AtomicI64,
}

impl TierState {
    pub(super) fn new(partition: &TopicPartition, has_mark: bool) -> Self {
        let describes_segments = &*partition.topic == REMOTE_LOG_METADATA_TOPIC;
        Self {
            end: AtomicI64::new(0),
            since: AtomicU64::new(NOT_TIERED),
            leader_local_start: AtomicI64::new(0),
            has_mark: AtomicBool::new(has_mark),
            lacks_records: AtomicBool::new(false),
            unreadable_offset: AtomicI64::new(NO_OFFSET),
            needed_from: AtomicI64::new(if describes_segments { 0 } else { i64::MAX }),
        }
    }
}

impl PartitionFiles {
    pub fn has_tier_mark(&self) -> bool {
        self.context.has_tiers() && self.disk().exists(&self.path(TIER_MARK))
    }
}

impl UnifiedLog {
    pub fn has_tier_mark(&self) -> bool {
        self.tiers.has_mark.load(Ordering::Acquire)
    }

    /// The caller holds `removal`. On a full disk this succeeds without a mark, because an error would stop
    /// the local retention, which alone can free space.
    pub(super) fn write_tier_mark(&self) -> Result<(), LogError> {
        let path = self.files.path(TIER_MARK);
        if self.has_tier_mark() {
            return Ok(());
        }
        let is_written = unless_disk_full(self.files.replace(&path, &[]))?;
        if is_written {
            self.files.sync_folder()?;
            self.tiers.has_mark.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// The moment from which the log is tiered. While this is `None`, no local segment is deleted on the
    /// grounds that remote storage has a copy.
    pub fn tiered_since(&self) -> Option<u64> {
        Some(self.tiers.since.load(Ordering::SeqCst)).filter(|since| *since != NOT_TIERED)
    }

    /// Makes the log tiered from a new moment on, which `now` draws.
    ///
    /// Say that tiering is switched off and on again. A leader that has heard "not tiered" from this replica
    /// may delete remote segments, and has noted that in the catalog before it asked. To see that note, the
    /// replica needs a moment that is later than its answer. So the log first counts as tiered, which ends
    /// such answers, and only then is the moment drawn.
    pub fn begin_tiering(&self, now: impl FnOnce() -> u64) {
        if self.tiered_since().is_none() {
            self.tiers.since.store(MOMENT_PENDING, Ordering::SeqCst);
            self.tiers.since.store(now(), Ordering::SeqCst);
        }
    }

    /// Stops local retention from relying on remote storage, after waiting for any removal of segments that
    /// is under way. The mark stays for as long as the log begins in remote storage.
    pub fn end_tiering(&self) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        self.check_open_and_online()?;
        self.tiers.end.store(0, Ordering::Release);
        self.tiers.leader_local_start.store(0, Ordering::Release);
        self.tiers.since.store(NOT_TIERED, Ordering::SeqCst);
        if self.has_remote_part() {
            self.write_tier_mark()?;
        } else if self.has_tier_mark() {
            self.files.remove(&self.files.path(TIER_MARK))?;
            self.tiers.has_mark.store(false, Ordering::Release);
        }
        Ok(())
    }

    fn check_open_and_online(&self) -> Result<(), LogError> {
        self.lock_open().map(drop)
    }

    pub fn tiered_end(&self) -> i64 {
        self.tiers.end.load(Ordering::Acquire)
    }

    /// Lets local retention delete the segments below `offset`, which remote storage holds too. It does
    /// nothing if the log was truncated or has left tiered storage since `outline` was taken.
    pub fn set_tiered_end(&self, offset: i64, outline: &LogOutline) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        self.check_open_and_online()?;
        let is_current =
            self.truncations() == outline.truncations && self.tiered_since() == outline.tiered_since;
        if is_current && outline.tiered_since.is_some() {
            if offset > self.log_start_offset() {
                self.write_tier_mark()?;
            }
            self.tiers
                .end
                .store(offset.min(outline.high_watermark), Ordering::Release);
        }
        Ok(())
    }

    /// Notes where the leader has said that its local segments begin. It does nothing unless the log has been
    /// tiered without a break since `outline` was taken, which was before the leader was asked.
    pub fn set_leader_local_start(&self, offset: i64, outline: &LogOutline) {
        let _removal = self.removal.lock();
        if outline.tiered_since.is_some() && self.tiered_since() == outline.tiered_since {
            self.tiers.leader_local_start.store(offset, Ordering::Release);
        }
    }

    /// True if another replica has records on its disk that neither this one nor remote storage has.
    pub fn lacks_records(&self) -> bool {
        self.tiers.lacks_records.load(Ordering::Acquire)
    }

    /// Returns true if the value has changed.
    pub fn set_lacks_records(&self, lacks: bool) -> bool {
        self.tiers.lacks_records.swap(lacks, Ordering::AcqRel) != lacks
    }

    /// An offset that the catalog promises, but the store has lost.
    pub fn unreadable_offset(&self) -> Option<i64> {
        Some(self.tiers.unreadable_offset.load(Ordering::Acquire)).filter(|offset| *offset >= 0)
    }

    pub fn set_unreadable_offset(&self, offset: i64) {
        self.tiers.unreadable_offset.store(offset, Ordering::Release);
    }

    /// The records from this offset on may describe remote segments, so they stay whatever the configs say.
    pub fn needed_from(&self) -> i64 {
        self.tiers.needed_from.load(Ordering::Acquire)
    }

    pub fn set_needed_from(&self, offset: i64) {
        self.tiers.needed_from.store(offset, Ordering::Release);
    }
}
