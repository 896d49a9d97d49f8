//! Keeps a late batch from opening a transaction that nobody would end (KIP-890, part 1). Pure.
//!
//! Before a transaction's first batch is appended, the broker takes a guard and then asks the coordinator. A
//! marker that arrives meanwhile invalidates the guard, and the batch is refused. Once the transaction is
//! open, no guard is needed.

use std::collections::BTreeMap;

use kavka_record::BatchHeader;

/// Shows that the coordinator was asked after the last marker of the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationGuard(u64);

/// The batch that a producer wants to open a transaction with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationRequest {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// This is -1 for a coordinator's batch, which has no sequence.
    pub base_sequence: i32,
    /// True if the producer's epoch rises with every transaction (`transaction.version` 2).
    pub supports_epoch_bump: bool,
}

/// The transactional checks that an append asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionCheck {
    /// If true, a batch can open a transaction only with a valid guard.
    pub must_be_verified: bool,
    pub guard: Option<VerificationGuard>,
    /// A marker's transaction version. With 2, its epoch must be above that of the transaction.
    pub marker_version: i16,
}

/// The verification that is under way for one producer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verification {
    guard: VerificationGuard,
    began_ms: i64,
    pub lowest_sequence: i32,
    pub producer_epoch: i16,
    pub supports_epoch_bump: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Verifications {
    by_producer: BTreeMap<i64, Verification>,
    /// The number of guards given out so far, which makes each one unique.
    guards: u64,
}

impl Verifications {
    pub fn get(&self, producer_id: i64) -> Option<&Verification> {
        self.by_producer.get(&producer_id)
    }

    /// Concurrent requests of a producer get the same guard. Their lowest sequence is kept, so that only the
    /// first of them can open the transaction.
    pub fn start(&mut self, request: &VerificationRequest, now_ms: i64) -> VerificationGuard {
        let verification = self.by_producer.entry(request.producer_id).or_insert_with(|| {
            self.guards += 1;
            Verification {
                guard: VerificationGuard(self.guards),
                began_ms: now_ms,
                lowest_sequence: request.base_sequence,
                producer_epoch: request.producer_epoch,
                supports_epoch_bump: request.supports_epoch_bump,
            }
        });
        let same_epoch = request.producer_epoch == verification.producer_epoch;
        if request.producer_epoch > verification.producer_epoch
            || (same_epoch && request.base_sequence < verification.lowest_sequence)
        {
            verification.producer_epoch = request.producer_epoch;
            verification.lowest_sequence = request.base_sequence;
        }
        verification.guard
    }

    /// Whether `batch`, which is in no open transaction, may open one.
    pub fn allows(&self, batch: &BatchHeader, check: &TransactionCheck) -> bool {
        let current = self.get(batch.producer_id).map(|verification| verification.guard);
        let needs_guard = check.must_be_verified && batch.is_transactional() && !batch.is_control();
        let has_valid_guard = current.is_some() && current == check.guard;
        !needs_guard || has_valid_guard
    }

    pub fn remove(&mut self, producer_id: i64) {
        self.by_producer.remove(&producer_id);
    }

    pub fn remove_older_than(&mut self, expiration_ms: i64, now_ms: i64) {
        self.by_producer
            .retain(|_, verification| now_ms - verification.began_ms < expiration_ms);
    }

    pub fn clear(&mut self) {
        self.by_producer.clear();
    }
}

#[cfg(test)]
#[path = "verification_test.rs"]
mod verification_test;
