//! Decides when a replica that cannot work withdraws from its partition, and when it returns. Pure.
//!
//! A replica withdraws by telling the controller that its directory is `LOST` (AssignReplicasToDirs). Any
//! KRaft controller then removes it from the ISR, moves the leadership, and does not elect it until the
//! replica names its real directory again.
//!
//! | trouble | phase | the replica returns when |
//! | --- | --- | --- |
//! | an append finds no space | DiskFull | there is space |
//! | a write in its directory hangs | Stalled | the write has ended |
//! | it leads, and no follower reaches it | HandingOver | another replica leads |
//! | it leads and is damaged, but the ISR needs it | HandingOver | another replica leads |
//! | it is damaged, and the ISR can spare it | Leaving, Repairing | its log has been fetched anew |
//!
//! A replica never withdraws as the last member of the ISR, and it returns if the partition loses its leader.
//! A leader withdraws only when its successor has just shown life. A repair runs only outside the ISR and the
//! eligible leader replicas.
//!
//! "A session" is a length of time here: this node's `broker.session.timeout.ms`. It says how long a trouble
//! is borne, and nothing about when the controller fences a broker.

use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;

pub(crate) const UNREACHABLE: &str = "its followers run but do not reach it";
/// A replica with a full disk does not fetch for this long. While it still has all records, an Apache Kafka
/// leader would take it back into the ISR and then wait for it.
const FETCH_PAUSE_MS: i64 = 3_000;
/// A withdrawal or a repair is given up when it has not advanced for this long.
const PROGRESS_TIMEOUT_MS: i64 = 60_000;
/// The pause before the next repair after one has failed.
const REPAIR_BACKOFF_MS: i64 = 3_600_000;
/// The pause after a repair has found no space. It is short because a disk may be full only briefly. But each
/// repair takes the replica out of the ISR, so the pause doubles up to `REPAIR_BACKOFF_MS`.
const REPAIR_SPACE_BACKOFF: Backoff = Backoff::new(10_000, REPAIR_BACKOFF_MS);
/// Two damaged replicas would pass the leadership to and fro. This pause doubles up to `REPAIR_BACKOFF_MS`.
const HANDOVER_BACKOFF: Backoff = Backoff::new(10_000, REPAIR_BACKOFF_MS);
/// However short the session is, a write that ends within this time was only slow.
pub(crate) const STALL_MS_MIN: i64 = 5_000;
/// A leader waits this much longer than a session, so that a follower whose disk hangs can withdraw first.
const WITHDRAWAL_DELAY_MS: i64 = 2_000;
/// A leader keeps silent followers in the ISR for at most this long beyond `replica.lag.time.max.ms`.
const SHRINK_DELAY_MS_MAX: i64 = 10_000;

/// The facts about a replica that the decisions depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplicaHealth {
    pub has_leader: bool,
    pub is_leader: bool,
    /// The metadata names `LOST` as its directory.
    pub is_withdrawn: bool,
    pub is_in_isr: bool,
    /// It is in the ISR or an eligible leader replica, so the controller relies on its records.
    pub is_relied_on: bool,
    pub other_isr_members: usize,
    pub min_isr: usize,
    pub is_disk_full: bool,
    pub is_stalled: bool,
    /// It leads, and the followers that it needs have long been silent.
    pub is_unreachable: bool,
    /// It leads, and its successor has shown life since the last check.
    pub has_live_successor: bool,
    /// A part of its log is unreadable, or it lacks tiered records that only another replica still has.
    pub is_damaged: bool,
}

/// Who is to blame if a leader needs its in-sync followers, and none of them fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SilentFollowers {
    /// Those that lag leave the ISR, as in Kafka.
    AreToBlame,
    /// They stay in the ISR for now, so that one of them could still take over.
    AreAwaited,
    /// The leader is to blame if its successor shows life, and otherwise they are.
    MustShowLife,
}

impl SilentFollowers {
    /// `silence_ms` is how long none of them has fetched. With a session of 9 s and a lag time of 10 s, they
    /// are to blame for up to 5 s, are awaited until 11 s, and must then show life.
    pub fn after(silence_ms: Option<i64>, lag_time_max_ms: i64, session_timeout_ms: i64) -> Self {
        let patience_ms = session_timeout_ms + WITHDRAWAL_DELAY_MS;
        // The ISR must not stay as it is for much longer than `replica.lag.time.max.ms` allows.
        let can_wait = patience_ms <= lag_time_max_ms.saturating_add(SHRINK_DELAY_MS_MAX);
        if !can_wait {
            return Self::AreToBlame;
        }
        match silence_ms {
            None => Self::AreToBlame,
            // A follower that has fetched lately reaches the leader, and is only slow.
            Some(silence_ms) if silence_ms <= lag_time_max_ms / 2 => Self::AreToBlame,
            Some(silence_ms) if silence_ms < patience_ms => Self::AreAwaited,
            Some(_) => Self::MustShowLife,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandoverAction {
    /// The leader would withdraw if it knew that its successor lives.
    AskSuccessor,
    Withdraw {
        reason: &'static str,
    },
    /// The log is to be fetched anew, so the fetcher has to ask for its position again.
    StartRepair,
    Return,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum HandoverPhase {
    #[default]
    Serving,
    DiskFull {
        since_ms: MonotonicMs,
    },
    Stalled,
    HandingOver {
        deadline_ms: MonotonicMs,
    },
    Leaving {
        deadline_ms: MonotonicMs,
    },
    Repairing {
        deadline_ms: MonotonicMs,
    },
    /// It has asked to return, and waits until the metadata shows that.
    Returning,
}

/// A write to the log that was in progress at the last call of [`Handover::has_stalled`].
#[derive(Debug, Clone, Copy)]
struct ObservedWrite {
    /// The log's start offset, recovery point and end offset. They change when the write gets ahead.
    offsets: [i64; 3],
    /// When these offsets were first seen.
    since_ms: MonotonicMs,
}

#[derive(Debug, Default)]
pub(crate) struct Handover {
    phase: HandoverPhase,
    /// An append has found no space since the last check.
    has_refused_append: bool,
    write: Option<ObservedWrite>,
    no_repair_before_ms: MonotonicMs,
    no_handover_before_ms: MonotonicMs,
    /// These two count since the last repair that succeeded.
    repairs_without_space: u32,
    handovers_for_damage: u32,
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

    /// Is called periodically with the log's offsets while a write is in progress, and otherwise with `None`.
    /// It remembers the offsets, and returns true once they have stayed the same for a session.
    pub fn has_stalled(
        &mut self,
        now_ms: MonotonicMs,
        write: Option<[i64; 3]>,
        session_timeout_ms: i64,
    ) -> bool {
        if write != self.write.map(|observed| observed.offsets) {
            self.write = write.map(|offsets| ObservedWrite {
                offsets,
                since_ms: now_ms,
            });
        }
        self.write
            .is_some_and(|observed| now_ms - observed.since_ms >= session_timeout_ms.max(STALL_MS_MIN))
    }

    /// Called periodically. If there are several troubles, the first arm that matches decides.
    pub fn check(&mut self, now_ms: MonotonicMs, health: &ReplicaHealth) -> Option<HandoverAction> {
        use HandoverPhase::{DiskFull, HandingOver, Leaving, Repairing, Returning, Serving, Stalled};
        let can_leave = health.has_leader && health.other_isr_members > 0;
        let can_hand_over = can_leave && health.is_leader;
        let has_refused_append = std::mem::take(&mut self.has_refused_append);
        let blocks_appends = has_refused_append && health.is_disk_full && health.is_in_isr;
        let may_act_on_damage = health.is_damaged && now_ms >= self.no_repair_before_ms;
        // A repair takes the replica out of the ISR, so the others must meet `min.insync.replicas` alone.
        let wants_repair = may_act_on_damage && can_leave && health.other_isr_members >= health.min_isr;
        let deadline_ms = now_ms + PROGRESS_TIMEOUT_MS;
        let withdraw = |reason| Some(HandoverAction::Withdraw { reason });
        let leave_for_repair = (Leaving { deadline_ms }, withdraw("its log is damaged"));
        let come_back = (Returning, Some(HandoverAction::Return));
        let shuns_damage = may_act_on_damage && now_ms >= self.no_handover_before_ms;
        let has_trouble =
            blocks_appends || health.is_stalled || health.is_unreachable || wants_repair || shuns_damage;

        let (phase, action) = match self.phase {
            Serving if has_trouble && can_hand_over && !health.has_live_successor => {
                self.has_refused_append = blocks_appends;
                (Serving, Some(HandoverAction::AskSuccessor))
            }
            Serving | DiskFull { .. } if blocks_appends && can_leave => {
                (DiskFull { since_ms: now_ms }, withdraw("its disk is full"))
            }
            DiskFull { .. } if !health.is_disk_full || !health.has_leader => come_back,

            Serving if health.is_stalled && health.is_in_isr && can_leave => {
                (Stalled, withdraw("a write to its disk hangs"))
            }
            Stalled if !health.is_stalled || !health.has_leader => come_back,

            Serving if health.is_unreachable && can_hand_over => {
                (HandingOver { deadline_ms }, withdraw(UNREACHABLE))
            }
            Serving if wants_repair => leave_for_repair,
            Serving if shuns_damage && can_hand_over => {
                self.no_handover_before_ms = now_ms + HANDOVER_BACKOFF.delay_ms(self.handovers_for_damage);
                self.handovers_for_damage += 1;
                (HandingOver { deadline_ms }, withdraw("its log is damaged"))
            }
            HandingOver { deadline_ms } if !can_hand_over || now_ms >= deadline_ms => come_back,

            Leaving { .. } | Repairing { .. } if !wants_repair => come_back,
            Leaving { .. } if health.is_withdrawn && !health.is_relied_on => {
                (Repairing { deadline_ms }, Some(HandoverAction::StartRepair))
            }
            // In these two cases the controller relies on the replica again, so it withdraws once more. A
            // fetch at the log end can have brought it back into the ISR of an Apache Kafka leader.
            Leaving { .. } if health.is_withdrawn => leave_for_repair,
            Repairing { .. } if health.is_relied_on => leave_for_repair,
            // The withdrawal does not show in the metadata in time. Another assignment of a directory, such
            // as that of a move, can have replaced it.
            Leaving { deadline_ms } if now_ms >= deadline_ms => come_back,
            Repairing { deadline_ms } if now_ms >= deadline_ms => {
                self.no_repair_before_ms = now_ms + REPAIR_BACKOFF_MS;
                come_back
            }

            // The request to return is repeated until the metadata shows it.
            Serving | Returning if health.is_withdrawn => come_back,
            // An Apache Kafka controller elects the replica only when its directory is assigned once more.
            Returning if !health.has_leader && health.is_relied_on => come_back,
            Returning => (Serving, None),
            phase => (phase, None),
        };
        self.phase = phase;
        action
    }

    /// True if nothing is under way that a later check has to go on with.
    pub fn is_at_rest(&self) -> bool {
        self.phase == HandoverPhase::Serving && !self.has_refused_append && self.write.is_none()
    }

    pub fn wants_to_be_withdrawn(&self) -> bool {
        !matches!(self.phase, HandoverPhase::Serving | HandoverPhase::Returning)
    }

    pub fn may_fetch(&self, now_ms: MonotonicMs) -> bool {
        match self.phase {
            HandoverPhase::DiskFull { since_ms } => now_ms >= since_ms + FETCH_PAUSE_MS,
            phase => !matches!(phase, HandoverPhase::Stalled | HandoverPhase::Leaving { .. }),
        }
    }

    pub fn is_repairing(&self) -> bool {
        matches!(self.phase, HandoverPhase::Repairing { .. })
    }

    pub fn on_repair_progress(&mut self, now_ms: MonotonicMs) {
        if let HandoverPhase::Repairing { deadline_ms } = &mut self.phase {
            *deadline_ms = now_ms + PROGRESS_TIMEOUT_MS;
        }
    }

    pub fn on_repair_failed(&mut self, now_ms: MonotonicMs) {
        self.no_repair_before_ms = now_ms + REPAIR_BACKOFF_MS;
        self.end_repair();
    }

    pub fn on_repair_without_space(&mut self, now_ms: MonotonicMs) {
        self.no_repair_before_ms = now_ms + REPAIR_SPACE_BACKOFF.delay_ms(self.repairs_without_space);
        self.repairs_without_space += 1;
        self.end_repair();
    }

    pub fn on_repaired(&mut self) {
        (self.handovers_for_damage, self.repairs_without_space) = (0, 0);
        self.end_repair();
    }

    /// The replica goes on fetching, and the next check finds that it is still withdrawn.
    fn end_repair(&mut self) {
        if self.is_repairing() {
            self.phase = HandoverPhase::Returning;
        }
    }
}

#[cfg(test)]
#[path = "handover_test.rs"]
mod handover_test;
