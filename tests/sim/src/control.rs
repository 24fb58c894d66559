//! Protections that a control run takes away, one at a time, to see that the simulator would notice.
//!
//! Nothing of the product has a switch for this: the world rewrites what goes into the real parts, or plays its own
//! part wrongly.

/// One protection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// The sink compares the epoch of a write with its fence.
    SinkEpoch,
    /// A commit of an offset is compared with the current grant.
    CommitEpoch,
    /// The grant is verified after the registration.
    Verify,
    /// The resume point is read after the registration.
    ResumeAfterRegister,
    /// A registration that failed is tried again, and not taken for done.
    RegisterOnRetry,
    /// A lease counts from the send of the heartbeat.
    LeaseFromSend,
    /// What a raft leader wants by itself is proposed in its own term alone.
    ProposalTerm,
    /// Deadlines go on over elections.
    DeadlinesGoOn,
    /// A snapshot keeps who is silent.
    SnapshotSilence,
    /// A release carries the final offset.
    FinalOffset,
    /// An acknowledgement counts only for the epoch that it names.
    AckEpoch,
    /// A snapshot keeps the epoch counter.
    SnapshotCounter,
    /// Cluster time is carried on where nothing else is proposed.
    ClockCarriedOn,
    /// A drain outlasts the lease of an owner that does not hear of it.
    DrainOutlastsLease,
    /// A member counts as heard at the receipt of its heartbeat.
    HeardAtReceipt,
    /// What a raft leader decides enters the log in that order.
    ProposalOrder,
    /// A member ends its lease earlier by what clocks may drift.
    ClockDrift,
    /// An operator's reset is told to one owner after the other until the offset has moved.
    ResetUntilDone,
    /// Members that join during a crash loop take no partitions from healthy ones.
    Probation,
    /// A truncated log stops its partition in the replicated state.
    StopStored,
    /// A continuing grant restarts without asking the coordinator.
    RestartUnverified,
    /// A continuing grant is retried, not released, while its member is cut off.
    RetryWhileCutOff,
    /// The coordinator marks the partitions of a continuing owner that it has lost.
    FormerOwnerMarked,
    /// A marked partition that is paused gets a grant that registers.
    PauseRegisters,
}

impl Protection {
    /// All of them.
    pub const ALL: &[Self] = &[
        Self::SinkEpoch,
        Self::CommitEpoch,
        Self::Verify,
        Self::ResumeAfterRegister,
        Self::RegisterOnRetry,
        Self::LeaseFromSend,
        Self::ProposalTerm,
        Self::DeadlinesGoOn,
        Self::SnapshotSilence,
        Self::FinalOffset,
        Self::AckEpoch,
        Self::SnapshotCounter,
        Self::ClockCarriedOn,
        Self::DrainOutlastsLease,
        Self::HeardAtReceipt,
        Self::ProposalOrder,
        Self::ClockDrift,
        Self::ResetUntilDone,
        Self::Probation,
        Self::StopStored,
        Self::RestartUnverified,
        Self::RetryWhileCutOff,
        Self::FormerOwnerMarked,
        Self::PauseRegisters,
    ];

    /// Its name on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SinkEpoch => "sink-epoch",
            Self::CommitEpoch => "commit-epoch",
            Self::Verify => "verify",
            Self::ResumeAfterRegister => "resume-after-register",
            Self::RegisterOnRetry => "register-on-retry",
            Self::LeaseFromSend => "lease-from-send",
            Self::ProposalTerm => "proposal-term",
            Self::DeadlinesGoOn => "deadlines-go-on",
            Self::SnapshotSilence => "snapshot-silence",
            Self::FinalOffset => "final-offset",
            Self::AckEpoch => "ack-epoch",
            Self::SnapshotCounter => "snapshot-counter",
            Self::ClockCarriedOn => "clock-carried-on",
            Self::DrainOutlastsLease => "drain-outlasts-lease",
            Self::HeardAtReceipt => "heard-at-receipt",
            Self::ProposalOrder => "proposal-order",
            Self::ClockDrift => "clock-drift",
            Self::ResetUntilDone => "reset-until-done",
            Self::Probation => "probation",
            Self::StopStored => "stop-stored",
            Self::RestartUnverified => "restart-unverified",
            Self::RetryWhileCutOff => "retry-while-cut-off",
            Self::FormerOwnerMarked => "former-owner-marked",
            Self::PauseRegisters => "pause-registers",
        }
    }
}
