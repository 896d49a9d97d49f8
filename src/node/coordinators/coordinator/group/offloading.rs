//! Runs large assignments on the blocking pool, so that they do not hold up the other groups of a shard.
//!
//! An operation that needs a large assignment writes nothing, and leaves an `AssignorJob` in the shard's
//! `AssignorSlot`. That runs on the pool, and the next attempt at the operation finds its result in the slot.
//! The result is used only if the group has not changed in between.
//!
//! If other heartbeats of the group ran meanwhile, each join would make the result stale. So they wait in
//! line at the group's semaphore, whose one permit the request with the assignor job holds. That wait counts
//! against a member's session, as a delay in the network does.
//!
//! A heartbeat is thus answered only after its assignment is computed, as in Kafka 4.4, whose
//! `*.assignor.offload.enable` settings have no effect yet.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::membership::assignor_slot::{AssignorJob, AssignorSlot};
use super::owned;
use super::shard::GroupShard;
use kavka_io::threads;
use kavka_protocol::StrBytes;

/// Timers and changes of topics do not wait in line, so they can make a result stale. After this many
/// attempts, the shard runs the assignor itself (`AssignorSlot::Inline`), so that the request ends.
const REPEATABLE_ATTEMPTS: usize = 4;

/// One attempt at an operation that may run an assignor.
pub(crate) struct Attempt {
    slot: AssignorSlot,
    /// The permit of the group's line. It is `None` if the group had no line when the request arrived.
    permit: Option<OwnedSemaphorePermit>,
    /// Hands the job back, together with the permit, if the operation has failed for want of its result.
    job_sender: oneshot::Sender<(AssignorJob, Option<OwnedSemaphorePermit>)>,
}

impl Attempt {
    /// Unless the operation leaves a job, the permit is dropped here. So the line moves on without waiting
    /// for the operation's records to be committed.
    pub fn run<T>(self, shard: &mut GroupShard, operation: impl FnOnce(&mut GroupShard) -> T) -> T {
        shard.assignor_slot = self.slot;
        let result = operation(shard);
        if let AssignorSlot::Wanted(job) = std::mem::take(&mut shard.assignor_slot) {
            // The client may have disconnected.
            let _ = self.job_sender.send((job, self.permit));
        }
        result
    }
}

/// The line of each group whose assignor runs, by group id. A line lasts while a request is in it.
#[derive(Default)]
pub(crate) struct AssignorLines(Mutex<HashMap<StrBytes, Weak<Semaphore>>>);

impl AssignorLines {
    /// Calls `write`, which hands an attempt to the group's shard, until an attempt needs no job.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        group_id: &StrBytes,
        write: impl Fn(Attempt) -> F,
    ) -> T {
        let line = self.0.lock().get(group_id).and_then(Weak::upgrade);
        let mut permit = match line {
            Some(line) => line.acquire_owned().await.ok(),
            None => None,
        };
        let mut job_result = None;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let slot = match attempts <= REPEATABLE_ATTEMPTS {
                true => AssignorSlot::Repeatable(job_result.take()),
                false => AssignorSlot::Inline,
            };
            let (job_sender, mut job_receiver) = oneshot::channel();
            let response = write(Attempt {
                slot,
                permit,
                job_sender,
            })
            .await;
            let Ok((job, returned_permit)) = job_receiver.try_recv() else {
                return response;
            };
            // The attempt needs a job. Only the request with the permit may run one.
            let line = self.line_or_new(group_id);
            let own_permit = returned_permit.or_else(|| line.clone().try_acquire_owned().ok());
            let Some(own_permit) = own_permit else {
                // The request ahead is about to change the group, so this job is stale already.
                permit = line.acquire_owned().await.ok();
                continue;
            };
            // The job takes the permit along, so a group never has two jobs, even if its clients disconnect.
            (job_result, permit) = match threads::spawn_blocking(move || (job(), own_permit)).await {
                Ok((finished, own_permit)) => (Some(finished), Some(own_permit)),
                // The job has panicked or was cancelled, and its permit is gone with it.
                Err(_) => (None, None),
            };
        }
    }

    fn line_or_new(&self, group_id: &StrBytes) -> Arc<Semaphore> {
        let mut lines = self.0.lock();
        if let Some(line) = lines.get(group_id).and_then(Weak::upgrade) {
            return line;
        }
        // This is also when the entries of lines that have ended are removed.
        lines.retain(|_, line| line.strong_count() > 0);
        let line = Arc::new(Semaphore::new(1));
        lines.insert(owned(group_id), Arc::downgrade(&line));
        line
    }
}

#[cfg(test)]
#[path = "offloading_test.rs"]
mod offloading_test;
