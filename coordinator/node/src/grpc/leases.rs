//! Service `Leases`: named resources by single calls.
//!
//! A resource is a topic of one partition, and a holder is a member that wants only it, so that plans, leases, epochs
//! and fail-over are those of every other group. A call that renews opens the member's session for as long as it takes.

mod one_shot;
mod validate;

use std::time::Duration;

use tenure_core::command::{Failure, LeaveGroup, MemberRef, Release, ReleaseReason};
use tenure_core::state::Ownership;
use tenure_core::{Command, Rejection, Reply};
use tenure_model::{Epoch, ErrorCode, Index, MemberEpoch, Partition};
use tenure_proto::{convert, v1};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::Services;
use crate::access::Call;
use crate::error::{CallError, unexpected};
use crate::session::action_result;
use crate::session::validate::secret;
use one_shot::OneShotSession;
use validate::Named;

/// An assigned partition as the wire has it.
struct Granted {
    epoch: u64,
    release_within_ms: Option<u64>,
}

#[tonic::async_trait]
impl v1::leases_server::Leases for Services {
    async fn acquire(
        &self,
        request: Request<v1::AcquireRequest>,
    ) -> Result<Response<v1::AcquireResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let receipt = self.0.clock.now();
        let wire = request.get_ref();
        self.at_leader().await?;
        let (named, join) = validate::acquire(wire, self.settings().lease())?;
        self.knows_member(&join.group, &join.member, join.secret)?;
        let proposed = self.0.proposer.propose(Command::JoinGroup(join)).await;
        let verdict = proposed?;
        let member_epoch = match verdict.result().map_err(CallError::from)? {
            Reply::Joined { member_epoch, .. } => *member_epoch,
            Reply::Done | Reply::Verdicts(_) | Reply::Operated { .. } => {
                return Err(unexpected("acquire").into());
            }
        };
        if let Some(lease) = self.granted_with_join(&named, member_epoch, verdict.index) {
            return Ok(Response::new(v1::AcquireResponse {
                lease: Some(lease),
                owner: String::new(),
            }));
        }
        let (mut session, joined) =
            OneShotSession::open(self, named.member(member_epoch), receipt, None).await?;
        let half = joined.ttl_ms / 2;
        let wait = if wire.wait_ms == 0 { half } else { wire.wait_ms.min(half) };
        let first = joined.assignment.clone();
        let granted = session.until_granted(first, named.partition);
        let Ok(granted) = timeout(Duration::from_millis(wait), granted).await else {
            let owner = self.owner(&named);
            return Ok(Response::new(v1::AcquireResponse { lease: None, owner }));
        };
        let epoch = convert::epoch("epoch", granted?.epoch)?;
        let lease = named.lease(member_epoch, epoch, Lengths::of_joined(&joined));
        Ok(Response::new(v1::AcquireResponse { lease: Some(lease), owner: String::new() }))
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::RenewResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let receipt = self.0.clock.now();
        let (named, member_epoch, epoch) = validate::renew(request.get_ref())?;
        let held = (named.partition, epoch);
        let secret = secret("secret", &request.get_ref().secret)?;
        self.at_leader().await?;
        self.check_secret(&named.group, &named.holder, secret).await?;
        let (mut session, joined) =
            OneShotSession::open(self, named.member(member_epoch), receipt, Some(held)).await?;
        let answered = session.heartbeat_answer().await?;
        match granted(&answered, named.partition) {
            Some(found) if found.epoch == epoch.get() => Ok(Response::new(v1::RenewResponse {
                lease: Some(named.lease(member_epoch, epoch, Lengths::of_joined(&joined))),
                release_within_ms: found.release_within_ms,
            })),
            // Why it is not: the state says it by the epoch's name.
            Some(_) | None => {
                self.check(&named, epoch)?;
                Err(changing().into())
            }
        }
    }

    async fn verify_lease(
        &self,
        request: Request<v1::VerifyLeaseRequest>,
    ) -> Result<Response<v1::VerifyLeaseResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (named, epoch) = validate::verify(request.get_ref())?;
        self.at_leader().await?;
        let index = self.linearize().await?;
        self.check(&named, epoch)?;
        Ok(Response::new(v1::VerifyLeaseResponse { index: index.0 }))
    }

    async fn release_lease(
        &self,
        request: Request<v1::ReleaseLeaseRequest>,
    ) -> Result<Response<v1::ReleaseLeaseResponse>, Status> {
        Call::of(&request)?.permit(&request.get_ref().group)?;
        let (named, epoch) = validate::release(request.get_ref())?;
        let secret = secret("secret", &request.get_ref().secret)?;
        self.at_leader().await?;
        self.check_secret(&named.group, &named.holder, secret).await?;
        let released = epoch.map(|epoch| Release {
            partition: named.partition,
            epoch,
            next_offset: None,
            reason: ReleaseReason::Shutdown,
            failure: Failure::default(),
            position: None,
            home_offset: None,
            objection: None,
            finished: None,
        });
        let leave = Command::LeaveGroup(LeaveGroup {
            group: named.group.clone(),
            member: named.holder.clone(),
            partitions: released.into_iter().collect(),
            reason: "lease released".to_owned(),
            returning_within_ms: None,
        });
        let verdict = self.0.proposer.propose(leave).await?;
        match action_result(verdict.result(), true) {
            // Released before: the first answer was lost, or the lease ran out.
            Err(refusal) if refusal.code == ErrorCode::MemberGone => {}
            result => result?,
        }
        Ok(Response::new(v1::ReleaseLeaseResponse {}))
    }
}

impl Services {
    /// The lease of a resource that was free. A holder that is a member since the entry at `joined` needs no session to
    /// hear of it: its lease at the raft leader begins with that entry, after the call was received.
    fn granted_with_join(
        &self,
        named: &Named,
        member_epoch: MemberEpoch,
        joined: Index,
    ) -> Option<v1::Lease> {
        if member_epoch.0 != joined.0 {
            return None;
        }
        self.0.raft.with_machine(|machine| {
            let state = machine.state();
            let (group, record) = state.member(&named.group, &named.holder).ok()?;
            let partition = group.partitions.get(&named.partition)?;
            let is_held = matches!(&partition.ownership, Ownership::Held { member, .. } if *member == named.holder);
            let epoch = partition.epoch.filter(|_| is_held && record.epoch == member_epoch)?;
            let lengths = Lengths {
                ttl_ms: record.ttl_ms,
                heartbeat_interval_ms: record.heartbeat_interval_ms,
                clock_drift_max_ms: state.settings.clock_drift_max_ms,
            };
            Some(named.lease(member_epoch, epoch, lengths))
        })
    }

    /// Refuses by the current epoch's name what is not the current lease.
    fn check(&self, named: &Named, epoch: Epoch) -> Result<(), CallError> {
        let Named { group, holder, partition, resource } = named;
        let refused = self.0.raft.with_machine(|machine| {
            match machine.state().check_owner(group, holder, *partition, epoch) {
                Ok(_) => None,
                // A resource that nobody owns or wants is forgotten.
                Err(Rejection::UnknownGroup { .. } | Rejection::UnknownPartition { .. }) => {
                    let (partition, member) = (*partition, holder.clone());
                    Some(Rejection::NotOwned { partition, member })
                }
                Err(rejection) => Some(rejection),
            }
        });
        refused.map_or(Ok(()), |rejection| {
            // What is forgotten has its name from the caller alone.
            let mut refused = CallError::from(rejection);
            let id = partition.topic_id.to_string();
            refused.message = refused.message.replace(&id, resource.as_str());
            Err(refused)
        })
    }

    /// Who has the resource, as far as this node knows.
    fn owner(&self, named: &Named) -> String {
        self.0.raft.with_machine(|machine| {
            let found = machine.state().partition(&named.group, named.partition).ok();
            let owner = found.and_then(|found| found.ownership.owner());
            owner.map_or_else(String::new, ToString::to_string)
        })
    }
}

/// The line of one partition in an assignment.
fn granted(assignment: &v1::Assignment, partition: Partition) -> Option<Granted> {
    let wire = convert::partition_to_wire(partition);
    let line = assignment.partitions.iter().find(|line| line.partition.as_ref() == Some(&wire))?;
    let release_within_ms = line.revoking.then_some(line.drain_remaining_ms);
    Some(Granted { epoch: line.epoch, release_within_ms })
}

fn changing() -> CallError {
    CallError::new(ErrorCode::Overloaded, "the lease changed while it was looked at: renew again")
}

/// What the length of a lease follows from.
struct Lengths {
    ttl_ms: u64,
    heartbeat_interval_ms: u64,
    clock_drift_max_ms: u64,
}

impl Lengths {
    const fn of_joined(joined: &v1::Joined) -> Self {
        let v1::Joined { ttl_ms, heartbeat_interval_ms, clock_drift_max_ms, .. } = *joined;
        Self { ttl_ms, heartbeat_interval_ms, clock_drift_max_ms }
    }
}

/// The membership of a holder.
impl Named {
    fn member(&self, member_epoch: MemberEpoch) -> MemberRef {
        MemberRef { group: self.group.clone(), member: self.holder.clone(), member_epoch }
    }

    fn lease(&self, member_epoch: MemberEpoch, epoch: Epoch, lengths: Lengths) -> v1::Lease {
        v1::Lease {
            group: self.group.to_string(),
            resource: self.resource.to_string(),
            holder: self.holder.to_string(),
            member_epoch: member_epoch.0,
            epoch: epoch.get(),
            valid_ms: lengths.ttl_ms.saturating_sub(lengths.clock_drift_max_ms),
            renew_every_ms: lengths.heartbeat_interval_ms,
            // As tenure_sdk::grant::Resource::of_partition has it.
            fence: format!("{}/{}/{}", self.group, self.partition.topic_id, self.partition.index),
        }
    }
}
