//! Runs large assignments on the blocking pool, so that they do not hold up the other groups of a shard.
//!
//! An operation that needs a large assignment writes nothing, and leaves a *job* in the shard's
//! `AssignorSlot`. The job runs on the pool, and the next *attempt* at the operation finds its result in that
//! slot. The result is used only if the group has not changed in between.
//!
//! Other heartbeats of the group wait in line meanwhile, or each join would make the result stale. Clients
//! therefore get the responses of Kafka 4.4, whose `*.assignor.offload.enable` settings have no effect yet.
//! The deadlines of members run on, so the wait counts against a session as a delay in the network does.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::membership::assignor_slot::{AssignorJob, AssignorSlot};
use super::owned;
use super::shard::GroupShard;
use crate::io::threads;
use crate::protocol::StrBytes;

/// Timers and changes of topics do not wait in line, so they can make a result stale. After this many
/// attempts, the shard runs the assignor itself (`AssignorSlot::Inline`), so that the request ends.
const REPEATABLE_ATTEMPTS: usize = 4;

/// The first place in a group's line, which is a semaphore with one permit. It is `None` without a line.
type Head = Option<OwnedSemaphorePermit>;

/// One attempt at an operation that may run an assignor.
pub struct Attempt {
    slot: AssignorSlot,
    head: Head,
    /// Hands the job back, together with the place, if the operation has failed for want of its result.
    wanted: oneshot::Sender<(AssignorJob, Head)>,
}

impl Attempt {
    /// The line moves on when the operation has run, without waiting for its records to be committed.
    pub fn run<T>(self, shard: &mut GroupShard, operation: impl FnOnce(&mut GroupShard) -> T) -> T {
        shard.assignor_slot = self.slot;
        let result = operation(shard);
        if let AssignorSlot::Wanted(job) = std::mem::take(&mut shard.assignor_slot) {
            // The client may have disconnected.
            let _ = self.wanted.send((job, self.head));
        }
        result
    }
}

/// A line for each group whose assignor runs. It lasts while a request is in it.
#[derive(Default)]
pub struct AssignorLines(Mutex<HashMap<StrBytes, Weak<Semaphore>>>);

impl AssignorLines {
    /// Calls `write`, which hands an attempt to the group's shard, until an attempt needs no job.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        group_id: &StrBytes,
        write: impl Fn(Attempt) -> F,
    ) -> T {
        let line = self.0.lock().get(group_id).and_then(Weak::upgrade);
        let mut head = match line {
            Some(line) => line.acquire_owned().await.ok(),
            None => None,
        };
        // `finished` is the result of this request's last job.
        let (mut finished, mut attempts) = (None, 0);
        loop {
            attempts += 1;
            let slot = match attempts <= REPEATABLE_ATTEMPTS {
                true => AssignorSlot::Repeatable(finished.take()),
                false => AssignorSlot::Inline,
            };
            let (wanted, mut receiver) = oneshot::channel();
            let response = write(Attempt { slot, head, wanted }).await;
            let Ok((job, held)) = receiver.try_recv() else {
                return response;
            };
            // The attempt needs a job. Only the request at the head of the line may run one.
            let line = self.line_of(group_id);
            let Some(held) = held.or_else(|| line.clone().try_acquire_owned().ok()) else {
                // The request ahead is about to change the group, so this job is stale already.
                head = line.acquire_owned().await.ok();
                continue;
            };
            // The job keeps the place, so a group never has two jobs, even if its clients disconnect.
            (finished, head) = threads::spawn_blocking(move || (job(), held)).await.ok().unzip();
        }
    }

    fn line_of(&self, group_id: &StrBytes) -> Arc<Semaphore> {
        let mut lines = self.0.lock();
        lines.get(group_id).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::new(Semaphore::new(1));
            lines.insert(owned(group_id), Arc::downgrade(&line));
            line
        })
    }
}

#[cfg(test)]
#[path = "offloading_test.rs"]
mod offloading_test;
