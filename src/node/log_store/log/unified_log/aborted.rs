//! Rebuilds a damaged transaction index from the batches, while the log is in use.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::producer_state::ProducerState;
use crate::producer_state::files::{aborted_txn, replay_batch};
use crate::segment::LogSegment;
use crate::segment::damage::{DamagedRange, Scanned};
use crate::{AbortedTxn, LogError, UnifiedLog};

impl UnifiedLog {
    /// Reads the segment's transaction index, and has it rebuilt if it is damaged.
    pub(super) fn check_transaction_index(&self, segment: &LogSegment) {
        if segment.txn_index.check().is_ok_and(|is_sound| !is_sound) {
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
    }

    pub(crate) fn rebuild_transaction_indexes(&self) -> Result<(), LogError> {
        for segment in self.segments().iter() {
            // Damage may have taken a marker. The index then stays unused until the replica is repaired.
            if segment.txn_index.was_found_damaged() && segment.damaged_ranges().is_empty() {
                self.rebuild_transaction_index(segment)?;
            }
        }
        Ok(())
    }

    fn rebuild_transaction_index(&self, segment: &Arc<LogSegment>) -> Result<(), LogError> {
        // `removal` keeps the segment in the log, and the other two keep syncs away from the file.
        let _locks = (self.flushing.lock(), self.removal.lock(), self.preparing.lock());
        let writer = self.lock_open()?;
        let (segments, base_offset) = (self.segments(), segment.base_offset());
        let Some(end_offset) = self.end_offset_of(segment) else {
            return Ok(());
        };
        let snapshots = writer.producer_state.snapshots().range(..=base_offset);
        let context = &self.files.context;
        let mut state = ProducerState::new(
            self.topic_partition.clone(),
            context.producer_id_expiration_ms.load(Ordering::Relaxed),
            snapshots.copied().collect(),
        );
        // Appends have to wait only if the segment is the active one.
        let _writer = Arc::ptr_eq(segment, &self.active_segment()).then_some(writer);
        let earlier = &segments[..segments.partition_point(|it| it.base_offset() < base_offset)];
        self.files.replay_producers(&mut state, earlier, base_offset)?;
        let found = self.find_aborted(segment, end_offset, &mut state);
        let aborted = found.map_err(|error| self.read_error(segment, error.into()))?;
        if !segment.damaged_ranges().is_empty() {
            return Ok(());
        }
        let index = &segment.txn_index;
        let is_sound = index.replace(&aborted).and_then(|()| index.check());
        if !is_sound.map_err(self.files.write_failed("indexing", segment))? {
            // The disk does not even return the new file, so another replica has to take over.
            let (bytes, offsets) = (0..segment.size(), base_offset..end_offset);
            self.report_damage(segment, DamagedRange { bytes, offsets });
        }
        Ok(())
    }

    /// `state` has the producers before the segment. Any damage on the way is reported.
    fn find_aborted(
        &self,
        segment: &LogSegment,
        end_offset: i64,
        state: &mut ProducerState,
    ) -> io::Result<Vec<AbortedTxn>> {
        let mut aborted = Vec::new();
        let mut scanner = segment.check_from(0, end_offset)?;
        while let Some(scanned) = scanner.scan()? {
            match scanned {
                Scanned::Sound(batch, bytes) => {
                    if let Some(completed) = replay_batch(state, segment, &batch, &bytes) {
                        aborted.extend(aborted_txn(state, &completed));
                        state.complete_txn(&completed);
                    }
                }
                Scanned::Damaged(range) => {
                    self.report_damage(segment, range);
                }
            }
        }
        Ok(aborted)
    }
}
