//! What the newest entries changed: leases, sessions and plans follow the log.

use tenure_core::command::MemberRef;
use tenure_core::event::FreeCause;
use tenure_core::{Applied, Event, State};
use tenure_model::{GroupId, Index, MemberId, NextOffset, Takeover};
use tenure_proto::v1::session_down::Down;

use super::Leader;
use super::leases::Answer;
use super::messages::Output;
use crate::naming::{finding_text, partition_name, with_topic_names};

/// Grants of one entry that are logged one by one; a whole group's are said as a count.
const GRANTS_LOGGED_MAX: usize = 32;

impl Leader {
    /// Notes what one entry changed.
    pub(super) fn follow(&mut self, index: Index, outcomes: &[Applied], state: &State) {
        if index <= self.followed {
            return;
        }
        self.followed = index;
        let mut granted = 0_usize;
        for event in outcomes.iter().flat_map(|outcome| &outcome.events) {
            if let Event::PartitionGranted { group, partition, member, epoch } = event {
                granted += 1;
                if granted <= GRANTS_LOGGED_MAX {
                    let partition = partition_name(state, group, *partition);
                    tracing::info!(
                        %group, %partition, %member, %epoch, handoff = %index, "partition granted"
                    );
                }
            }
            if let Event::PartitionBackedOff { group, partition, member, failure } = event {
                let name = partition_name(state, group, *partition);
                tracing::warn!(
                    %group, partition = %name, %member, error = failure.error, "an acquire failed"
                );
                let seen = failure.seen_epoch.map(|seen| (group.clone(), *partition, seen));
                self.seen_epochs.extend(seen);
            }
            if let Event::IntentSet { group, id, intent } = event
                && intent.is_automatic()
            {
                let what = with_topic_names(state, group, &id.to_string());
                tracing::warn!(%group, reason = intent.reason, "{what} (automatic)");
            }
            if let Event::BisectionChanged { group, bisection: Some(bisection) } = event {
                let (on_trial, withheld) = (bisection.on_trial.len(), bisection.withheld.len());
                tracing::warn!(%group, on_trial, withheld, "searching for the partition that crashes members");
            }
            if let Event::MemberJudged { group, member, finding } = event
                && !finding.is_routine()
            {
                tracing::warn!(%group, %member, "{}", finding_text(state, group, member, finding));
            }
            if let Event::TargetInstalled { group, changes, .. } = event {
                self.note_moves(group, changes.len());
            }
            if let Event::MemberExpired { group, .. } = event {
                self.bereft.insert(group.clone());
            }
            if is_urgent(event, state) {
                self.urgent.extend(event.group().cloned());
            }
            if let Event::PartitionStopped { group, partition, divergence } = event {
                let partition = partition_name(state, group, *partition);
                let offset = divergence.offset.map(NextOffset::get);
                tracing::error!(%group, %partition, offset, "log was truncated, partition is stopped until its offset is reset");
            }
            if let Event::LossWithdrawn { group, member, successor } = event {
                tracing::info!(%group, %member, %successor, "the process of a lost member has rejoined");
            }
            self.health.follow(event, state, self.time);
            self.breaks.follow(event, self.time);
            let affects = event.affects();
            self.has_new_plans |= affects.plans;
            if let (Some(group), Some(member)) = (event.group(), affects.member) {
                let key = (group.clone(), member.clone());
                if matches!(event, Event::MemberLeft { .. } | Event::MemberAbsent { .. }) {
                    self.left.insert(key.clone());
                }
                self.touched.insert(key);
            }
        }
        if granted > GRANTS_LOGGED_MAX {
            tracing::info!(count = granted, handoff = %index, "partitions granted, not all named");
        }
    }

    /// Looks at the whole state again.
    pub(super) fn rebuild(&mut self, state: &State) {
        self.followed = state.applied;
        self.has_new_plans = true;
        let regression = state.epoch_regression();
        self.seen_epochs.extend(regression.map(|(group, at, seen)| (group.clone(), at, seen)));
        let known = self.leases.members().map(|known| (known.group.clone(), known.member.clone()));
        self.touched.extend(known);
        let members = state.members();
        self.touched.extend(members.map(|(named, _)| (named.group, named.member)));
    }

    /// Brings leases, sessions and plans up to the newest entry.
    pub(super) fn catch_up(&mut self, state: &State, out: &mut Vec<Output>) {
        if self.followed != state.applied {
            self.rebuild(state);
        }
        if std::mem::take(&mut self.has_new_plans) {
            self.rebalance_delay.follow(state.groups_to_plan(), self.time);
        }
        for group in std::mem::take(&mut self.bereft) {
            // Resources refuse the dead owner there, so all that the wait would do is lengthen the gap.
            let found = state.group(&group);
            if found.is_ok_and(|found| found.settings.takeover == Takeover::Fence) {
                self.rebalance_delay.hurry(&group);
            }
        }
        for group in std::mem::take(&mut self.urgent) {
            self.rebalance_delay.hurry(&group);
        }
        self.report_lost_history(state);
        let (touched, left) = (std::mem::take(&mut self.touched), std::mem::take(&mut self.left));
        for (group, member) in touched {
            self.follow_member(
                &group,
                &member,
                left.contains(&(group.clone(), member.clone())),
                state,
                out,
            );
        }
    }

    fn follow_member(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        has_left: bool,
        state: &State,
        out: &mut Vec<Output>,
    ) {
        let known = self.leases.find(group, member).cloned();
        let Ok((_, record)) = state.member(group, member) else {
            if let Some(known) = known {
                let lease = self.leases.id(&known);
                let is_expired = lease.is_some_and(|id| self.leases.answer(id) != Answer::Now);
                if is_expired {
                    tracing::info!(%group, %member, "member expired");
                }
                self.end_membership(&known, has_left && !is_expired, out);
            }
            return;
        };
        let named =
            MemberRef { group: group.clone(), member: member.clone(), member_epoch: record.epoch };
        self.leases.follow(&named, record, self.time);
        self.answer_later(&named);
        let Some(id) = self.sessions.id(&named) else { return };
        let session = self.sessions.get(id);
        if session.is_some_and(|session| {
            session.is_joined && session.sent_version() != record.assignment_version
        }) && let Some(assignment) = self.list(id, state, self.time)
        {
            out.push(Output::Send { session: id, down: Down::Assignment(assignment) });
        }
    }

    /// A member that may be answered again waits for the next confirmation.
    pub(super) fn answer_later(&mut self, named: &MemberRef) {
        if let Some(id) = self.leases.id(named)
            && self.leases.answer(id) == Answer::Now
            && let Some(session) = self.sessions.id(named)
            && let Some(parked) = self.parked.remove(session)
        {
            self.waiting.add(session, parked);
        }
    }

    /// Says that history is lost, or every epoch used up: once, and again for a higher epoch.
    fn report_lost_history(&mut self, state: &State) {
        let counter = state.epoch_counter;
        for (group, partition, seen) in std::mem::take(&mut self.seen_epochs) {
            if seen.get() > counter && self.reported_epoch < Some(seen) {
                self.reported_epoch = Some(seen);
                let partition = partition_name(state, &group, partition);
                tracing::error!(
                    %group, %partition, %seen, counter,
                    "a sink has seen an epoch that this cluster has not given yet: `tenure raise-epoch-floor {}`",
                    seen.get()
                );
            }
        }
        if state.epochs_exhausted() && !std::mem::replace(&mut self.has_reported_exhausted, true) {
            tracing::error!(
                counter,
                "EPOCH_EXHAUSTED: every epoch is used up, nothing can be granted any more"
            );
        }
    }
}

/// Whether a member waits for its successors, or a continuing owner was lost.
fn is_urgent(event: &Event, state: &State) -> bool {
    if let Event::PartitionReleased { group, partition, cause: FreeCause::Expired, .. } = event {
        return state.partition(group, *partition).is_ok_and(|found| found.former_owner.is_some());
    }
    matches!(event, Event::MemberStopping { .. })
}
