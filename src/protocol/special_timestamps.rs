//! What a ListOffsets request can name in the place of a timestamp.

pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
pub(crate) const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
pub(crate) const LATEST_TIERED: i64 = -5;
pub(crate) const EARLIEST_PENDING_UPLOAD: i64 = -6;
