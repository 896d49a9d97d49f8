//! What a cleaning knows of the transactions it walks over (Kafka's CleanedTransactionMetadata). Pure.
//!
//! Owns which transaction is open at the position of the walk and whether any of its batches was seen there: records of an
//! aborted one go, and a marker may go only when no batch of its transaction is left.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};

use bytes::Bytes;

use crate::log::segment::transaction_index::AbortedTxn;
use crate::record::control_record::{ControlRecordType, control_type_of};
use crate::record::{BatchHeader, RecordError};

#[derive(Debug, Clone, Copy)]
struct OngoingAborted {
    txn: AbortedTxn,
    saw_batch: bool,
}

#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    upcoming: BinaryHeap<Reverse<AbortedTxn>>,
    ongoing_aborted: HashMap<i64, OngoingAborted>,
    ongoing_committed: HashSet<i64>,
    /// Markers that stay, for the transaction index of the cleaned segment.
    retained: Vec<AbortedTxn>,
}

impl CleanedTransactions {
    /// What the transaction indexes say of the segment that is walked txn.
    pub fn add_aborted(&mut self, aborted: impl IntoIterator<Item = AbortedTxn>) {
        let added: BTreeSet<AbortedTxn> = aborted.into_iter().collect();
        self.upcoming.extend(added.into_iter().map(Reverse));
    }

    fn begin_up_to(&mut self, offset: i64) {
        while let Some(Reverse(txn)) = self.upcoming.peek().copied() {
            if txn.first_offset > offset {
                break;
            }
            self.upcoming.pop();

            self.ongoing_aborted
                .entry(txn.producer_id)
                .or_insert(OngoingAborted {
                    txn,
                    saw_batch: false,
                });
        }
    }

    /// A data batch; true when it belongs to an aborted transaction and can go.
    pub fn on_data_batch(&mut self, header: &BatchHeader) -> bool {
        self.begin_up_to(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        match self.ongoing_aborted.get_mut(&header.producer_id) {
            Some(ongoing) => {
                ongoing.saw_batch = true;
                true
            }
            None => {
                self.ongoing_committed.insert(header.producer_id);
                false
            }
        }
    }

    /// A control batch; true when nothing of its transaction is left and it can go.
    pub fn on_control_batch(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<bool, RecordError> {
        self.begin_up_to(header.last_offset());
        if header.records_count == 0 {
            // Its record was cleaned before: only the producer's epoch is in it.
            return Ok(true);
        }
        Ok(match control_type_of(batch)? {
            ControlRecordType::Abort => match self.ongoing_aborted.remove(&header.producer_id) {
                Some(ongoing) if ongoing.saw_batch => {
                    self.retained.push(ongoing.txn);
                    false
                }
                _ => true,
            },
            ControlRecordType::Commit => !self.ongoing_committed.remove(&header.producer_id),
            _ => false,
        })
    }

    pub fn take_retained(&mut self) -> Vec<AbortedTxn> {
        std::mem::take(&mut self.retained)
    }
}
