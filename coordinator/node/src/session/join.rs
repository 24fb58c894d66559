//! The first message of a session: the checks before a join is proposed, and its result.

use tenure_core::command::{JoinGroup, MemberRef};
use tenure_core::{Command, Rejection, Reply, State};
use tenure_model::{ErrorCode, GroupId, Incarnation, InstanceId, MemberId, SecretHash};
use tenure_proto::v1;
use tenure_proto::v1::session_up::Up;

use super::racks;
use crate::error::{CallError, unexpected};
use crate::leader::static_members::{Claim, Place};

/// The next step for a join that passed the checks.
#[derive(Debug)]
pub enum Admission {
    /// Propose the command and pass its result to [`Joining::decided`].
    Propose(Box<Command>, Joining),
    /// A live member has the instance ID. Send the claim to the leader and pass its response to [`Conflict::error`].
    Claim(Claim, Conflict),
}

/// A join that was proposed.
#[derive(Debug)]
pub struct Joining {
    group: GroupId,
    member: MemberId,
}

/// A join with the instance ID of a live member.
#[derive(Debug)]
pub struct Conflict {
    instance: InstanceId,
    holder: MemberId,
}

/// Takes the join from the first message of a stream.
pub fn first_message(message: Option<v1::SessionUp>) -> Result<v1::Join, CallError> {
    let Some(Up::Join(join)) = message.and_then(|message| message.up) else {
        let message = "a session starts with a join: send it first";
        return Err(CallError::new(ErrorCode::InvalidArgument, message));
    };
    Ok(join)
}

/// Checks a join against the leader's state. `seen` is the newest incarnation that the member knows.
pub fn admit(
    state: &State,
    mut join: JoinGroup,
    seen: Incarnation,
) -> Result<Admission, CallError> {
    check_incarnation(state, seen)?;
    // The state machine checks the secret too, but a rejection here costs no log entry.
    knows_member(state, &join.group, &join.member, join.secret)?;

    if let Some(claim) = claim(state, &join) {
        return Ok(claim);
    }

    racks::omit_known(state, &join.group, &mut join.report);
    let joining = Joining { group: join.group.clone(), member: join.member.clone() };
    Ok(Admission::Propose(Box::new(Command::JoinGroup(join)), joining))
}

fn claim(state: &State, join: &JoinGroup) -> Option<Admission> {
    let instance = join.instance.as_ref()?;
    let (holder, record) = state.group(&join.group).ok()?.instance(instance)?;
    if *holder == join.member || record.absence.is_some() {
        return None;
    }

    let old =
        MemberRef { group: join.group.clone(), member: holder.clone(), member_epoch: record.epoch };
    let claim = Claim { old, member: join.member.clone(), client: join.client.clone() };
    Some(Admission::Claim(claim, Conflict { instance: instance.clone(), holder: holder.clone() }))
}

impl Joining {
    /// Returns the membership that the join created or resumed.
    pub fn decided(self, result: Result<&Reply, &Rejection>) -> Result<MemberRef, CallError> {
        let Self { group, member } = self;
        match result {
            Ok(Reply::Joined { member_epoch, .. }) => {
                Ok(MemberRef { group, member, member_epoch: *member_epoch })
            }
            Ok(Reply::Done | Reply::Verdicts(_) | Reply::Operated { .. }) => {
                Err(unexpected("join"))
            }
            // Another process was faster: the next attempt asks for its place.
            Err(Rejection::InstanceInUse { instance, member }) => {
                Err(waits(instance, member, None))
            }
            Err(rejection) => Err(rejection.into()),
        }
    }
}

impl Conflict {
    /// Returns the error of the join: final if the holder is alive, otherwise retryable until its lease ends.
    pub fn error(self, place: Place) -> CallError {
        let Self { instance, holder } = self;
        match place {
            Place::Waits { remaining_ms } => waits(&instance, &holder, Some(remaining_ms)),
            Place::Taken => Rejection::InstanceInUse { instance, member: holder }.into(),
        }
    }
}

/// Rejects a caller that has seen a later incarnation of the cluster.
pub(crate) fn check_incarnation(
    state: &State,
    seen: Incarnation,
) -> Result<Incarnation, CallError> {
    let own = state.incarnation;
    if seen > own { Err(CallError::outdated_node(seen, own)) } else { Ok(own) }
}

/// Whether the member exists. Fails if it joined with another secret.
pub(crate) fn knows_member(
    state: &State,
    group: &GroupId,
    member: &MemberId,
    secret: SecretHash,
) -> Result<bool, CallError> {
    let Ok((_, record)) = state.member(group, member) else { return Ok(false) };
    record.check_secret(member, secret)?;
    Ok(true)
}

fn waits(instance: &InstanceId, member: &MemberId, remaining_ms: Option<u64>) -> CallError {
    let end = remaining_ms
        .map_or_else(String::new, |remaining| format!(", in {remaining} ms at the latest"));
    CallError::new(
        ErrorCode::InstanceWaits,
        format!(
            "instance id {instance} is that of member {member}, which sends no heartbeats: join again until its lease has ended{end}"
        ),
    )
}
