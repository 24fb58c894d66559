//! Looks the topics up and reports them; finds those of a pattern.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::TopicName;
use tenure_model::limits::SUBSCRIPTION_TOPICS_MAX;
use tokio::sync::Notify;

use crate::backoff::{Backoff, Pauses};
use crate::coordinator::Coordinator;
use crate::session::machine::Act;
use crate::source::{RecordSource, SourceError};

/// Selects topics by their name.
pub(crate) type Pattern = Arc<dyn Fn(&TopicName) -> bool + Send + Sync>;

/// The topics that a consumer reads: those that it names, and those that its pattern matches as they appear.
///
/// A topic that vanished stays in it: a look-up never takes anything away.
pub(crate) struct Subscription {
    named: Vec<TopicName>,
    pattern: Option<Pattern>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    names: BTreeSet<TopicName>,
    /// Found after the first look.
    late: BTreeSet<TopicName>,
    has_looked: bool,
}

impl Subscription {
    pub(crate) fn new(names: Vec<TopicName>, pattern: Option<Pattern>) -> Self {
        let state = State { names: names.iter().cloned().collect(), ..State::default() };
        Self { named: names, pattern, state: Mutex::new(state) }
    }

    /// The topics that were given by name.
    pub(super) fn named(&self) -> &[TopicName] {
        &self.named
    }

    pub(crate) fn names(&self) -> Vec<TopicName> {
        let state = self.state.lock();
        state.names.iter().cloned().collect()
    }

    /// Whether the pattern found the topic only after the consumer had begun: it is read from its first record,
    /// whatever the reset policy says.
    pub(super) fn is_late(&self, topic: &TopicName) -> bool {
        self.state.lock().late.contains(topic)
    }

    /// Looks for more topics; whether there are.
    pub(super) async fn look(&self, source: &dyn RecordSource) -> Result<bool, SourceError> {
        let Some(pattern) = &self.pattern else { return Ok(false) };
        let found = source.topic_names().await?;
        let mut state = self.state.lock();
        let State { names, late, has_looked } = &mut *state;
        let before = names.len();
        for topic in found.into_iter().filter(|topic| pattern(topic)) {
            if names.contains(&topic) {
                continue;
            }
            if names.len() >= SUBSCRIPTION_TOPICS_MAX {
                tracing::warn!(
                    %topic, limit = SUBSCRIPTION_TOPICS_MAX,
                    "the pattern matches more topics than a subscription may have: this one is skipped"
                );
                continue;
            }
            if *has_looked {
                tracing::info!(%topic, "the pattern matches a topic that has appeared");
                late.insert(topic.clone());
            }
            names.insert(topic);
        }
        *has_looked = true;
        Ok(names.len() > before)
    }

    /// Waits until there is a topic to read.
    pub(super) async fn first(&self, source: &dyn RecordSource, interval: Duration) {
        let mut pauses = pauses(interval);
        loop {
            match self.look(source).await {
                Ok(_) if !self.names().is_empty() => return,
                Ok(_) => tracing::debug!("no topic matches the pattern yet"),
                // Only a member of the group can report the error to the coordinator.
                Err(_) if !self.named.is_empty() => return,
                Err(error) => tracing::warn!(%error, "topics could not be listed, trying again"),
            }
            tokio::time::sleep(pauses.pause()).await;
        }
    }
}

/// Reports the topics at once, whenever `joined` is told, and every `interval`; never ends.
///
/// A look-up that failed reports nothing: a failure is no absence.
pub(super) async fn report(
    source: Arc<dyn RecordSource>,
    coordinator: Arc<dyn Coordinator>,
    subscription: Arc<Subscription>,
    interval: Duration,
    joined: Arc<Notify>,
) {
    let mut pauses = pauses(interval);
    loop {
        match subscription.look(&*source).await {
            Ok(true) => coordinator.act(Act::Subscribe { topics: subscription.names() }),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "topics could not be listed, trying again"),
        }
        let names = subscription.names();
        let wait = match source.topics(&names).await {
            Ok(topics) => {
                let all_found = topics.len() == names.len();
                if !topics.is_empty() {
                    coordinator.act(Act::ReportTopics { topics });
                }
                // A topic that is about to be created is found soon after.
                if all_found {
                    pauses.reset();
                    interval
                } else {
                    pauses.pause()
                }
            }
            Err(error) => {
                tracing::warn!(error = %error, "topics could not be looked up, trying again");
                pauses.pause()
            }
        };
        // Told or due: both look up again.
        let _told = tokio::time::timeout(wait, joined.notified()).await;
    }
}

/// Between two look-ups, while there is something to wait for.
fn pauses(interval: Duration) -> Pauses {
    Backoff { first: Duration::from_millis(100), max: interval }.start()
}
