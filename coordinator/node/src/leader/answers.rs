//! What members are answered: heartbeats, joins, and the list of what they own.

use tenure_core::State;
use tenure_core::command::MemberRef;
use tenure_model::{ClusterTime, Index, MemberId};
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down;

use super::leases::Answer;
use super::member_status::Phase;
use super::messages::Output;
use super::sessions::{Named, SessionId, Waiting, WaitingSessions, named_grants};
use super::{Leader, assignment};

impl Leader {
    /// Answers who may be answered, with what `state` says now.
    pub(super) fn answer(
        &mut self,
        confirmed: WaitingSessions,
        state: &State,
        out: &mut Vec<Output>,
    ) {
        for (id, waiting) in confirmed {
            // Where it has ended, nobody reads an answer.
            let Some(session) = self.sessions.get(id) else { continue };
            match self.leases.answer(session.lease) {
                Answer::Now => self.answer_one(id, waiting, state, out),
                Answer::Later => self.parked.add(id, waiting),
                Answer::Gone => {
                    let member = session.member.clone();
                    self.end_membership(&member, false, out);
                }
            }
        }
    }

    fn answer_one(
        &mut self,
        id: SessionId,
        waiting: Waiting,
        state: &State,
        out: &mut Vec<Output>,
    ) {
        let Some(session) = self.sessions.get(id) else { return };
        let Waiting { is_join, heartbeat, heard } = waiting;
        if !is_join
            && let Some((sequence, Named::AsListed(version))) = heartbeat
            && is_newest(state, &session.member, version)
        {
            self.unreported.forget(&session.member);
            let as_held = version.0;
            let answer = v1::HeartbeatAnswer {
                as_held,
                ..self.heartbeat_answer(&session.member, sequence, state)
            };
            out.push(Output::Send { session: id, down: Down::HeartbeatAnswer(answer) });
            return;
        }
        let member = session.member.clone();
        let Some(assignment) = self.list(id, state, heard) else {
            self.end_membership(&member, false, out);
            return;
        };
        if is_join {
            let joined = self.joined(state, &member, assignment.clone());
            out.push(Output::Send { session: id, down: Down::Joined(joined) });
            if let Some(session) = self.sessions.get_mut(id) {
                session.is_joined = true;
            }
        }
        if let Some((sequence, named)) = heartbeat {
            if named != Named::Outdated
                && let Some(status) = self.statuses.get(&member)
            {
                self.unreported.follow(&member, &named_grants(status), state, heard);
            }
            let assignment = Some(assignment);
            let answer = v1::HeartbeatAnswer {
                assignment,
                ..self.heartbeat_answer(&member, sequence, state)
            };
            out.push(Output::Send { session: id, down: Down::HeartbeatAnswer(answer) });
        }
    }

    /// The whole list of what the member of a session owns, which goes down the stream now; nothing when that membership
    /// has ended.
    pub(super) fn list(
        &mut self,
        id: SessionId,
        state: &State,
        from: ClusterTime,
    ) -> Option<v1::Assignment> {
        let session = self.sessions.get_mut(id)?;
        let assignment = assignment::assignment_of(state, &session.member)?;
        session.send_list(&assignment);
        let group = &session.member.group;
        let position = |owner: &MemberId, partition| {
            let status = self.statuses.get(self.leases.find(group, owner)?)?;
            let held = status.held.iter().find(|held| held.partition == partition)?;
            (held.phase == Phase::Running).then_some(held.position)
        };
        let deadlines = &state.group(group).ok()?.deadlines;
        Some(assignment::to_wire(&assignment, deadlines, from, position))
    }

    fn joined(&self, state: &State, named: &MemberRef, assignment: v1::Assignment) -> v1::Joined {
        let record = state.member(&named.group, &named.member).ok().map(|(_, record)| record);
        v1::Joined {
            member_epoch: named.member_epoch.0,
            ttl_ms: record.map_or(0, |record| record.ttl_ms),
            heartbeat_interval_ms: record.map_or(0, |record| record.heartbeat_interval_ms),
            clock_drift_max_ms: state.settings.clock_drift_max_ms,
            assignment: Some(assignment),
            node_address: self.node_address.clone(),
            incarnation: state.incarnation.0,
            may_continue: record.is_some_and(|record| record.continues),
            may_hand_over: record.is_some_and(|record| record.prepares),
            silence_max_ms: record.and_then(|record| record.silence_max_ms).unwrap_or(0),
            feature_level: state.level.0,
            event_types: self.heartbeat_answer(named, 0, state).event_types,
        }
    }

    fn heartbeat_answer(
        &self,
        to: &MemberRef,
        sequence: u64,
        state: &State,
    ) -> v1::HeartbeatAnswer {
        let of_health = self.health.response(to, state, self.time).unwrap_or_default();
        v1::HeartbeatAnswer { sequence, feature_level: state.level.0, ..of_health }
    }
}

/// Whether `version` is the newest of what `named` owns, and it has nothing to prepare for: what remains of that deadline
/// is said in every answer.
fn is_newest(state: &State, named: &MemberRef, version: Index) -> bool {
    let Ok((group, record)) = state.member(&named.group, &named.member) else { return false };
    record.epoch == named.member_epoch
        && record.assignment_version == version
        && !group.derived.preparing.contains_key(&named.member)
}
