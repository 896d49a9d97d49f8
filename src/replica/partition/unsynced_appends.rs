//! The appends of a leader that may still have to be synced. No consumer may see their records yet, even if
//! all followers have them. The threads that append bound their number.

use parking_lot::Mutex;

use crate::log::LogOffsetMetadata;

/// For each append, the end of the log before it.
#[derive(Default)]
pub(super) struct UnsyncedAppends(Mutex<Vec<LogOffsetMetadata>>);

pub(super) struct UnsyncedAppend<'a>(&'a UnsyncedAppends, LogOffsetMetadata);

impl UnsyncedAppends {
    /// This must come before the append, so that whoever sees its records finds it here.
    pub(super) fn add(&self, log_end: LogOffsetMetadata) -> UnsyncedAppend<'_> {
        self.0.lock().push(log_end);
        UnsyncedAppend(self, log_end)
    }

    /// The part of the log up to `log_end` that no append holds back.
    pub(super) fn limit(&self, log_end: LogOffsetMetadata) -> LogOffsetMetadata {
        let lower = |one, other| std::cmp::min_by_key(one, other, |it: &LogOffsetMetadata| it.message_offset);
        self.0.lock().iter().copied().fold(log_end, lower)
    }
}

impl Drop for UnsyncedAppend<'_> {
    fn drop(&mut self) {
        let mut all = self.0.0.lock();
        if let Some(index) = all.iter().position(|it| *it == self.1) {
            all.swap_remove(index);
        }
    }
}
