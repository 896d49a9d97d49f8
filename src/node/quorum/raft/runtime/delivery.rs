//! Hands snapshots, committed batches and leader changes to the listeners, each at its own pace.

use kavka_io::clock::MonotonicMs;

use crate::files::metadata_log::MetadataLog;
use crate::machine::node::LogView;
use crate::{CommittedBatch, LeaderAndEpoch, RaftError, RaftListener};

/// A listener with this many events in its queue is left out until it has fewer. This must stay well below
/// the length of the queues: the metadata loader stands still while the broker recovers its logs, and a raft
/// thread that waited for it would neither vote nor replicate.
const BACKLOG_MAX: usize = 64;
const BACKLOG_POLL_MS: i64 = 10;

struct Subscriber {
    listener: Box<dyn RaftListener>,
    /// `None` until the first delivery.
    next_offset: Option<i64>,
    known_leader: LeaderAndEpoch,
}

pub(super) struct CommitDelivery {
    subscribers: Vec<Subscriber>,
    leader: LeaderAndEpoch,
    /// While this node leads: the offset of the first record of its epoch.
    epoch_start_offset: Option<i64>,
    has_left_out_listener: bool,
}

impl CommitDelivery {
    pub(crate) fn new() -> Self {
        Self {
            subscribers: Vec::new(),
            leader: LeaderAndEpoch::UNKNOWN,
            epoch_start_offset: None,
            has_left_out_listener: false,
        }
    }

    pub(super) fn register(&mut self, listener: Box<dyn RaftListener>) {
        self.subscribers.push(Subscriber {
            listener,
            next_offset: None,
            known_leader: LeaderAndEpoch::UNKNOWN,
        });
    }

    pub(super) fn set_leader(&mut self, leader: LeaderAndEpoch, epoch_start_offset: Option<i64>) {
        self.leader = leader;
        self.epoch_start_offset = epoch_start_offset;
    }

    /// Tells every listener that raft has ended, in order or by an error.
    pub(crate) fn end(&mut self, result: &Result<(), RaftError>) {
        for mut subscriber in self.subscribers.drain(..) {
            match result {
                Ok(()) => subscriber.listener.begin_shutdown(),
                Err(error) => subscriber.listener.handle_fatal_error(error),
            }
        }
    }

    /// When to look again at the listeners that were left out because of their backlog.
    pub(crate) fn retry_ms(&self, now_ms: MonotonicMs) -> Option<MonotonicMs> {
        self.has_left_out_listener.then_some(now_ms + BACKLOG_POLL_MS)
    }

    /// Gives one chunk of batches to each listener that is behind, and then tells it of a new leader. Returns
    /// true if a listener is still behind.
    pub(crate) fn advance(
        &mut self,
        log: &MetadataLog,
        high_watermark: Option<i64>,
    ) -> Result<bool, RaftError> {
        // Listeners are usually at the same offset, so the chunk is decoded once.
        let mut chunk: Vec<CommittedBatch> = Vec::new();
        let mut is_behind = false;
        self.has_left_out_listener = false;
        let count = self.subscribers.len();
        for (index, subscriber) in self.subscribers.iter_mut().enumerate() {
            if subscriber.listener.backlog() >= BACKLOG_MAX {
                self.has_left_out_listener = true;
                continue;
            }
            if let Some(high_watermark) = high_watermark {
                let is_last = index + 1 == count;
                let has_more = subscriber.deliver_chunk(log, high_watermark, &mut chunk, is_last)?;
                is_behind |= has_more;
            }
            subscriber.announce_leader(self.leader, self.epoch_start_offset);
        }
        Ok(is_behind)
    }
}

impl Subscriber {
    /// Hands over the next committed batches, and returns whether more are left. `chunk` is reused if it
    /// starts at this listener's offset. The last listener takes it, and the others get a copy.
    fn deliver_chunk(
        &mut self,
        log: &MetadataLog,
        high_watermark: i64,
        chunk: &mut Vec<CommittedBatch>,
        is_last_listener: bool,
    ) -> Result<bool, RaftError> {
        let offset = self.load_snapshot_if_needed(log)?;
        if chunk.first().is_none_or(|batch| batch.base_offset != offset) {
            *chunk = log.read_batches(offset, high_watermark)?;
        }
        let Some(last) = chunk.last() else {
            return Ok(false);
        };
        let next_offset = last.last_offset + 1;
        self.next_offset = Some(next_offset);
        let batches = if is_last_listener {
            std::mem::take(chunk)
        } else {
            chunk.clone()
        };
        self.listener.handle_commit(batches);
        Ok(next_offset < high_watermark)
    }

    /// A listener hears that this node leads only when it has got the first record of the new epoch, and thus
    /// every batch of the earlier ones. Of any other leader it hears at once.
    fn announce_leader(&mut self, leader: LeaderAndEpoch, epoch_start_offset: Option<i64>) {
        let has_caught_up = epoch_start_offset.is_none_or(|start| self.next_offset > Some(start));
        if self.known_leader != leader && has_caught_up {
            self.known_leader = leader;
            self.listener.handle_leader_change(leader);
        }
    }

    /// A new listener, or one that is below the log start, gets the latest snapshot. Returns its next offset.
    fn load_snapshot_if_needed(&mut self, log: &MetadataLog) -> Result<i64, RaftError> {
        let mut offset = log.log_start_offset();
        if let Some(next_offset) = self.next_offset
            && next_offset >= offset
        {
            return Ok(next_offset);
        }
        if let Some(contents) = log.open_latest_snapshot()? {
            offset = contents.snapshot_id.offset;
            self.listener.handle_load_snapshot(contents);
        }
        self.next_offset = Some(offset);
        Ok(offset)
    }
}
