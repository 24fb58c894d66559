//! A dead member is freed in time, and every deadline ends in time, however often the raft leader changes.
//!
//! Cluster time passes while a raft leader rules undisturbed, and goes on from the newest entry when another takes over.
//! So whatever the log says is due at a moment of cluster time is done by then. A member that is not heard is logged as
//! silent, with an end that is a ttl away at most and is never put off.

use std::collections::BTreeMap;

use tenure_core::{Event, State};
use tenure_model::{ClusterTime, MemberId};

use super::{Fact, Property, View};
use crate::rng::nanos;
use crate::world::DRIFT_PPM;

/// What may be late, in milliseconds: the loop's pause, a proposal and its repetition.
const LATE_MS_MAX: u64 = 500;

/// See the module.
#[derive(Debug, Default)]
pub struct FreedInTime {
    members: BTreeMap<MemberId, Heard>,
    /// Of the newest entry.
    time: ClusterTime,
    first_deadline: Option<ClusterTime>,
    rule: Option<Rule>,
}

#[derive(Debug)]
struct Heard {
    /// When it was last heard, or logged as silent. A claim to its instance ID can set an end that has already passed.
    at: u64,
    /// Cluster time at which the lease ends, if the log says that the member is silent.
    silent_until: Option<ClusterTime>,
}

/// A raft leader that rules undisturbed since `since`, when cluster time was at least `time`.
#[derive(Clone, Copy, Debug)]
struct Rule {
    since: u64,
    time: ClusterTime,
}

impl Rule {
    /// The true time by which the slowest clock has reached a moment of cluster time.
    fn reaches(self, time: ClusterTime) -> u64 {
        let passes = nanos(time.since(self.time));
        self.since + passes + passes / 1_000_000 * DRIFT_PPM.unsigned_abs()
    }
}

impl FreedInTime {
    fn commit(&mut self, events: &[&Event], state: &State, view: View<'_>) -> Result<(), String> {
        self.time = state.time;
        self.first_deadline = state.first_deadline();
        for event in events {
            self.follow(event, view)?;
        }
        Ok(())
    }

    fn follow(&mut self, event: &Event, view: View<'_>) -> Result<(), String> {
        match event {
            Event::MemberJoined(joined) | Event::MemberUpdated(joined) => {
                let heard = Heard { at: view.now, silent_until: None };
                self.members.entry(joined.member.clone()).or_insert(heard).at = view.now;
            }
            Event::MemberLeft { member, .. }
            | Event::MemberExpired { member, .. }
            | Event::MemberAbsent { member, .. } => {
                self.members.remove(member);
            }
            Event::MemberSilenced { member, until, .. } => {
                let Some(heard) = self.members.get_mut(member) else { return Ok(()) };
                let latest = self.time.after(view.settings.cluster_settings.ttl_ms);
                if *until > heard.silent_until.unwrap_or(latest) {
                    return Err(format!("the end of silent {member} is put off to {until}"));
                }
                *heard = Heard { at: view.now, silent_until: Some(*until) };
            }
            Event::MemberHeard { member, .. } => {
                if let Some(member) = self.members.get_mut(member) {
                    *member = Heard { at: view.now, silent_until: None };
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check(&mut self, node: usize, since: u64, view: View<'_>) -> Result<(), String> {
        let same = self.rule.filter(|rule| rule.since == since);
        let rule = *self.rule.insert(same.unwrap_or(Rule { since, time: self.time }));
        let settings = &view.settings.cluster_settings;
        let pauses = settings.vanished_share_percent < 100;
        let pause = if pauses { nanos(settings.vanished_pause_ms) } else { 0 };
        let late = nanos(LATE_MS_MAX);
        if let Some(due) = self.first_deadline
            && view.now > rule.reaches(due) + late
        {
            return Err(format!("what was due at {due} has not ended at node {node}"));
        }
        let unheard_ms = settings.heartbeat_interval_ms + settings.silence_slack_ms;
        for (member, heard) in &self.members {
            match heard.silent_until {
                None if view.now > since.max(heard.at) + nanos(unheard_ms) + late => {
                    return Err(format!("{member} is not logged as silent by node {node}"));
                }
                Some(until) if view.now > rule.reaches(until).max(heard.at) + late + pause => {
                    return Err(format!("{member} is not expired by node {node}, due at {until}"));
                }
                None | Some(_) => {}
            }
        }
        Ok(())
    }
}

impl Property for FreedInTime {
    fn name(&self) -> &'static str {
        "freed_in_time"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::Committed { outcomes, state, .. } => {
                let events: Vec<_> = outcomes.iter().flat_map(|outcome| &outcome.events).collect();
                self.commit(&events, state, view)
            }
            Fact::Heard { member } => {
                if let Some(heard) = self.members.get_mut(*member) {
                    heard.at = view.now;
                }
                Ok(())
            }
            Fact::Ruled { node, since } => self.check(*node, *since, view),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_coordinator::NodeSettings;
    use tenure_core::{Applied, Reply};
    use tenure_model::{GroupId, Home, Takeover};

    use super::*;

    const TTL_MS: u64 = 3_000;

    struct Look {
        property: FreedInTime,
        settings: NodeSettings,
    }

    impl Look {
        /// Member `m` was heard last at 0.
        fn new() -> Self {
            let mut settings = NodeSettings::default();
            settings.cluster_settings.ttl_ms = TTL_MS;
            settings.cluster_settings.heartbeat_interval_ms = 900;
            settings.cluster_settings.silence_slack_ms = 300;
            settings.cluster_settings.vanished_share_percent = 100;
            let mut property = FreedInTime::default();
            let member = MemberId::new("m").unwrap();
            property.members.insert(member, Heard { at: 0, silent_until: None });
            Self { property, settings }
        }

        fn at(&mut self, ms: u64, fact: &Fact<'_>) -> Result<(), String> {
            let view = View {
                now: nanos(ms),
                members: &[],
                home: Home::Coordinator,
                takeover: Takeover::Lease,
                settings: &self.settings,
            };
            self.property.look(fact, view)
        }

        /// Says at `ms`, in true time and in cluster time, that `m` is silent.
        fn silence(&mut self, ms: u64, until: u64) -> Result<(), String> {
            let (group, member) = (GroupId::new("g").unwrap(), MemberId::new("m").unwrap());
            let event = Event::MemberSilenced { group, member, until: ClusterTime(until) };
            let outcomes = [Applied { result: Ok(Reply::Done), events: vec![event] }];
            let state = State { time: ClusterTime(ms), ..State::default() };
            let commands = &[];
            self.at(ms, &Fact::Committed { index: 2, commands, outcomes: &outcomes, state: &state })
        }
    }

    #[test]
    fn silent_member_is_due_when_cluster_time_reaches_its_end_whoever_leads() {
        let mut look = Look::new();
        look.silence(1_200, TTL_MS).unwrap();
        // Cluster time stood still from the silence to the new leader.
        let ruled = Fact::Ruled { node: 1, since: nanos(2_000) };
        look.at(2_000, &ruled).unwrap();
        look.at(2_000 + 1_800 + LATE_MS_MAX, &ruled).unwrap();
        let late = look.at(2_000 + 1_900 + LATE_MS_MAX, &ruled).unwrap_err();
        assert!(late.contains("is not expired by node 1"), "{late}");
    }

    #[test]
    fn end_of_a_silent_member_is_a_ttl_away_at_most_and_never_put_off() {
        let mut look = Look::new();
        look.silence(1_200, 1_200 + TTL_MS + 1).unwrap_err();
        look.silence(1_200, TTL_MS).unwrap();
        look.silence(1_300, TTL_MS - 100).unwrap();
        look.silence(1_400, TTL_MS).unwrap_err();
    }

    #[test]
    fn member_that_is_not_heard_must_be_logged_as_silent() {
        let mut look = Look::new();
        let ruled = Fact::Ruled { node: 1, since: 0 };
        look.at(1_200 + LATE_MS_MAX, &ruled).unwrap();
        let late = look.at(1_200 + LATE_MS_MAX + 1, &ruled).unwrap_err();
        assert!(late.contains("is not logged as silent"), "{late}");
    }

    #[test]
    fn deadline_ends_in_time() {
        let mut look = Look::new();
        look.property.first_deadline = Some(ClusterTime(1_000));
        let ruled = Fact::Ruled { node: 1, since: 0 };
        look.at(0, &ruled).unwrap();
        let late = look.at(1_100 + LATE_MS_MAX, &ruled).unwrap_err();
        assert!(late.contains("has not ended"), "{late}");
    }
}
