//! Checks that the consumer can use its source and sinks, and reports what is wrong.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_model::{Epoch, GroupId, TopicName};
use tokio::time::Instant;

use super::parts::Running;
use super::refusal::Refusal;
use super::subscription::Subscription;
use crate::backoff::Backoff;
use crate::failure::describe;
use crate::grant::{Grant, Resource};
use crate::session::machine::Act;
use crate::sink::RegisterOnly;
use crate::source::RecordSource;

/// Timeout of one check.
const CHECK_MAX: Duration = Duration::from_secs(8);

/// Pauses between checks that fail.
const RETRIES: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(3) };

/// How often the source is asked whether it reaches its brokers.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(1);

/// Checks at the start, on request, and when the source is in trouble; never returns.
pub(super) async fn watch(running: Arc<Running>, group: GroupId) {
    let grant = placeholder(group, running.topics.names().into_iter().next());
    loop {
        check_until_passed(&running, &grant).await;
        running.parts.setup.pass();

        tokio::time::sleep(RETRIES.max).await;
        tokio::select! {
            () = running.parts.setup.recheck_requested() => {}
            () = trouble_begins(&*running.parts.source) => {}
        }
    }
}

/// A member without partitions must report trouble too, or it would get those of a member that steps aside.
async fn trouble_begins(source: &dyn RecordSource) {
    while source.trouble().is_none() {
        tokio::time::sleep(TROUBLE_INTERVAL).await;
    }
}

/// A grant in the group and under the name of one of its topics, for a partition that does not exist.
fn placeholder(group: GroupId, topic: Option<TopicName>) -> Grant {
    let name = Resource::named("access/check").expect("the constant is a name");
    let grant = Grant::external(name, Epoch::FIRST);
    let topic = topic.unwrap_or_else(|| grant.topic.clone());
    Grant { topic, resource: Resource::of_partition(&group, grant.partition), group, ..grant }
}

async fn check_until_passed(running: &Running, grant: &Grant) {
    let mut pauses = RETRIES.start();
    let (mut reported, mut refusal) = (None, Refusal::default());
    loop {
        let error = check(running, grant).await;
        if error != reported {
            match &error {
                Some(error) => {
                    tracing::error!(group = %grant.group, error, "cannot use the source or a sink");
                }
                None => {
                    tracing::info!(group = %grant.group, "the source and the sinks work again");
                }
            }
            running.coordinator.act(Act::SetupError { error: error.clone() });
        }
        if refusal.has_lasted(error.as_deref(), Instant::now()) && running.parts.setup.refuse() {
            tracing::error!(
                group = %grant.group, error,
                "the login keeps failing, so this member is not ready; credentials from a file or a command are \
                 read again at each attempt, and a restart is needed to change any others"
            );
        }
        if error.is_none() {
            return;
        }

        reported = error;
        tokio::time::sleep(pauses.pause()).await;
    }
}

/// Returns all problems in one line.
async fn check(running: &Running, grant: &Grant) -> Option<String> {
    let source = check_source(&*running.parts.source, &running.topics);
    let sinks = join_all(running.parts.sinks().into_iter().map(|sink| check_sink(sink, grant)));
    let (mut problems, sinks) = tokio::join!(source, sinks);

    problems.extend(sinks.into_iter().flatten());
    (!problems.is_empty()).then(|| problems.join("; "))
}

async fn check_sink(sink: &dyn RegisterOnly, grant: &Grant) -> Option<String> {
    let error = in_time(sink.check_access_only(grant)).await.err()?;
    Some(format!("sink {}: {error}", sink.name()))
}

async fn check_source(source: &dyn RecordSource, subscription: &Subscription) -> Vec<String> {
    if let Some(trouble) = source.trouble() {
        return vec![trouble];
    }

    let topics = subscription.named();
    let access = join_all(topics.iter().map(|topic| in_time(source.check_access(topic))));
    let (access, found) = tokio::join!(access, in_time(source.topics(topics)));

    let mut problems = Vec::new();
    for (topic, access) in topics.iter().zip(access) {
        match (&access, &found) {
            (Err(error), _) | (Ok(()), Err(error)) => {
                problems.push(format!("topic {topic}: {error}"))
            }
            (Ok(()), Ok(found)) if found.iter().any(|info| info.topic == *topic) => {}
            (Ok(()), Ok(_)) if subscription.late().contains(topic) => {}
            (Ok(()), Ok(_)) => {
                problems
                    .push(format!("topic {topic} does not exist: check the name, or create it"));
            }
        }
    }
    problems
}

async fn in_time<T, E: Error + 'static>(
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    match tokio::time::timeout(CHECK_MAX, call).await {
        Ok(result) => result.map_err(|error| describe(&error)),
        Err(_elapsed) => {
            Err(format!("no response within {CHECK_MAX:?}: check the address and the network"))
        }
    }
}
