//! Bugs that are built in on purpose, to test whether the storm finds them. They exist only with the feature
//! `planted`, which the released program does not have. Without it, the compiler replaces each check by
//! `false`.

/// A bug that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[allow(clippy::exhaustive_enums, reason = "only tests use it")]
pub enum Bug {
    /// The log acknowledges entries that are written but not synced.
    AcknowledgeBeforeSync = 1,
    /// A vote is answered before it is on the disk, and is never written.
    ForgottenVote,
    /// A voter writes its vote for a candidate that no majority supports, and keeps it through a restart.
    MinorityWritesVote,
    /// A KeepAlive fails if the leader needs more than a moment to renew the lease.
    SlowRenewalFails,
    /// All leases restart whenever the leader has doubted its majority.
    DoubtRestartsLeases,
    /// A new leader ignores what its predecessors have recorded about silent sessions.
    ElectionRestartsLeases,
    /// A session stays recorded as silent when its lease is renewed.
    RecordedEndStays,
    /// A session that an operator ends loses its locks before its client knows that.
    RevocationEndsAtOnce,
    /// Every replica reads its own state without asking the leader.
    StaleRead,
    /// A leader answers reads without checking that it still leads.
    DeposedLeaderRead,
    /// The answers kept for sessions are missing in snapshots.
    DedupLostInSnapshot,
    /// Copies of commands are done again.
    NoDedup,
    /// Events are delivered before reads show the change.
    EventBeforeChange,
    /// A replica that does not lead ends sessions by the leases that it remembers.
    ExpiryByDeposedLeader,
    /// A new leader does not give sessions their full leases again.
    LeaseNotRestarted,
    /// Checksums of log records are not compared.
    ChecksumIgnored,
    /// A replica occasionally does not apply an entry.
    SkippedEntry,
    /// Compare-and-swap does not compare.
    GenerationIgnored,
    /// A leader answers before a majority has the entry.
    AnswerBeforeCommit,
    /// A replica that lost its data votes as if it had never voted.
    AmnesiacVoter,
    /// An event is occasionally lost at all replicas.
    EventDropped,
    /// Leases run out, but sessions do not end.
    SessionNeverEnds,
    /// A lock goes to the second in its queue.
    LockPastQueue,
    /// A lock is given exclusively while others share it.
    ExclusiveBesideShared,
    /// The generation of a lock grows only the first time.
    LockGenerationStays,
    /// A lock is free immediately after its holder dies.
    LockDelayIgnored,
    /// A lock that a deletion or an ACL change has taken away is free before its holder knows that.
    LossUnconfirmed,
    /// A restored cell grants locks at once.
    RestoredLocksFree,
    /// A repair cuts the log off at its first damage.
    RepairCutsLog,
    /// An ephemeral node stays when the last session that had it open dies.
    EphemeralStays,
    /// A sequencer stays valid when somebody else holds the lock.
    SequencerGenerationIgnored,
    /// When a transaction is refused, the operations before the refused one take effect.
    TxnHalfDone,
    /// Handles that wait for locks are missing in snapshots.
    WaitersLostInSnapshot,
    /// A command is sent again although its caller has no key that would identify a copy.
    KeylessRepeated,
    /// Watches report deleted nodes to principals that could not read them.
    DeletedShown,
    /// Confirmations in KeepAlives are ignored.
    ConfirmationIgnored,
    /// A heartbeat is answered only after a sync of the follower's disk.
    HeartbeatWaits,
    /// All outcomes of the requests of a follower are sent in one message.
    OutcomesUnbounded,
    /// The readable part of an arriving snapshot counts as synced.
    FailedSyncTrusted,
    /// When a snapshot is refused, nobody checks whether it is damaged.
    DamageUnnoticed,
    /// A log keeps entries that contradict the snapshot.
    EntriesBesideSnapshot,
    /// A program applies a newer rule as soon as it supports it, whatever the version of the cell.
    RuleTooEarly,
    /// A leader continues to lead, however slow its disk is compared with others.
    SlowLeaderStays,
    /// A watch of the keyspace hears of progress before the events up to there.
    ProgressBeforeEvents,
    /// A watch that begins at a revision that its replica has not reached yet gets older events.
    WatchGoesBack,
    /// A watch whose client reads slowly misses events.
    StarvedWatchLosesEvents,
    /// After a compaction at a deletion, a snapshot has a lower revision of the keyspace.
    RevisionFalls,
    /// A compaction at a deletion removes its event.
    DeletionCompactedAway,
    /// A watch that begins at the compacted revision misses the deletions there.
    FirstDeletionMissed,
    /// Only the replica that answers refuses a transaction that reads a compacted revision.
    CompactedReadDiffers,
    /// The renewal of a lease of the keyspace is answered, but does not move its end.
    RenewalIgnored,
    /// Copies of calls of the keyspace are done again.
    KeyspaceCallRepeated,
    /// A write does not wait until caches have dropped what it changes.
    InvalidationNotAwaited,
    /// A path may be cached while a write to it is under way.
    CachedDuringWrite,
    /// A new leader does not wait for the caches that its predecessor allowed.
    CachesForgotten,
    /// A leader waits for a silent cache for only three quarters of its lease.
    CacheLeaseCutShort,
    /// The clock of a cache stands still while its machine is suspended.
    SleepNotCounted,
    /// The answer to a heartbeat counts only within one heartbeat interval, and a leader never resigns.
    LateAnswerIgnored,
    /// Each pre-vote waits for a new look-up and a new connection.
    VoteWaitsForLookup,
    /// A link stays with whichever replica of the cell answers at the member's address.
    StrangerKept,
    /// A leader never gives way to voters with better links.
    LossyLeaderStays,
    /// The vote of one follower confirms its read, although the two are no majority.
    MinorityConfirmsRead,
    /// A cell executes commands on paths that a mount gives to another cell.
    ForeignPathAccepted,
    /// A mirror shows half of a difference before it gets the rest.
    MirrorStepTorn,
    /// While a cell tries to reach the source of one mirror, its other mirrors wait.
    DeadCellBlocks,
    /// A switch promotes the mirror before it has the last writes of its source.
    SwitchEndsEarly,
    /// A promoted mirror continues with the numbers of its own cell.
    PromotionKeepsNumbers,
    /// A promoted mirror grants locks at once.
    PromotionGrantsLocks,
    /// The mirrors of a restored cell go on.
    RestoreResumesMirrors,
    /// A restored cell accepts changes before it has asked the other cells.
    RestoreUnfenced,
    /// No longer planted.
    RollbackGrantsLocks,
    /// A replica opens sessions for the clients of another cell.
    CellNameIgnored,
    /// A replica tells its clients no history.
    HistoryNotReported,
    /// A replica neither tells its revision, nor reports a gap to a watch that is ahead of it.
    RollbackUnnoticed,
    /// A cell takes over from etcd without closing the fence.
    SwitchUnfenced,
    /// No longer planted.
    LockUnrecorded,
    /// A cell that restarts serves its keys although an operator has put etcd in charge.
    AbandonedCellServes,
    /// A restarted cell waits for a mirror that is gone for as long as after a restore.
    RestartWaitsLong,
    /// The nodes of a mirror that is taken over keep their instances.
    TakeOverKeepsInstances,
    /// A data folder that the cell has replaced takes part again.
    EarlierFolderVotes,
    /// A session of Consul acquires a key that another one holds.
    ConsulLockStolen,
    /// The deletion of one of Consul's keys does not count for the index.
    ConsulIndexFalls,
    /// A change does not wake the blocking queries for its prefixes.
    ConsulWaiterSleeps,
    /// A call of Consul that is sent again after an election is done twice.
    ConsulCallRepeated,
    /// A replica that joins takes full part from its first contact with the leader, with whatever part of the log it has.
    PartialLogVotes,
}

/// All bugs with their names on the command line.
pub const ALL: [(Bug, &str); 83] = [
    (Bug::AcknowledgeBeforeSync, "acknowledge-before-sync"),
    (Bug::ForgottenVote, "forgotten-vote"),
    (Bug::MinorityWritesVote, "minority-writes-vote"),
    (Bug::SlowRenewalFails, "slow-renewal-fails"),
    (Bug::DoubtRestartsLeases, "doubt-restarts-leases"),
    (Bug::ElectionRestartsLeases, "election-restarts-leases"),
    (Bug::RecordedEndStays, "recorded-end-stays"),
    (Bug::RevocationEndsAtOnce, "revocation-ends-at-once"),
    (Bug::StaleRead, "stale-read"),
    (Bug::DeposedLeaderRead, "deposed-leader-read"),
    (Bug::DedupLostInSnapshot, "dedup-lost-in-snapshot"),
    (Bug::NoDedup, "no-dedup"),
    (Bug::EventBeforeChange, "event-before-change"),
    (Bug::ExpiryByDeposedLeader, "expiry-by-deposed-leader"),
    (Bug::LeaseNotRestarted, "lease-not-restarted"),
    (Bug::ChecksumIgnored, "checksum-ignored"),
    (Bug::SkippedEntry, "skipped-entry"),
    (Bug::GenerationIgnored, "generation-ignored"),
    (Bug::AnswerBeforeCommit, "answer-before-commit"),
    (Bug::AmnesiacVoter, "amnesiac-voter"),
    (Bug::EventDropped, "event-dropped"),
    (Bug::SessionNeverEnds, "session-never-ends"),
    (Bug::LockPastQueue, "lock-past-queue"),
    (Bug::ExclusiveBesideShared, "exclusive-beside-shared"),
    (Bug::LockGenerationStays, "lock-generation-stays"),
    (Bug::LockDelayIgnored, "lock-delay-ignored"),
    (Bug::LossUnconfirmed, "loss-unconfirmed"),
    (Bug::RestoredLocksFree, "restored-locks-free"),
    (Bug::RepairCutsLog, "repair-cuts-log"),
    (Bug::EphemeralStays, "ephemeral-stays"),
    (Bug::SequencerGenerationIgnored, "sequencer-generation-ignored"),
    (Bug::TxnHalfDone, "txn-half-done"),
    (Bug::WaitersLostInSnapshot, "waiters-lost-in-snapshot"),
    (Bug::KeylessRepeated, "keyless-repeated"),
    (Bug::DeletedShown, "deleted-shown"),
    (Bug::ConfirmationIgnored, "confirmation-ignored"),
    (Bug::HeartbeatWaits, "heartbeat-waits"),
    (Bug::OutcomesUnbounded, "outcomes-unbounded"),
    (Bug::FailedSyncTrusted, "failed-sync-trusted"),
    (Bug::DamageUnnoticed, "damage-unnoticed"),
    (Bug::EntriesBesideSnapshot, "entries-beside-snapshot"),
    (Bug::RuleTooEarly, "rule-too-early"),
    (Bug::SlowLeaderStays, "slow-leader-stays"),
    (Bug::ProgressBeforeEvents, "progress-before-events"),
    (Bug::WatchGoesBack, "watch-goes-back"),
    (Bug::StarvedWatchLosesEvents, "starved-watch-loses-events"),
    (Bug::RevisionFalls, "revision-falls"),
    (Bug::DeletionCompactedAway, "deletion-compacted-away"),
    (Bug::FirstDeletionMissed, "first-deletion-missed"),
    (Bug::CompactedReadDiffers, "compacted-read-differs"),
    (Bug::RenewalIgnored, "renewal-ignored"),
    (Bug::KeyspaceCallRepeated, "keyspace-call-repeated"),
    (Bug::InvalidationNotAwaited, "invalidation-not-awaited"),
    (Bug::CachedDuringWrite, "cached-during-write"),
    (Bug::CachesForgotten, "caches-forgotten"),
    (Bug::CacheLeaseCutShort, "cache-lease-cut-short"),
    (Bug::SleepNotCounted, "sleep-not-counted"),
    (Bug::LateAnswerIgnored, "late-answer-ignored"),
    (Bug::VoteWaitsForLookup, "vote-waits-for-lookup"),
    (Bug::StrangerKept, "stranger-kept"),
    (Bug::LossyLeaderStays, "lossy-leader-stays"),
    (Bug::MinorityConfirmsRead, "minority-confirms-read"),
    (Bug::ForeignPathAccepted, "foreign-path-accepted"),
    (Bug::MirrorStepTorn, "mirror-step-torn"),
    (Bug::DeadCellBlocks, "dead-cell-blocks"),
    (Bug::SwitchEndsEarly, "switch-ends-early"),
    (Bug::PromotionKeepsNumbers, "promotion-keeps-numbers"),
    (Bug::PromotionGrantsLocks, "promotion-grants-locks"),
    (Bug::RestoreResumesMirrors, "restore-resumes-mirrors"),
    (Bug::RestoreUnfenced, "restore-unfenced"),
    (Bug::RestartWaitsLong, "restart-waits-long"),
    (Bug::CellNameIgnored, "cell-name-ignored"),
    (Bug::HistoryNotReported, "history-not-reported"),
    (Bug::RollbackUnnoticed, "rollback-unnoticed"),
    (Bug::SwitchUnfenced, "switch-unfenced"),
    (Bug::TakeOverKeepsInstances, "take-over-keeps-instances"),
    (Bug::AbandonedCellServes, "abandoned-cell-serves"),
    (Bug::EarlierFolderVotes, "earlier-folder-votes"),
    (Bug::ConsulLockStolen, "consul-lock-stolen"),
    (Bug::ConsulIndexFalls, "consul-index-falls"),
    (Bug::ConsulWaiterSleeps, "consul-waiter-sleeps"),
    (Bug::ConsulCallRepeated, "consul-call-repeated"),
    (Bug::PartialLogVotes, "partial-log-votes"),
];

#[cfg(feature = "planted")]
static PLANTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Plants a bug in this process.
#[cfg(feature = "planted")]
pub fn plant(bug: Bug) {
    PLANTED.store(bug as u8, std::sync::atomic::Ordering::Relaxed);
}

/// Whether this bug was planted.
#[cfg(feature = "planted")]
pub fn is(bug: Bug) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// Always false in the released program.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn is(_bug: Bug) -> bool {
    false
}

#[cfg(feature = "planted")]
static PROGRAM_KNOWS: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);

/// Sets the version that the program that applies the next entry supports: a simulation runs old and new
/// programs in turn.
#[cfg(feature = "planted")]
pub fn program_knows(version: u32) {
    PROGRAM_KNOWS.store(version, std::sync::atomic::Ordering::Relaxed);
}

/// Does nothing in the released program.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn program_knows(_version: u32) {}

/// The version whose rules apply, which [`Bug::RuleTooEarly`] changes.
#[cfg(feature = "planted")]
pub(crate) fn version(version: u32) -> u32 {
    if is(Bug::RuleTooEarly) {
        version.max(PROGRAM_KNOWS.load(std::sync::atomic::Ordering::Relaxed))
    } else {
        version
    }
}

/// The version whose rules apply.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub(crate) const fn version(version: u32) -> u32 {
    version
}
