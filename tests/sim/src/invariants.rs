//! What must be true of every run, one property a file.

pub mod acknowledged_offset_kept;
pub mod acquired_after_resume;
pub mod continuing_owner;
pub mod crash_loop_contained;
pub mod crashing_record_isolated;
pub mod effects_in_order;
pub mod epochs_rise;
pub mod former_owner_marked;
pub mod freed_in_time;
pub mod grant_to_live_subscriber;
pub mod heartbeat_of_the_living;
pub mod member_stops_first;
pub mod no_early_end;
pub mod offset_fenced;
pub mod one_owner;
pub mod only_bad_records_blamed;
pub mod owned_again;
pub mod records_remembered;
pub mod replicas_equal;
pub mod reset_once;
pub mod sink_fenced;
pub mod stop_holds;

use tenure_coordinator::NodeSettings;
use tenure_core::reset::ResetStage;
use tenure_core::{Applied, Command, Event, State};
use tenure_model::{Epoch, Home, MemberId, Partition, Takeover};

use super::member::{GrantKey, Member};

/// Something that happened, seen by nobody but the oracle.
#[derive(Debug)]
pub enum Fact<'a> {
    /// An entry was committed. The commands are those that were proposed.
    Committed { index: u64, commands: &'a [Command], outcomes: &'a [Applied], state: &'a State },
    /// A replica applied an entry.
    Replicated { node: usize, index: u64, outcomes: &'a [Applied], expected: &'a [Applied] },
    /// A replica stands at an index.
    Replica { node: usize, index: u64, state: &'a State, expected: &'a State },
    /// A raft leader heard a member.
    Heard { member: &'a MemberId },
    /// Nothing has disturbed the raft leader since `since`.
    Ruled { node: usize, since: u64 },
    /// A member got the answer to a heartbeat or a join that it sent at `sent_at`.
    HeartbeatAnswered { member: &'a MemberId, sent_at: u64 },
    /// A sink took a registration.
    Registered { partition: Partition, epoch: Epoch },
    /// A sink took a write of the records `from` to below `to`; `is_late`: its writer had given it up.
    Written { partition: Partition, epoch: Epoch, from: u64, to: u64, is_late: bool },
    /// The home of the offset is at a sink and moved there, because an operator wants it.
    HomeMoved { partition: Partition, epoch: Epoch, to: u64 },
    /// A member registered, verified and read where to resume.
    Resumed { partition: Partition, epoch: Epoch, member: &'a MemberId, next: u64 },
    /// A member was told that its offset is committed.
    Acknowledged { partition: Partition, epoch: Epoch, next: u64 },
    /// A record was named as the one that fails, or handed over as a dead letter. The handler fails on `bad`.
    Blamed { partition: Partition, record: u64, bad: Option<u64> },
    /// A handler took its first batch after an outage.
    Retried { partition: Partition, failed_len: u64, len: u64 },
    /// A member crashed at its first write. `partitions` are all those of the group.
    CrashedInLoop { partitions: &'a [Partition] },
    /// An owner validated its offset against the log. It reads unless the log is truncated.
    LogChecked { partition: Partition, epoch: Epoch, is_truncated: bool },
    /// The records that a log had lost are back.
    LogRestored { partition: Partition },
    /// The nodes are about to return. A continuing member ran `partition`, and nothing else has been wrong since `since`.
    OutageEnds { partition: Partition, written_at: u64, since: u64 },
    /// A pause is about to end that had every chance to take effect by `since`.
    PauseEnds { partition: Partition, written_at: u64, since: u64 },
    /// The run is over, long enough after everything was healed.
    Ended { state: &'a State, healed_at: u64, progress: &'a [(Partition, u64)] },
    /// The run is over, and the first record of `bad` still crashes its owner.
    EndedWithCrashes { bad: Partition, progress: &'a [(Partition, u64)] },
}

/// What is true around a fact.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// True time, in nanoseconds since the start.
    pub now: u64,
    pub members: &'a [Member],
    pub home: Home,
    pub takeover: Takeover,
    pub settings: &'a NodeSettings,
}

impl View<'_> {
    /// Whether an owner may go by an answer that a newer one has overtaken: its partition was given away during its
    /// lease, or its process does not check that. It is refused by the resource.
    #[must_use]
    pub fn may_be_overtaken(&self, grant: GrantKey) -> bool {
        let is_unchecked = |found: &Member| {
            found.works.contains_key(&grant) && (!found.checks_lease || found.may_continue())
        };
        self.takeover == Takeover::Fence || self.members.iter().any(is_unchecked)
    }
}

/// The partition whose reset this event ends, and where its offset is then.
#[must_use]
pub fn reset_done(event: &Event) -> Option<(Partition, u64)> {
    let Event::OffsetResetChanged { partition, reset: Some(reset), .. } = event else {
        return None;
    };
    match reset.stage {
        ResetStage::Done(found) => Some((*partition, found.to.get())),
        ResetStage::Waiting | ResetStage::Found(_) => None,
    }
}

/// One property.
pub trait Property {
    /// Its name, as in the file's.
    fn name(&self) -> &'static str;

    /// Looks at a fact.
    ///
    /// # Errors
    ///
    /// What is broken, in words.
    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String>;
}

/// All properties, fresh.
#[must_use]
pub fn all() -> Vec<Box<dyn Property>> {
    vec![
        Box::new(one_owner::OneOwner::default()),
        Box::new(epochs_rise::EpochsRise::default()),
        Box::new(no_early_end::NoEarlyEnd::default()),
        Box::new(member_stops_first::MemberStopsFirst),
        Box::new(heartbeat_of_the_living::HeartbeatOfTheLiving::default()),
        Box::new(sink_fenced::SinkFenced::default()),
        Box::new(offset_fenced::OffsetFenced::default()),
        Box::new(acknowledged_offset_kept::AcknowledgedOffsetKept::default()),
        Box::new(acquired_after_resume::AcquiredAfterResume::default()),
        Box::new(grant_to_live_subscriber::GrantToLiveSubscriber::default()),
        Box::new(effects_in_order::EffectsInOrder::default()),
        Box::new(only_bad_records_blamed::OnlyBadRecordsBlamed),
        Box::new(reset_once::ResetOnce::default()),
        Box::new(replicas_equal::ReplicasEqual),
        Box::new(freed_in_time::FreedInTime::default()),
        Box::new(crash_loop_contained::CrashLoopContained::default()),
        Box::new(crashing_record_isolated::CrashingRecordIsolated::default()),
        Box::new(stop_holds::StopHolds::default()),
        Box::new(continuing_owner::ContinuingOwner),
        Box::new(former_owner_marked::FormerOwnerMarked::default()),
        Box::new(owned_again::OwnedAgain),
        Box::new(records_remembered::RecordsRemembered::default()),
    ]
}
