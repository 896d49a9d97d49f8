//! The offset at which each leader epoch starts (Kafka's LeaderEpochFileCache). Pure.
//!
//! Invariant: epochs and start offsets both increase strictly. A new entry removes those that contradict it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEntry {
    pub epoch: i32,
    pub start_offset: i64,
}

pub(crate) const UNDEFINED_EPOCH: i32 = -1;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochCache {
    pub fn from_entries(entries: impl IntoIterator<Item = EpochEntry>) -> Self {
        let mut cache = Self::default();
        for entry in entries {
            cache.assign(entry.epoch, entry.start_offset);
        }
        cache
    }

    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn latest_epoch(&self) -> Option<i32> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Notes that `epoch` starts at `start_offset`. Returns true if the cache changed.
    pub fn assign(&mut self, epoch: i32, start_offset: i64) -> bool {
        if epoch < 0 || start_offset < 0 {
            return false;
        }
        // If the record before is of this epoch too, the epoch keeps its start. Only later epochs that had
        // begun here without records are removed.
        if self.epoch_for_offset(start_offset - 1) == Some(epoch) {
            return self.truncate_from_end(start_offset);
        }
        // The epoch is the latest one already, and does not start later than this.
        if let Some(last) = self.entries.last()
            && last.epoch == epoch
            && start_offset >= last.start_offset
        {
            return false;
        }
        let contradicts = |entry: &EpochEntry| entry.epoch >= epoch || entry.start_offset >= start_offset;
        while self.entries.last().is_some_and(contradicts) {
            self.entries.pop();
        }
        self.entries.push(EpochEntry { epoch, start_offset });
        self.assert_rising();
        true
    }

    /// The largest epoch at or below `requested` and where it ends: the answer of OffsetForLeaderEpoch.
    pub fn end_offset_for(&self, requested: i32, log_end_offset: i64) -> Option<(i32, i64)> {
        if requested == UNDEFINED_EPOCH {
            return None;
        }
        if self.latest_epoch() == Some(requested) {
            return Some((requested, log_end_offset));
        }
        let higher = self.entries.partition_point(|entry| entry.epoch <= requested);
        let next = self.entries.get(higher)?;
        match higher.checked_sub(1) {
            // The requested epoch is older than all entries. Its records are deleted, so the follower goes on
            // where the log starts.
            None => Some((requested, next.start_offset)),
            Some(floor) => Some((self.entries[floor].epoch, next.start_offset)),
        }
    }

    pub fn epoch_for_offset(&self, offset: i64) -> Option<i32> {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        after.checked_sub(1).map(|index| self.entries[index].epoch)
    }

    /// Removes the epochs that start at or above `end_offset`. Returns true if there were any.
    pub fn truncate_from_end(&mut self, end_offset: i64) -> bool {
        if end_offset < 0 {
            return false;
        }
        let keep = self
            .entries
            .partition_point(|entry| entry.start_offset < end_offset);
        let changed = keep < self.entries.len();
        self.entries.truncate(keep);
        changed
    }

    /// Removes the epochs that end at or before `start_offset`; the one that holds it then starts there.
    pub fn truncate_from_start(&mut self, start_offset: i64) -> bool {
        let after = self
            .entries
            .partition_point(|entry| entry.start_offset <= start_offset);
        let Some(holder) = after.checked_sub(1) else {
            return false;
        };
        let changed = holder > 0 || self.entries[holder].start_offset != start_offset;
        self.entries[holder].start_offset = start_offset;
        self.entries.drain(..holder);
        self.assert_rising();
        changed
    }

    /// Only builds for tests check this, because it would make the loading of many epochs quadratic.
    fn assert_rising(&self) {
        let rises = |a: &EpochEntry, b: &EpochEntry| a.epoch < b.epoch && a.start_offset < b.start_offset;
        assert!(
            !cfg!(any(test, feature = "testing")) || self.entries.is_sorted_by(rises),
            "epochs and their start offsets must rise: {self:?}"
        );
    }
}

#[cfg(test)]
#[path = "leader_epoch_cache_test.rs"]
mod leader_epoch_cache_test;
