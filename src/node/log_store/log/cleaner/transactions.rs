//! Follows the transactions while a cleaning walks over a log (Kafka's CleanedTransactionMetadata). Pure.
//!
//! The records of an aborted transaction are removed. A marker may be removed only when no batch of its
//! transaction is left.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};

use bytes::Bytes;

use crate::segment::transaction_index::AbortedTxn;
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::{BatchHeader, RecordError};

#[derive(Debug, Clone, Copy)]
struct OngoingAborted {
    txn: AbortedTxn,
    saw_batch: bool,
}

#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    /// The aborted transactions that the walk has not reached yet, the earliest first.
    upcoming: BinaryHeap<Reverse<AbortedTxn>>,
    /// This map and the next set hold, by producer id, the transactions whose markers are still to come.
    ongoing_aborted: HashMap<i64, OngoingAborted>,
    ongoing_committed: HashSet<i64>,
    /// The aborted transactions whose markers stay. They go into the new segment's transaction index.
    retained: Vec<AbortedTxn>,
}

impl CleanedTransactions {
    /// Adds the aborted transactions of the segment that is cleaned next.
    pub fn add_aborted(&mut self, aborted: impl IntoIterator<Item = AbortedTxn>) {
        // The set drops any transaction that `aborted` has twice.
        let added: BTreeSet<AbortedTxn> = aborted.into_iter().collect();
        self.upcoming.extend(added.into_iter().map(Reverse));
    }

    /// Moves the aborted transactions that begin at or before `offset` from `upcoming` to `ongoing_aborted`.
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

    /// Returns true if the batch belongs to an aborted transaction and can be removed.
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

    /// Returns true if nothing is left of the marker's transaction, so that it can be removed.
    pub fn on_control_batch(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<bool, RecordError> {
        self.begin_up_to(header.last_offset());
        if header.records_count == 0 {
            // An earlier cleaning removed the marker and kept the batch for the producer's epoch.
            return Ok(true);
        }
        match control_type_of(batch)? {
            ControlRecordType::Abort => match self.ongoing_aborted.remove(&header.producer_id) {
                // The marker stays if this cleaning still met a batch of its transaction.
                Some(ongoing) if ongoing.saw_batch => {
                    self.retained.push(ongoing.txn);
                    Ok(false)
                }
                _ => Ok(true),
            },
            ControlRecordType::Commit => {
                let saw_batch = self.ongoing_committed.remove(&header.producer_id);
                Ok(!saw_batch)
            }
            _ => Ok(false),
        }
    }

    pub fn take_retained(&mut self) -> Vec<AbortedTxn> {
        std::mem::take(&mut self.retained)
    }
}
