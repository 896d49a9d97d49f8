//! Two logs that hold the same offset with the same epoch are equal below it, committed or not.
//!
//! One leader writes all records of an epoch. So it is enough that each epoch starts at the same offset and
//! follows the same epoch in every log.

use std::collections::BTreeMap;

use crate::log::UnifiedLog;

/// For each epoch, the epoch before it and its start offset.
#[derive(Default)]
pub struct LogMatching(BTreeMap<i32, (i32, i64)>);

impl LogMatching {
    pub fn check(&mut self, id: i32, log: &UnifiedLog) {
        let epochs = log.leader_epochs();
        // Retention may leave the first epoch without records.
        let last_start = epochs.iter().skip(1).map(|(_, start)| *start).max();
        assert!(
            last_start < Some(log.log_end_offset()),
            "node {id} claims an epoch whose records it lacks"
        );
        for pair in epochs.windows(2) {
            // An entry is an epoch with its start offset. `start` becomes the epoch before, with that offset.
            let (epoch, start) = (pair[1].0, (pair[0].0, pair[1].1));
            assert_eq!(
                *self.0.entry(epoch).or_insert(start),
                start,
                "the log of node {id} differs before epoch {epoch}"
            );
        }
    }
}
