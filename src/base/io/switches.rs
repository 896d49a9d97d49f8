//! Lets a test switch one safety rule off, to show that the simulation notices the harm that follows. Outside
//! of tests, every rule is always on.

/// The rules that can be switched off. The first six keep acknowledged records when a partition changes its
/// leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A broker that misses records registers as unclean.
    UncleanWithoutRecords,
    /// With an empty ISR and ELR, the replicas' logs are compared to elect a leader.
    CompareLogs,
    /// Only a log that continues the last leader's log may win that comparison.
    ContinueLastLeader,
    /// The comparison waits for all replicas, unless the last leader is intact.
    AwaitAllReplicas,
    /// A start tells a hole in a compacted log from a gap that compaction has made.
    TellHolesFromGaps,
    /// A broker that has handed over lets the new leaders check its uncommitted records before it stops.
    MatchBeforeShutdown,
    /// A leader journals all that precedes a record too, such as what it has inherited.
    JournalAllBefore,
    /// A truncation or a compaction voids the log's entries in the journal.
    VoidJournal,
    /// A new leader commits what it has inherited only once that is durable.
    SyncInherited,
    /// A replica is removed only once the leader that stays has a durable log.
    KeepDurableCopy,
    /// A leader that commits the records of a much older epoch first stores its own.
    NoteCommitEpoch,
    /// A node weighs its wall clock against its monotonic clock and the clocks of the others.
    DoubtClock,
    /// A share fetch ends with its connection, and its records count only once its answer is written.
    WatchPeer,
    /// A topic that leaves tiered storage keeps the records that any replica has on its disk.
    AskAllReplicas,
    /// No replica counts on a segment that was announced before tiering was switched off.
    RetireSegments,
    /// The schema registry numbers its batches, so that a broker refuses one that rests on an old state.
    RefuseLateSchemas,
    /// A damaged range that tiered storage has is served from there, and no advice gives it up.
    ServeDamageFromStore,
    /// A transaction that has lost its commit marker is committed, and no advice aborts it.
    CommitWithProof,
    /// A broker names the directories of its replicas only when the controller can judge them.
    AssignDirectoriesWhenKnown,
    /// A mirror goes on only if its source still has the last record that was copied.
    MatchCopiedEnd,
    /// A mirror stops at a gap that may hide a tombstone or a marker.
    StopAtLateGap,
    /// A mirror publishes the positions of groups only when it has copied all that was written before.
    AwaitCheckpoint,
    /// A mirror aborts the transactions whose markers its source may have deleted.
    AbortSkippedTransactions,
    /// A backup ends when another process has written its next checkpoint, and does not replace that.
    FenceBackup,
    /// A copy compares its last record with the source's, even if their leader epochs are equal.
    CompareDespiteEqualEpoch,
    /// A copy passes a gap only if a later batch proves it, and not because the source is silent.
    AwaitProofOfGap,
    /// A copy is complete only if it begins no later than its source.
    JudgeLogStarts,
    /// A promotion deletes no offset of a group that has moved to the destination.
    KeepMovedGroup,
    /// A promoted topic that is deleted at the destination is copied again.
    CopyAgainAfterDrill,
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static SWITCHED_OFF: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

/// Applies to the calling thread. `None` switches all rules on again.
#[cfg(any(test, feature = "testing"))]
pub fn switch_off(rule: Option<Rule>) {
    SWITCHED_OFF.set(rule);
}

#[cfg(any(test, feature = "testing"))]
pub fn is_off(rule: Rule) -> bool {
    SWITCHED_OFF.get() == Some(rule)
}

#[cfg(not(any(test, feature = "testing")))]
pub fn is_off(_: Rule) -> bool {
    false
}
