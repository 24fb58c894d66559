//! A second member of the archiver's group, whose handler fails every record.

use tenure_sdk::consumer::{Limits, Owned, Readiness, Stopper};
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Backoff, ErrorPolicy};
use tenure_sink_sqlite::SqliteSink;
use tokio::task::JoinSet;
use tokio::time::Duration;

use super::archiver::{self, GROUP};
use super::story::Story;

/// As in `Service`.
const RETRIES: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Runs in this process until it is dropped.
pub(super) struct BadRelease {
    readiness: Readiness,
    stopper: Stopper,
    was_drained: bool,
    task: JoinSet<()>,
}

impl BadRelease {
    pub(super) fn start(story: &Story) -> Result<Self, BoxError> {
        let sink = story.archiver.sink.clone();
        let builder = archiver::release(2, sink, &story.orders, story.cluster.addresses.clone())?;
        let consumer = builder
            .client("bad-release")
            .on_error(ErrorPolicy::retry(u32::MAX, RETRIES))
            .build()?;
        let readiness = consumer.readiness();
        let stopper = consumer.stopper();

        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = consumer.run(fail).await {
                tracing::error!(%error, "the bad release has stopped");
            }
        });
        story.say(format!("version 2 of {GROUP} has started, and fails every record"));
        Ok(Self { readiness, stopper, was_drained: false, task })
    }

    /// Prints a change of the coordinator's verdict.
    pub(super) fn report(&mut self, story: &Story) {
        let is_drained = self.readiness.is_failing();
        match (std::mem::replace(&mut self.was_drained, is_drained), is_drained) {
            (false, true) => story.say(format!(
                "version 2 of {GROUP} is drained, because version 1 handled its records; a rollout would halt here"
            )),
            (true, false) => story.say(format!("version 2 of {GROUP} is tested again")),
            (true, true) | (false, false) => {}
        }
    }

    pub(super) async fn stop(self, story: &Story) {
        self.stopper.stop(STOP_DEADLINE);
        self.task.join_all().await;
        story.say(format!("version 2 of {GROUP} is rolled back"));
    }
}

async fn fail(owned: Owned<SqliteSink>) -> Result<(), BoxError> {
    let (mut input, _writer) = owned.split();
    match input.next_batch(&Limits::DEFAULT).await {
        Some(_) => Err("the order has no field vat_rate".into()),
        None => Ok(()),
    }
}
