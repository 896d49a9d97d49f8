//! Decides when a replica with a full disk or a damaged log withdraws from its partition and returns. Pure.
//!
//! A replica withdraws by telling the controller that its directory is `LOST` (AssignReplicasToDirs). Any
//! KRaft controller then removes it from the ISR, moves the leadership, and does not elect it until the
//! replica names its real directory again.
//!
//! ```text
//! Serving --an append finds no space--> DiskFull --there is space--------------------> Returning --> Serving
//!    '--damage is found--> Leaving --> Verifying --the log is truncated--> Refetching --^
//! ```
//!
//! A replica never withdraws as the last member of the ISR, and it returns if the partition loses its leader.
//! It never truncates before it has read the leader's copy of that range and checked its checksums: the
//! leader could be damaged elsewhere, and this log would then hold the only copy of those records.

/// A replica with a full disk does not fetch for this long. While it still has all records, an Apache Kafka
/// leader would take it back into the ISR and then wait for it.
const FETCH_PAUSE_MS: i64 = 3_000;
/// A repair is abandoned when the withdrawal or the verification has not advanced for this long.
const VERIFY_TIMEOUT_MS: i64 = 60_000;
/// After an unclean election the log may never reach its old end again, so the replica returns after this
/// long. The leader still decides when it joins the ISR.
const REFETCH_TIMEOUT_MS: i64 = 60_000;
const REPAIR_BACKOFF_MS: i64 = 3_600_000;

/// The facts about a replica that the decisions depend on.
#[derive(Debug, Clone, Copy)]
pub struct ReplicaHealth {
    pub has_leader: bool,
    /// The metadata names `LOST` as its directory.
    pub is_withdrawn: bool,
    pub is_in_isr: bool,
    /// It is in the ISR or an eligible leader replica, so the controller relies on its records.
    pub is_relied_on: bool,
    pub other_isr_members: usize,
    pub min_isr: usize,
    pub is_disk_full: bool,
    /// The offset from which the log has to be fetched again, if it is damaged.
    pub repair_offset: Option<i64>,
    pub high_watermark: i64,
    pub log_end_offset: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandoverAction {
    Withdraw {
        reason: &'static str,
    },
    /// The fetcher has to continue at `verification_offset`.
    StartVerification,
    Return,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum HandoverPhase {
    #[default]
    Serving,
    DiskFull {
        since_ms: i64,
    },
    Leaving {
        deadline_ms: i64,
    },
    Verifying {
        next_offset: i64,
        repair_offset: i64,
        end_offset: i64,
        deadline_ms: i64,
    },
    Refetching {
        end_offset: i64,
        deadline_ms: i64,
    },
    Returning,
}

#[derive(Debug, Default)]
pub struct Handover {
    phase: HandoverPhase,
    has_refused_append: bool,
    no_repair_before_ms: i64,
}

impl Handover {
    /// For a replica that had withdrawn before a restart, or before its log could be created.
    pub fn returning() -> Self {
        Self {
            phase: HandoverPhase::Returning,
            ..Self::default()
        }
    }

    pub fn on_append_without_space(&mut self) {
        self.has_refused_append = true;
    }

    /// Called periodically.
    pub fn check(&mut self, now_ms: i64, health: &ReplicaHealth) -> Option<HandoverAction> {
        use HandoverPhase::{DiskFull, Leaving, Refetching, Returning, Serving, Verifying};
        let can_leave = health.has_leader && health.other_isr_members > 0;
        let blocks_appends =
            std::mem::take(&mut self.has_refused_append) && health.is_disk_full && health.is_in_isr;
        let can_be_spared = can_leave && health.other_isr_members >= health.min_isr;
        let repair_offset = health
            .repair_offset
            .filter(|_| can_be_spared && now_ms >= self.no_repair_before_ms);
        let withdraw = |reason| Some(HandoverAction::Withdraw { reason });
        let leaving = Leaving {
            deadline_ms: now_ms + VERIFY_TIMEOUT_MS,
        };
        let come_back = (Returning, Some(HandoverAction::Return));

        let (phase, action) = match (self.phase, repair_offset) {
            (Serving | DiskFull { .. }, _) if blocks_appends && can_leave => {
                (DiskFull { since_ms: now_ms }, withdraw("its disk is full"))
            }
            (DiskFull { .. }, _) if !health.is_disk_full || !health.has_leader => come_back,

            (Serving, Some(_)) => (leaving, withdraw("its log is damaged")),
            (Leaving { .. }, Some(repair_offset)) if health.is_withdrawn && !health.is_relied_on => {
                let (end_offset, deadline_ms) = (health.high_watermark, now_ms + VERIFY_TIMEOUT_MS);
                let verifying = Verifying {
                    next_offset: repair_offset,
                    repair_offset,
                    end_offset,
                    deadline_ms,
                };
                (verifying, Some(HandoverAction::StartVerification))
            }
            // A fetch that was on its way can bring the replica back into the ISR of an Apache Kafka leader.
            (Leaving { .. } | Verifying { .. }, Some(_)) if health.is_withdrawn && health.is_relied_on => {
                (leaving, withdraw("its log is damaged"))
            }
            (Leaving { .. } | Verifying { .. }, None) => come_back,
            // Another assignment of a directory, such as that of a move, has replaced the withdrawal.
            (Leaving { deadline_ms }, _) if now_ms >= deadline_ms => come_back,
            (Verifying { deadline_ms, .. }, _) if now_ms >= deadline_ms => {
                self.no_repair_before_ms = now_ms + REPAIR_BACKOFF_MS;
                come_back
            }
            (Refetching { end_offset, .. }, _) if health.log_end_offset >= end_offset => come_back,
            // A late AlterPartition of an Apache Kafka leader vouches for records that are truncated by now.
            (phase @ Refetching { .. }, _) if health.is_in_isr && can_be_spared => {
                (phase, withdraw("its log is being repaired"))
            }
            (Refetching { deadline_ms, .. }, _) if now_ms >= deadline_ms && !health.is_relied_on => come_back,
            (Refetching { .. }, _) if !health.has_leader && !health.is_relied_on => come_back,

            (Serving | Returning, _) if health.is_withdrawn => come_back,
            // An Apache Kafka controller elects the replica only when its directory is assigned once more.
            (Returning, _) if !health.has_leader && health.is_relied_on => come_back,
            (Returning, _) => (Serving, None),
            (phase, _) => (phase, None),
        };
        self.phase = phase;
        action
    }

    pub fn may_fetch(&self, now_ms: i64) -> bool {
        match self.phase {
            HandoverPhase::DiskFull { since_ms } => now_ms >= since_ms + FETCH_PAUSE_MS,
            phase => !matches!(phase, HandoverPhase::Leaving { .. }),
        }
    }

    /// While this is set, the replica fetches from here and only checks what it gets.
    pub fn verification_offset(&self) -> Option<i64> {
        match self.phase {
            HandoverPhase::Verifying { next_offset, .. } => Some(next_offset),
            _ => None,
        }
    }

    /// The leader's records below `offset` are intact. Once that covers all that this replica knows to be
    /// committed, returns the offset to truncate the log to.
    pub fn on_verified(&mut self, now_ms: i64, offset: i64) -> Option<i64> {
        let HandoverPhase::Verifying {
            next_offset,
            repair_offset,
            end_offset,
            ..
        } = self.phase
        else {
            return None;
        };
        if offset >= end_offset {
            self.phase = HandoverPhase::Refetching {
                end_offset,
                deadline_ms: now_ms + REFETCH_TIMEOUT_MS,
            };
            return Some(repair_offset);
        }
        if offset > next_offset {
            let deadline_ms = now_ms + VERIFY_TIMEOUT_MS;
            self.phase = HandoverPhase::Verifying {
                next_offset: offset,
                repair_offset,
                end_offset,
                deadline_ms,
            };
        }
        None
    }
}

#[cfg(test)]
#[path = "handover_test.rs"]
mod handover_test;
