//! Service `Operator`. A dry run computes what would happen and changes nothing.

use tenure_core::command::{
    ChangeIntent, EvictMember, MovePartition, OperatorContext, RebalanceGroup, ResetOffsets,
};
use tenure_core::intent::IntentId;
use tenure_core::reply::PlannedMove;
use tenure_core::rollout::Override;
use tenure_core::state::Group;
use tenure_core::{Command, Event, Rejection, Reply, State};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{
    ErrorCode, GroupId, MemberId, OffsetTarget, Partition, SettingsError, TopicName,
};
use tenure_planner::Evenness;
use tenure_proto::convert::{
    Malformed, at_most, epoch, group_settings_to_wire, name, offset_target, partition,
    partition_to_wire,
};
use tenure_proto::v1;
use tonic::{Request, Response, Status};

use super::cluster::settings_to_wire;
use super::confirm::Mode;
use super::{Services, validate};
use crate::access::Call;
use crate::error::{CallError, unexpected};
use crate::leader::planner_input::{self, Limits, Rebalance};
use crate::views::dry_run::{contradictions, wanted, would_happen};
use crate::views::heard::heard;
use crate::views::operations::requested;
use crate::views::retry;

/// How often a rebalance is planned because the group moved on meanwhile.
const REBALANCE_ATTEMPTS: usize = 5;

/// Replicas may share a client name.
const SUGGESTIONS_MAX: usize = 5;

type Answer = Result<Response<v1::OperatorResponse>, Status>;

#[tonic::async_trait]
impl v1::operator_server::Operator for Services {
    async fn r#move(&self, request: Request<v1::MoveRequest>) -> Answer {
        let mut wire = request.get_ref().clone();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        self.resolve_topics(&wire.group, wire.partition.as_mut_slice()).await?;
        let wish = MovePartition {
            operator,
            group: name("group", &wire.group)?,
            partition: partition("partition", wire.partition.as_ref())?,
            to: name("to_member", &wire.to_member)?,
            lasts_ms: (wire.lasts_ms != 0).then_some(wire.lasts_ms),
        };
        let group = wish.group.clone();
        Ok(self.operate_on(Call::of(&request)?, &group, Command::MovePartition(wish), mode).await?)
    }

    async fn rebalance(&self, request: Request<v1::RebalanceRequest>) -> Answer {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        let limits = Limits {
            lift_pins: wire.lift_pins,
            moves_max: (wire.moves_max != 0).then_some(wire.moves_max as usize),
        };
        for _ in 1..REBALANCE_ATTEMPTS {
            let outcome = self.rebalance_once(&group, limits, operator.clone(), mode).await;
            match outcome {
                Err(refusal) if refusal.code == ErrorCode::StaleTarget => {}
                outcome => return Ok(outcome?),
            }
        }
        Ok(self.rebalance_once(&group, limits, operator, mode).await?)
    }

    async fn accept_release(&self, request: Request<v1::RolloutRequest>) -> Answer {
        self.override_rollout(request, Override::AcceptRelease).await
    }

    async fn forget_types(&self, request: Request<v1::RolloutRequest>) -> Answer {
        self.override_rollout(request, Override::ForgetTypes).await
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Answer {
        self.change_intent(request.map(drain_as_intent)).await
    }

    async fn change_intent(&self, request: Request<v1::ChangeIntentRequest>) -> Answer {
        let mut wire = request.get_ref().clone();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        self.resolve_topics(&wire.group, wire.partition.as_mut_slice()).await?;
        let change = ChangeIntent {
            operator,
            group: name("group", &wire.group)?,
            id: validate::intent(&wire)?,
            lift: wire.lift,
            most: (wire.most != 0).then_some(wire.most),
            lasts_ms: (wire.lasts_ms != 0).then_some(wire.lasts_ms),
        };
        let group = change.group.clone();

        let is_fence = change.id == IntentId::Fence && !change.lift;
        if wire.covers_forgotten
            && (!is_fence || change.lasts_ms.is_some() || change.most.is_some())
        {
            let problem = "applies only to setting a fence without a duration: leave it out";
            return Err(Malformed::new("covers_forgotten", problem).into());
        }
        let command = if wire.covers_forgotten {
            Command::FenceForgotten { operator: change.operator, group: change.group }
        } else {
            Command::ChangeIntent(change)
        };
        Ok(self.operate_on(Call::of(&request)?, &group, command, mode).await?)
    }

    async fn reset_offsets(&self, request: Request<v1::ResetOffsetsRequest>) -> Answer {
        let mut wire = request.get_ref().clone();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        self.resolve_topics(&wire.group, &mut wire.partitions).await?;
        let reset = ResetOffsets {
            operator,
            group: name("group", &wire.group)?,
            partitions: resets(&wire)?,
            shift: wire.shift,
        };
        let group = reset.group.clone();
        Ok(self.operate_on(Call::of(&request)?, &group, Command::ResetOffsets(reset), mode).await?)
    }

    async fn evict(&self, request: Request<v1::EvictRequest>) -> Answer {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let member = match (wire.member.as_str(), wire.former_owners) {
            ("", true) => None,
            (member, false) => Some(name::<MemberId>("member", member)?),
            (_, true) => {
                let problem = "is set together with former_owners: set only one";
                return Err(Malformed::new("member", problem).into());
            }
        };
        let evict = EvictMember { operator, group: name("group", &wire.group)?, member };
        let group = evict.group.clone();
        Ok(self.operate_on(Call::of(&request)?, &group, Command::EvictMember(evict), mode).await?)
    }

    async fn raise_epoch_floor(
        &self,
        request: Request<v1::RaiseEpochFloorRequest>,
    ) -> Result<Response<v1::RaiseEpochFloorResponse>, Status> {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), None)?;
        let dry_run = mode.without_token()?;
        let floor = epoch("floor", wire.floor)?;
        Call::of(&request)?.describe("raise-epoch-floor", floor.get(), "");
        self.at_leader().await?;
        self.linearize().await?;
        if dry_run {
            let counter = self.0.raft.with_machine(|machine| {
                let state = machine.state();
                state.check_floor(floor).map(|()| state.epoch_counter)
            });
            let counter = counter.map_err(CallError::from)?;
            return Ok(Response::new(v1::RaiseEpochFloorResponse {
                request_id: operator.request.to_string(),
                epoch_counter: counter.max(floor.get()),
                index: self.0.raft.with_machine(|machine| machine.state().applied.0),
            }));
        }
        let command = Command::RaiseEpochFloor { operator, floor };
        let verdict = self.0.proposer.propose(command).await?;
        let Reply::Operated { request, .. } = verdict.result().map_err(CallError::from)? else {
            return Err(unexpected("request of an operator").into());
        };
        Ok(Response::new(v1::RaiseEpochFloorResponse {
            request_id: request.to_string(),
            epoch_counter: self.0.raft.with_machine(|machine| machine.state().epoch_counter),
            index: verdict.index.0,
        }))
    }

    async fn change_settings(
        &self,
        request: Request<v1::ChangeSettingsRequest>,
    ) -> Result<Response<v1::ChangeSettingsResponse>, Status> {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), None)?;
        let dry_run = mode.without_token()?;
        at_most("changes", wire.changes.len(), self.settings().values().count() + 1)?;
        if wire.changes.is_empty() {
            return Err(Malformed::new("changes", "is empty: name at least one setting").into());
        }
        let changes = wire.changes.iter().map(|change| (change.name.clone(), change.value));
        let changes: Vec<(String, u64)> = changes.collect();
        self.at_leader().await?;
        self.linearize().await?;
        let after = |changes: &[(String, u64)]| {
            let changed = self.0.raft.with_machine(|machine| {
                let state = machine.state();
                let (settings, are_off) = state.changed_settings(changes)?;
                Ok(settings_to_wire(&settings, are_off))
            });
            changed.map_err(|error: SettingsError| {
                CallError::new(ErrorCode::InvalidArgument, error.to_string())
            })
        };
        let mut settings = after(&changes)?;
        let named: Vec<String> =
            changes.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Call::of(&request)?.describe("change-settings", named.join(" "), "");
        let (request_id, mut index) = (operator.request.to_string(), 0);
        if !dry_run {
            let command = Command::ChangeSettings { operator, changes };
            let verdict = self.0.proposer.propose(command).await?;
            verdict.result().map_err(CallError::from)?;
            settings = after(&[])?;
            index = verdict.index.0;
        }
        Ok(Response::new(v1::ChangeSettingsResponse { request_id, settings, index }))
    }

    async fn resume_group(&self, request: Request<v1::ResumeGroupRequest>) -> Answer {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        let command = Command::ResumeGroup { operator, group: group.clone() };
        Ok(self.operate(&group, command, mode).await?)
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        let command = Command::DeleteGroup { operator, group: group.clone() };
        Ok(self.delete(&group, None, command, mode).await?)
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        let topic: TopicName = name("topic", &wire.topic)?;
        Call::of(&request)?.describe("delete-topic", &topic, "");
        let command = Command::DeleteTopic { operator, group: group.clone(), topic: topic.clone() };
        Ok(self.delete(&group, Some(&topic), command, mode).await?)
    }
}

impl Services {
    async fn override_rollout(
        &self,
        request: Request<v1::RolloutRequest>,
        decision: Override,
    ) -> Answer {
        let wire = request.get_ref();
        let (operator, mode) = asked(&request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        Call::of(&request)?.describe(decision.action().as_str(), "", "");

        let command = Command::OverrideRollout { operator, group: group.clone(), decision };
        Ok(self.operate(&group, command, mode).await?)
    }

    /// Removes a group, or one of its topics, and says what is gone and what stays.
    async fn delete(
        &self,
        group: &GroupId,
        topic: Option<&TopicName>,
        command: Command,
        mode: Mode<'_>,
    ) -> Result<Response<v1::DeleteResponse>, CallError> {
        self.at_leader().await?;
        self.linearize().await?;
        let deleted = self.0.raft.with_machine(|machine| {
            let found = machine.state().group(group).ok()?;
            to_delete(found, topic)
        });
        let operated = self.operate(group, command, mode).await?.into_inner();
        let v1::OperatorResponse { request_id, index, confirm, .. } = operated;
        Ok(Response::new(v1::DeleteResponse { request_id, index, deleted, confirm }))
    }

    async fn rebalance_once(
        &self,
        group: &GroupId,
        limits: Limits,
        operator: OperatorContext,
        mode: Mode<'_>,
    ) -> Result<Response<v1::OperatorResponse>, CallError> {
        self.at_leader().await?;
        self.linearize().await?;
        let mut measured = self.0.driver.measured(group).await;
        measured.health.concerns.retain(|_, concern| !concern.ends_with_rebalance());
        let id = group.clone();
        let planned = self.look(move |state| {
            let found = state.group(&id)?;
            let input = planner_input::input(&id, found, measured, state.now);
            Ok::<_, Rejection>((found.epoch, planner_input::rebalance(input, limits)))
        });
        let (group_epoch, Rebalance { target, before, after, why }) = planned.await??;
        let changes = self.0.raft.with_machine(|machine| {
            let found = machine.state().group(group)?;
            // A plan that is due may be installed first: every line says the same then as now.
            let owner = |partition: &Partition| target.get(partition);
            let all = || found.partitions.keys().map(|one| (*one, owner(one).cloned()));
            let is_planned = found.target_epoch == found.epoch;
            Ok::<_, Rejection>(if is_planned { found.changes_to(owner) } else { all().collect() })
        })?;
        let command = Command::RebalanceGroup(RebalanceGroup {
            operator,
            group: group.clone(),
            group_epoch,
            changes,
            lift_pins: limits.lift_pins,
        });
        let mut response = self.operate(group, command, mode).await?;
        let answer = response.get_mut();
        (answer.before, answer.after) =
            (Some(evenness_to_wire(before)), Some(evenness_to_wire(after)));
        for step in &mut answer.moves {
            let moved = partition("partition", step.partition.as_ref()).ok();
            step.why = moved.and_then(|moved| why.get(&moved)).cloned().unwrap_or_default();
        }
        Ok(response)
    }

    /// Like [`Self::operate`], for a command that names partitions or members.
    async fn operate_on(
        &self,
        call: &Call,
        group: &GroupId,
        command: Command,
        mode: Mode<'_>,
    ) -> Result<Response<v1::OperatorResponse>, CallError> {
        let requested = self.0.raft.with_machine(|machine| requested(machine.state(), &command));
        if let Some((action, subject, target)) = requested {
            call.describe(action.as_str(), subject, target);
        }

        self.operate(group, command, mode).await
    }

    /// The state's own advice for an unknown member is to join, which an operator cannot follow.
    fn operator_refusal(&self, group: &GroupId, rejection: &Rejection) -> CallError {
        let Rejection::UnknownMember { member, .. } = rejection else {
            return self.refusal(group, rejection);
        };

        let ids = self.0.raft.with_machine(|machine| {
            machine.state().group(group).map(|found| members_called(found, member.as_str())).ok()
        });
        let next = match ids.unwrap_or_default().join(", ").as_str() {
            "" => "use the ID of a current member".to_owned(),
            ids => format!("that is the client name or instance ID of {ids}; use the member ID"),
        };
        CallError::new(rejection.code(), format!("member {member} is not in group {group}: {next}"))
    }

    /// What a `resume` does where nothing is paused. Only heartbeats show which partitions are parked.
    async fn retry_for(
        &self,
        group: &GroupId,
        command: &Command,
    ) -> Result<Option<Command>, CallError> {
        let Some(resumed) = retry::resumed(command) else { return Ok(None) };
        let (id, statuses) = (group.clone(), self.statuses(Some(group.clone())).await);
        self.look(move |state| retry::command(state, &id, resumed, heard(state, statuses.as_ref())))
            .await
    }

    async fn operate(
        &self,
        group: &GroupId,
        command: Command,
        mode: Mode<'_>,
    ) -> Result<Response<v1::OperatorResponse>, CallError> {
        self.at_leader().await?;
        let command = self.retry_for(group, &command).await?.unwrap_or(command);
        let mut fence_epoch = 0;
        let dry_run = mode == Mode::DryRun;
        let (reply, index, yields, confirm) = if dry_run {
            self.linearize().await?;
            let measured = self.0.driver.measured(group).await;
            let (id, asked) = (group.clone(), command);
            let would = self.look(move |state| would_happen(state, &id, &asked, measured)).await?;
            would.map_err(|rejection| self.operator_refusal(group, &rejection))?
        } else {
            let wanted = wanted(&command);
            let verdict = Box::pin(self.propose_checked(group, command, mode)).await?;
            let reply =
                verdict.result().map_err(|rejection| self.operator_refusal(group, rejection))?;
            let yields = self
                .0
                .raft
                .with_machine(|machine| contradictions(machine.state(), group, wanted.as_ref()));
            for event in verdict.events() {
                if let Event::ForgottenFenced { epoch, .. } = event {
                    fence_epoch = epoch.get();
                }
            }
            (reply.clone(), verdict.index, yields, String::new())
        };
        let Reply::Operated { request, group_epoch, moves } = reply else {
            return Err(unexpected("request of an operator"));
        };
        let moves =
            self.0.raft.with_machine(|machine| moves_to_wire(machine.state(), group, &moves));
        Ok(Response::new(v1::OperatorResponse {
            request_id: request.to_string(),
            group_epoch: if dry_run { 0 } else { group_epoch.0 },
            moves,
            index: index.0,
            yields,
            fence_epoch,
            confirm,
            ..v1::OperatorResponse::default()
        }))
    }
}

/// The IDs of the first members that have `name` as their client name or instance ID.
fn members_called(group: &Group, name: &str) -> Vec<String> {
    let called = group.members.iter().filter(|(_, member)| {
        member.client == name || member.instance.as_ref().is_some_and(|id| id.as_str() == name)
    });
    called.take(SUGGESTIONS_MAX).map(|(id, _)| id.to_string()).collect()
}

fn drain_as_intent(drain: v1::DrainRequest) -> v1::ChangeIntentRequest {
    let v1::DrainRequest { context, group, member, undrain: lift } = drain;
    let kind = "drain".to_owned();
    v1::ChangeIntentRequest { context, group, kind, lift, member, ..Default::default() }
}

/// What goes with a group, or with one of its topics; nothing where there is no such topic.
fn to_delete(group: &Group, topic: Option<&TopicName>) -> Option<v1::Deleted> {
    let removable = topic.map(|topic| group.removable_lives(topic));
    let is_meant = |partition: &Partition| {
        removable.as_ref().is_none_or(|(lives, _)| lives.contains(&partition.topic_id))
    };
    let (mut partitions, mut offsets) = (0, 0);
    for (_, state) in group.partitions.iter().filter(|(partition, _)| is_meant(partition)) {
        partitions += 1;
        offsets += u32::from(state.committed.is_some());
    }
    let settings = Some(group_settings_to_wire(&group.settings));
    let earlier_lives_only = removable.as_ref().is_some_and(|(_, user)| user.is_some());
    let deleted = v1::Deleted { partitions, offsets, settings, earlier_lives_only };
    (topic.is_none() || partitions > 0).then_some(deleted)
}

/// Reads which offsets an operator moves, and where, sorted by partition. None: he takes the last reset back.
fn resets(
    wire: &v1::ResetOffsetsRequest,
) -> Result<Vec<(Partition, Option<OffsetTarget>)>, Malformed> {
    let v1::ResetOffsetsRequest { partitions: named, to, each, .. } = wire;
    if named.is_empty() && (to.is_some() || !each.is_empty()) {
        return Err(Malformed::new("partitions", "is empty: name at least one partition"));
    }
    if wire.shift.is_some() && to.is_none() && each.is_empty() {
        return Err(Malformed::new("shift", "requires an estimate in `to` or `each`"));
    }
    at_most("partitions", named.len(), REQUEST_PARTITIONS_MAX)?;
    if !each.is_empty() && (to.is_some() || each.len() != named.len()) {
        let problem = "stands in place of `to`, with one place for each partition";
        return Err(Malformed::new("each", problem));
    }
    let to = to.as_ref().map(|to| offset_target("to", to)).transpose()?;
    let each = each.iter().map(|to| offset_target("each", to).map(Some));
    let places: Vec<_> = each.collect::<Result<_, _>>()?;
    let places = places.into_iter().chain(std::iter::repeat(to));
    let mut resets: Vec<_> = validate::partitions(named)?.into_iter().zip(places).collect();
    resets.sort_unstable_by_key(|(partition, _)| *partition);
    Ok(resets)
}

/// Who asks and why, if he may change `group`; also returns how the request is to be run.
pub(super) fn asked<'a, Q>(
    request: &Request<Q>,
    context: Option<&'a v1::OperatorContext>,
    group: Option<&str>,
) -> Result<(OperatorContext, Mode<'a>), Status> {
    let call = Call::of(request)?;
    if let Some(group) = group {
        call.permit(group)?;
    }
    let (mut operator, dry_run) = validate::operator(context, call.client().is_some())?;
    operator.actor = call.change(group.unwrap_or_default(), &operator.actor, &operator.reason);
    call.set_dry_run(dry_run);

    let mode = match context.filter(|wire| !wire.confirm.is_empty()) {
        _ if dry_run => Mode::DryRun,
        Some(wire) => Mode::Confirm { request_id: &wire.request_id, token: &wire.confirm },
        None => Mode::Apply,
    };
    Ok((operator, mode))
}

const fn evenness_to_wire(found: Evenness) -> v1::Evenness {
    let Evenness { unowned, least, most, within_topics, far } = found;
    v1::Evenness { least, most, within_topics, unowned, far }
}

fn moves_to_wire(state: &State, group: &GroupId, moves: &[PlannedMove]) -> Vec<v1::PlannedMove> {
    let text =
        |member: &Option<MemberId>| member.as_ref().map_or_else(String::new, ToString::to_string);
    let moves = moves.iter().map(|step| v1::PlannedMove {
        partition: Some(partition_to_wire(step.partition)),
        topic: state.topic_name(group, step.partition).to_owned(),
        from_member: text(&step.from),
        to_member: text(&step.to),
        why: String::new(),
    });
    moves.collect()
}
