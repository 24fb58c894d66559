//! The topics that a consumer reads: those that it names, and those that its patterns match.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::limits::{PATTERNS_MAX, SUBSCRIPTION_TOPICS_MAX};
use tenure_model::{GroupId, TopicName};
use tenure_proto::v1;
use tokio::time::Instant;

use crate::session::SessionConfig;
use crate::session::machine::Act;
use crate::source::TopicInfo;

/// How long a deletion is repeated. It applies once the group's last member has dropped the topic or has left.
const DELETION_REPEATED_FOR: Duration = Duration::from_secs(3600);

/// Selects topics by their name.
pub(super) type Selects = Arc<dyn Fn(&TopicName) -> bool + Send + Sync>;

#[derive(Clone)]
pub(super) struct Pattern {
    /// Identifies it across processes. Empty: it has no identity.
    pub(super) name: String,
    pub(super) selects: Selects,
}

/// The named topics that may be created after the consumer has started.
#[derive(Clone, Default)]
pub(super) struct Awaited {
    pub(super) topics: Vec<TopicName>,
    /// Those that did not exist at the start.
    pub(super) missing: Vec<TopicName>,
}

pub(crate) struct Subscription {
    group: GroupId,
    named: Vec<TopicName>,
    /// A join that lacks one of these is refused, so they stay after a deletion.
    co_partitioned: Vec<TopicName>,
    patterns: Vec<Pattern>,
    awaited: Awaited,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    names: BTreeSet<TopicName>,
    /// Those that were found after the first listing, or were missing at the start.
    appeared: BTreeSet<TopicName>,
    has_listed: bool,
    /// Matched topics of the group that this process has never seen. `None` until the coordinator has named its topics.
    inherited: Option<BTreeSet<TopicName>>,
    /// When each deletion was confirmed.
    deleted: BTreeMap<TopicName, Instant>,
}

impl Subscription {
    pub(super) fn new(config: &SessionConfig, patterns: Vec<Pattern>, awaited: Awaited) -> Self {
        let state = State {
            names: config.topics.iter().cloned().collect(),
            appeared: awaited.missing.iter().cloned().collect(),
            ..State::default()
        };
        Self {
            group: config.group.clone(),
            named: config.topics.clone(),
            co_partitioned: config.settings.co_partitioned.clone(),
            patterns,
            awaited,
            state: Mutex::new(state),
        }
    }

    pub(super) const fn group(&self) -> &GroupId {
        &self.group
    }

    /// The topics that were given by name.
    pub(super) fn named(&self) -> &[TopicName] {
        &self.named
    }

    /// The named topics that did not exist at the start, and without which the consumer runs.
    pub(super) fn late(&self) -> &[TopicName] {
        &self.awaited.missing
    }

    pub(crate) fn names(&self) -> Vec<TopicName> {
        self.state.lock().names.iter().cloned().collect()
    }

    pub(super) const fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Whether this process saw the topic appear. The group knows that too.
    pub(super) fn has_appeared(&self, topic: &TopicName) -> bool {
        self.state.lock().appeared.contains(topic)
    }

    /// Adds the matching topics of a listing.
    pub(super) fn add_matches(&self, listed: &BTreeSet<TopicName>) {
        let matched: Vec<_> = listed.iter().filter(|topic| self.matches(topic)).collect();
        let mut state = self.state.lock();
        state
            .deleted
            .retain(|topic, at| !listed.contains(topic) && at.elapsed() < DELETION_REPEATED_FOR);

        for topic in matched {
            if state.names.contains(topic) {
                continue;
            }
            if state.names.len() >= SUBSCRIPTION_TOPICS_MAX {
                tracing::warn!(
                    %topic, limit = SUBSCRIPTION_TOPICS_MAX,
                    "the pattern matches more topics than a subscription may have: this one is skipped"
                );
                continue;
            }
            if state.has_listed {
                tracing::info!(%topic, "the pattern matches a topic that has appeared");
                state.appeared.insert(topic.clone());
            }
            state.names.insert(topic.clone());
        }
        state.has_listed = true;
    }

    pub(super) fn has_inherited(&self) -> bool {
        self.state.lock().inherited.is_some()
    }

    /// Notes the topics of the group, some of which may have been deleted before this process started.
    pub(super) fn inherit(&self, topics: Vec<TopicName>) {
        let mut matched: BTreeSet<_> = topics.into_iter().filter(|one| self.matches(one)).collect();
        let mut state = self.state.lock();
        matched.retain(|topic| !state.names.contains(topic));
        state.inherited = Some(matched);
    }

    /// The matched topics that a listing lacks. They are deleted, or may no longer be described.
    pub(super) fn unlisted(&self, listed: &BTreeSet<TopicName>) -> Vec<TopicName> {
        let state = self.state.lock();
        let known: BTreeSet<_> =
            state.names.iter().chain(state.inherited.iter().flatten()).collect();
        let stays = |topic| self.named.contains(topic) || self.co_partitioned.contains(topic);
        known
            .into_iter()
            .filter(|topic| !listed.contains(*topic) && !stays(*topic))
            .cloned()
            .collect()
    }

    /// Drops a topic whose deletion the source has confirmed.
    pub(super) fn remove(&self, topic: TopicName) {
        tracing::info!(%topic, "a topic that the pattern matched has been deleted");
        let mut state = self.state.lock();
        state.names.remove(&topic);
        state.appeared.remove(&topic);
        if let Some(inherited) = &mut state.inherited {
            inherited.remove(&topic);
        }
        state.deleted.insert(topic, Instant::now());
    }

    /// What the coordinator must know about the `found` topics; `None` if there is nothing to report.
    pub(super) fn report(&self, found: Vec<TopicInfo>) -> Option<Act> {
        if !self.has_patterns() && self.awaited.topics.is_empty() {
            return (!found.is_empty()).then_some(Act::ReportTopics { topics: found });
        }

        let state = self.state.lock();
        let report = |pattern: &Pattern| {
            let matched = found.iter().map(|info| &info.topic).filter(|one| (pattern.selects)(one));
            let appeared = matched.clone().filter(|topic| state.appeared.contains(*topic));
            v1::PatternReport {
                name: pattern.name.clone(),
                topics: matched.map(ToString::to_string).collect(),
                appeared: appeared.map(ToString::to_string).collect(),
            }
        };
        // Without a listing, the group would record a pattern without its existing topics, and later take them for new.
        let matched = self.patterns.iter().filter(|_| state.has_listed).map(report);
        let awaited = self.awaited.topics.iter().filter_map(|one| self.report_awaited(one, &found));
        let patterns = matched.chain(awaited).take(PATTERNS_MAX).collect();
        let deleted = state.deleted.keys().take(SUBSCRIPTION_TOPICS_MAX).cloned().collect();
        Some(Act::ReportMatches { topics: found, patterns, deleted })
    }

    /// Reports a name as a pattern of one topic, so that the group remembers that it has waited for it.
    fn report_awaited(&self, topic: &TopicName, found: &[TopicInfo]) -> Option<v1::PatternReport> {
        let is_late = self.late().contains(topic);
        let is_found = found.iter().any(|info| info.topic == *topic);
        // A topic that cannot be described may have existed all along, and must not count as new in a later report.
        if !is_found && !is_late {
            return None;
        }

        let only_if = |holds: bool| Vec::from_iter(holds.then(|| topic.to_string()));
        Some(v1::PatternReport {
            name: format!("topic {topic}"),
            topics: only_if(is_found),
            appeared: only_if(is_found && is_late),
        })
    }

    fn matches(&self, topic: &TopicName) -> bool {
        self.patterns.iter().any(|pattern| (pattern.selects)(topic))
    }
}
