//! What keeps a member from owning partitions.

use std::collections::BTreeSet;

use tenure_core::deadline::Deadline;
use tenure_core::intent::{IntentId, Scope};
use tenure_core::state::Member;
use tenure_model::limits::SUBSCRIPTION_TOPICS_MAX;
use tenure_model::{MemberId, TopicId};

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::concern::Concern;

/// How the `setup_error` of every release begins when the member reaches no broker.
const KAFKA_IS_LOST: &str = "Kafka does not respond";

/// A member reports its topics after it has joined.
const TOPICS_REPORTED_WITHIN_MS: u64 = 3_000;

const TOPICS_NAMED_MAX: usize = 10;

impl Known<'_> {
    /// The topics to which members subscribe, and that none has found.
    pub(super) fn of_awaited_topics(&self) -> Option<Diagnosis> {
        let known = BTreeSet::from_iter(self.group.topics.values().map(|topic| &topic.name));
        let settled = self.group.members.values().filter(|member| {
            self.heard.now.0.saturating_sub(member.joined_at.0) >= TOPICS_REPORTED_WITHIN_MS
        });
        let subscribed = settled.flat_map(|member| &member.topics);
        let awaited = BTreeSet::from_iter(subscribed.filter(|topic| !known.contains(topic)));
        if awaited.is_empty() {
            return None;
        }

        let names = Vec::from_iter(awaited.iter().take(TOPICS_NAMED_MAX).map(|one| one.as_str()));
        Some(Diagnosis::new(
            Problem::TopicAwaited,
            format!("{} waits for topics that no member has found: {}", self.id, names.join(", ")),
            "create them, or check their names and the permission to describe them",
        ))
    }

    /// A member whose pattern has filled its subscription skips the further matches.
    pub(super) fn of_topic_limit(&self) -> Option<Diagnosis> {
        if self.group.patterns.is_empty() {
            return None;
        }

        let mut members = self.group.members.iter();
        let (name, _) =
            members.find(|(_, member)| member.topics.len() >= SUBSCRIPTION_TOPICS_MAX)?;
        Some(Diagnosis::new(
            Problem::TooManyTopics,
            format!(
                "{name} has reached the limit of {SUBSCRIPTION_TOPICS_MAX} topics, so further topics of its patterns are not read"
            ),
            "divide the topics among several groups, or delete unused ones\nits log names those that it skips",
        ))
    }

    /// What is wrong with a member itself.
    pub(in crate::views) fn of_member(
        &self,
        name: &MemberId,
        member: &Member,
    ) -> Option<Diagnosis> {
        let connection = self.of_connection(name);
        let mut backlog = self.of_backlog(name);
        if let (Some(backlog), Some(connection)) = (&mut backlog, &connection) {
            backlog.cause += &format!("\n{}", connection.cause);
        }
        let absorbed = self.of_absorbed_errors(name);
        [self.of_membership(name, member), absorbed, backlog, connection]
            .into_iter()
            .flatten()
            .min()
    }

    fn of_membership(&self, name: &MemberId, member: &Member) -> Option<Diagnosis> {
        let group = self.group;
        if member.absence.is_some() {
            let wait = self.until(&Deadline::Return(name.clone())).unwrap_or_default();
            let cause =
                format!("the process of {name} has exited\nits partitions are reserved for {wait}");
            return Some(Diagnosis::new(Problem::MemberAway, cause, "restart it, or wait"));
        }
        if let Some(silent) = self.of_silent(name) {
            return Some(silent);
        }
        if let Some(unhealthy) = self.of_health(name).or_else(|| self.of_dispute(name, member)) {
            return Some(unhealthy);
        }
        if member.draining {
            return Some(match self.undrain(name) {
                Some(undrain) => Diagnosis::new(
                    Problem::MemberDrained,
                    format!("{name} is drained: it gets no partitions"),
                    format!("{undrain} ends the drain"),
                ),
                None => Diagnosis::new(
                    Problem::MemberDrained,
                    format!("{name} is shutting down: it gets no partitions"),
                    "nothing: it leaves automatically",
                ),
            });
        }
        if let Some(verdict) = self.of_verdict(name, member).or_else(|| self.of_halt(name)) {
            return Some(verdict);
        }
        if let Some(selector) = group.cordoned_by(name) {
            let cordon = IntentId::Cordon(selector);
            return Some(Diagnosis::new(
                Problem::MemberCordoned,
                format!("{name} is cordoned{}: it gets no new partitions", self.by(&cordon)),
                format!("{} ends the cordon", self.lift(&cordon)),
            ));
        }
        if !member.owned.is_empty() || group.target_epoch != group.epoch {
            return None;
        }
        if member.topics.is_empty() {
            return Some(Diagnosis::new(
                Problem::TopicNotFound,
                format!("{name} owns nothing: no topic matches its patterns"),
                "create a matching topic, or check the patterns and the permission to describe their topics",
            ));
        }
        // A lock is found by its name: in a group of many nobody goes through all for each member.
        let is_resource = |name| group.topics.contains_key(&TopicId::of_name(name));
        let is_known = member.topics.iter().any(is_resource)
            || group.topics.values().any(|topic| member.subscribes_to(&topic.name));
        if !is_known {
            let topics: Vec<&str> = member.topics.iter().map(|topic| topic.as_str()).collect();
            return Some(Diagnosis::new(
                Problem::TopicNotFound,
                format!("{name} owns nothing: no partition of {} is known", topics.join(", ")),
                "check that the topic exists, and that the member reaches its source",
            ));
        }
        if let Some(freeze) = self.freeze_of(member) {
            return Some(Diagnosis::new(
                Problem::PartitionsFrozen,
                format!("{name} owns nothing: partitions are frozen{}", self.by(&freeze)),
                format!("{} lets them move", self.lift(&freeze)),
            ));
        }
        (!group.derived.planned.contains_key(name)).then(|| {
            // A move leaves all other partitions where they are.
            let is_uneven = group.derived.planned.values().any(|counts| counts.all > 1);
            let (why, next) = match group.pins().next().filter(|_| is_uneven) {
                Some(_) => (
                    "partitions were moved away and are pinned to others",
                    format!("{} balances the rest", self.change("rebalance", None, &[])),
                ),
                None if self.is_superseded(member) => (
                    "partitions with a new event type stay with the release that handles it",
                    "nothing: finish the rollout".to_owned(),
                ),
                None => (
                    "no partition is left for it",
                    "nothing: it takes over when another member leaves".to_owned(),
                ),
            };
            Diagnosis::new(Problem::MemberIdle, format!("{name} owns nothing: {why}"), next)
        })
    }

    fn of_health(&self, name: &MemberId) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, name)?;
        if status.setup_error.starts_with(KAFKA_IS_LOST) {
            return Some(Diagnosis::new(
                Problem::SourceUnreachable,
                format!("{name} has lost its connection to Kafka: {}", status.setup_error),
                "fix the brokers or this member's route to them\nit gets its partitions back when it recovers",
            ));
        }
        if !status.setup_error.is_empty() {
            return Some(Diagnosis::new(
                Problem::SetupFails,
                format!("{name} cannot use its source or a sink: {}", status.setup_error),
                "fix the cause of the error\nthe member retries automatically, and needs a restart only if you change its settings",
            ));
        }

        let Concern::Probation { until } = status.concern? else { return None };
        let (wait, rebalance) =
            (seconds(until.since(self.state.time)), self.change("rebalance", None, &[]));
        Some(Diagnosis::new(
            Problem::CrashLoop,
            format!(
                "new members keep exiting right after their first grant, so {name} takes no partitions from healthy members for {wait}"
            ),
            format!("check why their processes exited\nafter the fix, wait or run {rebalance}"),
        ))
    }

    /// Whether a member reports another ID for a topic than the group reads.
    fn of_dispute(&self, name: &MemberId, member: &Member) -> Option<Diagnosis> {
        let (topic, reported) = member.disputed_topics.first_key_value()?;
        let (other, _) = self.group.members.iter().find(|(_, other)| {
            other.subscribes_to(topic) && other.disputed_topics.get(topic) != Some(reported)
        })?;
        Some(Diagnosis::new(
            Problem::TopicDisputed,
            format!(
                "members disagree on the ID of topic {topic}: {name} reports {reported}, and {other} does not"
            ),
            "if the topic was recreated, wait until all members report the new ID\notherwise check that they use the same Kafka cluster",
        ))
    }

    /// What keeps partitions that a member reads where they are.
    fn freeze_of(&self, member: &Member) -> Option<IntentId> {
        let mut freezes = self.group.intents.keys().filter(|id| match id {
            IntentId::Freeze(Scope::Group) => true,
            IntentId::Freeze(Scope::Topic(topic)) => member.subscribes_to(topic),
            IntentId::Fence
            | IntentId::Freeze(Scope::Partition(_))
            | IntentId::Pin(_)
            | IntentId::Pause(_)
            | IntentId::Drain(_)
            | IntentId::Cordon(_)
            | IntentId::Cap(_) => false,
        });
        freezes.next().cloned()
    }

    /// The command that ends the drain of a member; nothing where no operator drains it.
    pub(super) fn undrain(&self, name: &MemberId) -> Option<String> {
        self.group.drained_by(name).map(|selector| self.lift(&IntentId::Drain(selector)))
    }

    /// Whether a member is not heard.
    pub(super) fn of_silent(&self, name: &MemberId) -> Option<Diagnosis> {
        let end = self.group.members.get(name)?.silent_until?;
        if let Some(vanished) = self.heard.vanished() {
            return Some(Diagnosis::new(
                Problem::MembersVanished,
                format!(
                    "{} members stopped sending heartbeats at once, including {name}: lease expiry is paused for {}",
                    vanished.count,
                    seconds(vanished.remaining_ms)
                ),
                "check the network between members and coordinators",
            ));
        }
        let wait = seconds(end.since(self.state.time));
        Some(Diagnosis::new(
            Problem::MemberSilent,
            format!(
                "no heartbeat from {name}\nits lease expires in {wait} and its partitions will be reassigned"
            ),
            format!("check the process of {name} and its connection to the coordinators"),
        ))
    }
}
