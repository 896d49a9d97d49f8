//! Measures the work and the memory that a batch takes, so that a caller can give up and try again where
//! long work does no harm. The size of a batch does not tell: 30 KB can inflate to 1 GB.
//!
//! A unit of work is about a third of a nanosecond.

use std::cell::Cell;

use crate::RecordError;
use crate::compression::{Compression, LZ4_DEFAULT_LEVEL};

/// Brief work takes a few milliseconds at most.
pub const BRIEF_WORK_MAX: u64 = 16 << 20;
/// The memory that `Brief` and `Long` allow. It covers the zstd windows of the levels up to 19, whose largest
/// has 8 MiB.
pub(crate) const HELD_BYTES_MAX: usize = 12 << 20;

/// How much an attempt may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// It may run on a thread that serves other clients too.
    Brief,
    /// It may take any time, but only so much memory that several can run at once.
    Long,
    /// It may also take the largest window of a codec, which has 128 MiB.
    Unlimited,
}

impl Effort {
    /// Returns `None` if `work` needs more than this effort. The caller may then run it again with a higher
    /// effort, so `work` must have no side effects until it has passed its last check of the allowance.
    pub fn attempt<T>(self, work: impl FnOnce(&Allowance) -> T) -> Option<T> {
        let allowance = Allowance::of(self);
        let result = work(&allowance);
        if allowance.is_exceeded.get() {
            None
        } else {
            Some(result)
        }
    }
}

/// What one attempt has taken so far.
#[derive(Debug)]
pub struct Allowance {
    effort: Effort,
    spent: Cell<u64>,
    is_exceeded: Cell<bool>,
}

impl Allowance {
    fn of(effort: Effort) -> Self {
        Self {
            effort,
            spent: Cell::new(0),
            is_exceeded: Cell::new(false),
        }
    }

    pub fn unlimited() -> Self {
        Self::of(Effort::Unlimited)
    }

    pub fn spent(&self) -> u64 {
        self.spent.get()
    }

    /// The work that may still be spent.
    pub fn room(&self) -> u64 {
        match self.effort {
            Effort::Brief => BRIEF_WORK_MAX.saturating_sub(self.spent.get()),
            Effort::Long | Effort::Unlimited => u64::MAX,
        }
    }

    pub fn spend(&self, work: u64) -> Result<(), RecordError> {
        self.foresee(work)?;
        self.spent.set(self.spent.get().saturating_add(work));
        Ok(())
    }

    /// Spends nothing, but ends the attempt if so much more work would not be allowed.
    pub(crate) fn foresee(&self, work: u64) -> Result<(), RecordError> {
        match self.effort {
            Effort::Brief if self.spent.get().saturating_add(work) > BRIEF_WORK_MAX => {
                Err(self.mark_exceeded(BRIEF_WORK_MAX as usize))
            }
            _ => Ok(()),
        }
    }

    /// Ends the attempt if so many bytes may not be in memory at once.
    pub fn hold(&self, bytes: usize) -> Result<(), RecordError> {
        match self.effort {
            Effort::Brief | Effort::Long if bytes > HELD_BYTES_MAX => Err(self.mark_exceeded(HELD_BYTES_MAX)),
            _ => Ok(()),
        }
    }

    /// Returns an error that only serves to stop the work. No client sees it, because [`Effort::attempt`]
    /// drops the result.
    fn mark_exceeded(&self, limit: usize) -> RecordError {
        self.is_exceeded.set(true);
        RecordError::InflatedTooLarge { limit }
    }
}

/// Charges an allowance for each byte that is inflated.
#[derive(Debug, Clone, Copy)]
pub struct EffortMeter<'a> {
    pub allowance: &'a Allowance,
    pub(crate) work_per_byte: u64,
}

impl<'a> EffortMeter<'a> {
    pub fn for_reading(allowance: &'a Allowance, source: Compression) -> Self {
        let work_per_byte = match source {
            Compression::None => 1,
            Compression::Snappy | Compression::Lz4 | Compression::Zstd => 4,
            Compression::Gzip => 16,
        };
        Self {
            allowance,
            work_per_byte,
        }
    }

    /// Adds the work of compressing each byte again. A `level` of `None` is the codec's default.
    pub fn and_writing(mut self, target: Compression, level: Option<i32>) -> Self {
        self.work_per_byte += match (target, level) {
            (Compression::None, _) => 1,
            (Compression::Snappy, _) | (Compression::Lz4, None | Some(LZ4_DEFAULT_LEVEL)) => 8,
            (Compression::Zstd, None | Some(..=3)) => 16,
            (Compression::Gzip, _) | (Compression::Zstd, Some(4..=9)) => 128,
            (Compression::Lz4 | Compression::Zstd, Some(_)) => 1024,
        };
        self
    }
}
