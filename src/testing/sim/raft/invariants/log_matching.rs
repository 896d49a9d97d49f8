//! Two logs that hold the same offset with the same epoch are equal below it, committed or not.
//!
//! One leader writes all records of an epoch. So it is enough that each epoch starts at the same offset and
//! follows the same epoch in every log.

use std::collections::BTreeMap;

use kavka_log::UnifiedLog;

/// For each epoch, the epoch before it and its own start offset, as the first log with it had them.
#[derive(Default)]
pub struct LogMatching(BTreeMap<i32, (i32, i64)>);

impl LogMatching {
    pub fn check(&mut self, id: i32, log: &UnifiedLog) {
        let epochs = log.leader_epochs();
        // The first epoch is skipped, because retention may leave it without records.
        for (_, start_offset) in epochs.iter().skip(1) {
            assert!(
                *start_offset < log.log_end_offset(),
                "node {id} claims an epoch whose records it lacks"
            );
        }
        for pair in epochs.windows(2) {
            let ((previous_epoch, _), (epoch, start_offset)) = (pair[0], pair[1]);
            let start = (previous_epoch, start_offset);
            let first_seen = *self.0.entry(epoch).or_insert(start);
            assert_eq!(
                first_seen, start,
                "the log of node {id} differs before epoch {epoch}"
            );
        }
    }
}
