//! Names of what can be wrong.

/// Kinds of problems, the gravest first. Each has a row in docs/reference/problems.md.
macro_rules! problems {
    ($($problem:ident = $text:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(in crate::views) enum Problem { $($problem),+ }

        impl Problem {
            #[cfg(test)]
            pub(super) const ALL: &[Self] = &[$(Self::$problem),+];

            pub(super) const fn as_str(self) -> &'static str {
                match self { $(Self::$problem => $text),+ }
            }
        }
    };
}

problems! {
    GroupHalted = "group-halted",
    DiskFull = "disk-full",
    TargetRefused = "target-refused",
    EpochAboveCounter = "epoch-above-counter",
    LogDiverged = "log-diverged",
    SetupFails = "setup-fails",
    BlockedByLock = "blocked-by-lock",
    PoolExhausted = "pool-exhausted",
    SinkUnreachable = "sink-unreachable",
    SourceUnreachable = "source-unreachable",
    PartitionUnavailable = "partition-unavailable",
    AcquireFails = "acquire-fails",
    HandlerFails = "handler-fails",
    TopicDisputed = "topic-disputed",
    Unreadable = "unreadable",
    Parked = "parked",
    Quarantined = "quarantined",
    OwnersLost = "owners-lost",
    CrashLoop = "crash-loop",
    MemberFails = "member-fails",
    TypeAwaited = "type-awaited",
    MembersVanished = "members-vanished",
    TransactionOpen = "transaction-open",
    LetterSlow = "letter-slow",
    SlowHandler = "slow-handler",
    WindowFull = "window-full",
    Stalled = "stalled",
    MemberSilent = "member-silent",
    JoinRefused = "join-refused",
    PauseUnconfirmed = "pause-unconfirmed",
    NoMembers = "no-members",
    NoSubscriber = "no-subscriber",
    AllDrained = "all-drained",
    AllCordoned = "all-cordoned",
    AllFull = "all-full",
    UnitIncomplete = "unit-incomplete",
    TopicNotFound = "topic-not-found",
    TooManyTopics = "too-many-topics",
    NoProgress = "no-progress",
    RolloutHalted = "rollout-halted",
    LettersRemoved = "letters-removed",
    DeadLetters = "dead-letters",
    ErrorsAbsorbed = "errors-absorbed",
    CallbacksLost = "callbacks-lost",
    DeferralFlood = "deferral-flood",
    NearMisses = "near-misses",
    OutboxStuck = "outbox-stuck",
    DeferredStuck = "deferred-stuck",
    RowsUnserved = "rows-unserved",
    ErrorReported = "error-reported",
    MemberSlow = "member-slow",
    MovesUsedUp = "moves-used-up",
    Lagging = "lagging",
    ConnectionUnstable = "connection-unstable",
    TopicAwaited = "topic-awaited",
    UnfencedWrites = "unfenced-writes",
    // From here on: it passes by itself, or somebody wants it so.
    LeasesBeforeRestore = "leases-before-restore",
    MemberAway = "member-away",
    Releasing = "releasing",
    Acquiring = "acquiring",
    Preparing = "preparing",
    UnitWaits = "unit-waits",
    NotReported = "not-reported",
    PlanDue = "plan-due",
    PartitionPaused = "partition-paused",
    PartitionFenced = "partition-fenced",
    MemberDrained = "member-drained",
    MemberCordoned = "member-cordoned",
    PartitionsFrozen = "partitions-frozen",
    TypesUnprotected = "types-unprotected",
    AllSkipped = "all-skipped",
    KeyBlocked = "key-blocked",
    Backlog = "backlog",
    TurnAwaited = "turn-awaited",
    RowsLeft = "rows-left",
    ConnectionRecycled = "connection-recycled",
    MemberIdle = "member-idle",
    TopicReplaced = "topic-replaced",
    LettersRetrying = "letters-retrying",
    LettersStored = "letters-stored",
}
