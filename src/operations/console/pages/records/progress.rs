//! What the steps of a long search have come to. Pure.
//!
//! A step searches for less than a second. It then offers a link to the next step, which the page's
//! JavaScript follows at once. That link carries the totals, so the console keeps no state. A search is
//! cancelled by not asking for its next step.

use std::fmt::{self, Display};

pub(super) const SO_FAR: &str = "so-far";

/// The totals of the steps so far. A URL holds them as six numbers with dots between them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SoFar {
    pub(super) offsets: u64,
    pub(super) matches: u64,
    /// The batches and the partitions that could not be read.
    pub(super) gaps: u64,
    /// The records that could not be decoded, and may match.
    pub(super) undecided: u64,
    /// Bits that say which of the sought JSON fields have occurred in any value, to point out a mistyped one.
    pub(super) seen_fields: u64,
    /// One bit for each of the constants below.
    flags: u64,
}

impl SoFar {
    /// The user has chosen all partitions, and not one or a range. A large topic is then searched in several
    /// partition blocks, one after the other.
    pub(super) const IS_FOR_ALL: u64 = 1;
    /// The search began in the middle of a log, so it has not looked at the offsets in the other direction.
    pub(super) const BEGAN_WITHIN: u64 = 2;
    /// An open transaction has held back records.
    pub(super) const WAS_HELD_BACK: u64 = 4;
    /// The search has taken a step in this block of partitions, so the offsets in the URL are not those at
    /// which it began.
    pub(super) const IS_UNDER_WAY: u64 = 8;

    pub(super) fn at_first(is_for_all: bool) -> Self {
        Self::default().with(Self::IS_FOR_ALL, is_for_all)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        // The bound keeps the sums from overflowing.
        let number = |text: &str| text.parse().ok().filter(|number| *number < 1 << 62);
        let numbers: Vec<u64> = text.split('.').map(number).collect::<Option<_>>()?;
        let [offsets, matches, gaps, undecided, seen_fields, flags] = numbers.try_into().ok()?;
        Some(Self {
            offsets,
            matches,
            gaps,
            undecided,
            seen_fields,
            flags,
        })
    }

    pub(super) fn has(self, flag: u64) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn with(mut self, flag: u64, is_set: bool) -> Self {
        self.flags = if is_set {
            self.flags | flag
        } else {
            self.flags & !flag
        };
        self
    }
}

impl Display for SoFar {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            offsets,
            matches,
            gaps,
            undecided,
            seen_fields,
            flags,
        } = self;
        write!(
            formatter,
            "{offsets}.{matches}.{gaps}.{undecided}.{seen_fields}.{flags}"
        )
    }
}
