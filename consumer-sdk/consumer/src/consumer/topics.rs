//! Looks the topics up and reports them; finds those of a pattern.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::TopicName;
use tokio::sync::Notify;

use super::subscription::Subscription;
use crate::backoff::{Backoff, Pauses};
use crate::coordinator::Coordinator;
use crate::session::machine::Act;
use crate::source::{RecordSource, SourceError, TopicInfo};

/// How long the coordinator may take to name the topics of the group.
const CALL_MAX: Duration = Duration::from_secs(2);

/// Lists the topics for the first join.
pub(super) async fn first(
    subscription: &Subscription,
    source: &dyn RecordSource,
    interval: Duration,
) {
    let mut pauses = pauses(interval);
    loop {
        match list(source).await.map(|listed| subscription.add_matches(&listed)) {
            // A member joins even if nothing matches. Otherwise another process could see the first topic before this
            // one, and start at its end.
            Ok(()) => return,
            // Only a member of the group can report the error to the coordinator.
            Err(_) if !subscription.named().is_empty() => return,
            Err(error) => tracing::warn!(%error, "topics could not be listed, trying again"),
        }
        tokio::time::sleep(pauses.pause()).await;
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
    let group = subscription.group().as_str();
    let mut pauses = pauses(interval);
    loop {
        if subscription.has_patterns()
            && let Err(error) = follow_patterns(&subscription, &*source, &*coordinator).await
        {
            crate::warn_or_count!(group, "topics could not be listed, trying again", error);
        }
        let names = subscription.names();
        let wait = match source.topics(&names).await {
            Ok(topics) => {
                let all_found = topics.len() == names.len();
                log_late(&subscription, &topics);
                if let Some(report) = subscription.report(topics) {
                    coordinator.act(report);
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
                crate::warn_or_count!(group, "topics could not be looked up, trying again", error);
                pauses.pause()
            }
        };
        // Told or due: both look up again.
        let _told = tokio::time::timeout(wait, joined.notified()).await;
    }
}

fn log_late(subscription: &Subscription, found: &[TopicInfo]) {
    for topic in subscription.late() {
        if found.iter().all(|info| info.topic != *topic) {
            let cause = format!("topic {topic} does not exist, or may not be described");
            crate::warn_or_count!(subscription.group().as_str(), "waiting for a topic", cause);
        }
    }
}

/// Subscribes to the topics that have appeared, and drops those that were deleted.
async fn follow_patterns(
    subscription: &Subscription,
    source: &dyn RecordSource,
    coordinator: &dyn Coordinator,
) -> Result<(), SourceError> {
    let before = subscription.names();
    let listed = list(source).await?;

    inherit(subscription, coordinator).await;
    drop_deleted(subscription, source, &listed).await;
    subscription.add_matches(&listed);

    let topics = subscription.names();
    if topics != before {
        coordinator.act(Act::Subscribe { topics });
    }
    Ok(())
}

async fn list(source: &dyn RecordSource) -> Result<BTreeSet<TopicName>, SourceError> {
    Ok(source.topic_names().await?.into_iter().collect())
}

async fn inherit(subscription: &Subscription, coordinator: &dyn Coordinator) {
    if subscription.has_inherited() {
        return;
    }
    match coordinator.topics(subscription.group(), CALL_MAX).await {
        Ok(topics) => subscription.inherit(topics),
        Err(error) => tracing::debug!(%error, "the topics of the group could not be queried"),
    }
}

/// A listing also lacks the topics that the client may not describe, so only a request for one topic proves a deletion.
async fn drop_deleted(
    subscription: &Subscription,
    source: &dyn RecordSource,
    listed: &BTreeSet<TopicName>,
) {
    for topic in subscription.unlisted(listed) {
        match source.topics(std::slice::from_ref(&topic)).await {
            Ok(found) if found.is_empty() => subscription.remove(topic),
            // In an outage, each further request would wait for its timeout.
            Err(SourceError::Transient(_)) => return,
            Ok(_) | Err(_) => {}
        }
    }
}

/// Between two look-ups, while there is something to wait for.
fn pauses(interval: Duration) -> Pauses {
    Backoff { first: Duration::from_millis(100), max: interval }.start()
}
