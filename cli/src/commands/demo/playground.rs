//! The stage of the demo, for its user to play on: it stays up, says what to try, and tells what happens.

use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tenure_coordinator::settings::NodeSettings;
use tenure_model::TopicName;
use tokio::signal::unix::{SignalKind, signal};

use super::archiver;
use super::bad_release::BadRelease;
use super::ledger::Ledger;
use super::now_us;
use super::orders::Production;
use super::story::{DemoArgs, GROUP, PARTITIONS, Story, TTL_MS, WORKERS, refused};
use crate::error::Failure;
use crate::render::line;
use crate::signals::asked_to_stop;

/// Run a local cluster with three consumers and the web UI until Ctrl-C.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure playground\n  tenure playground --topic payments --topic receipts"
)]
pub(crate) struct PlaygroundArgs {
    /// An empty topic to create besides `orders`, such as a service's output. Repeatable.
    #[arg(long = "topic", value_name = "NAME", default_value = "invoices")]
    topics: Vec<TopicName>,
}

/// Pause between two rounds of orders. What they are copied to grows by some 20 MB an hour.
const ROUND: Duration = Duration::from_millis(500);

/// Owners are told once nothing has changed for so long.
const QUIET: Duration = Duration::from_millis(500);

pub(crate) async fn run(PlaygroundArgs { topics }: &PlaygroundArgs) -> Result<(), Failure> {
    let asked = asked_to_stop();
    let folder = tempfile::tempdir();
    let folder = folder.map_err(|error| {
        Failure::failed(format!("cannot create a temporary directory: {error}"))
    })?;
    let args = DemoArgs { kafka: None, no_fencing: false, keep: None, json: false };
    let port = NodeSettings::default().client_listen.port();
    let story = Story::set(&args, folder.path().to_owned(), Some(port)).await;
    let mut story = story.map_err(Failure::failed)?;
    let mut production = None;
    let outcome = tokio::select! {
        () = asked => Ok(()),
        () = terminal_is_gone() => Ok(()),
        Err(broken) = play(&mut story, topics, &mut production) => Err(Failure::failed(broken)),
    };
    // In this order: nothing writes into the folder any more when it is removed.
    if let Some(production) = production
        && let Err(error) = production.stop().await
    {
        tracing::debug!(error, "the producer had ended");
    }
    for worker in &mut story.workers {
        worker.end().await;
    }
    story.cluster.end().await;
    drop(story);
    folder.close().map_err(|error| {
        Failure::failed(format!("the temporary directory cannot be removed: {error}"))
    })?;
    outcome
}

async fn terminal_is_gone() {
    match signal(SignalKind::hangup()) {
        Ok(mut hangup) => drop(hangup.recv().await),
        // Without a handler the signal ends the process by itself.
        Err(_) => std::future::pending().await,
    }
}

/// Goes on until the processes are gone.
async fn play(
    story: &mut Story,
    topics: &[TopicName],
    production: &mut Option<Production>,
) -> Result<(), String> {
    story.orders.add_topics(topics, PARTITIONS)?;
    *production = Some(story.open(ROUND).await?);
    let mut releases = signal(SignalKind::user_defined1()).map_err(|error| error.to_string())?;
    let mut bad_release: Option<BadRelease> = None;
    line(suggestions(story, topics));

    let (mut told, mut was_unconfirmed) = (String::new(), false);
    loop {
        if story.archiver.is_unconfirmed() != was_unconfirmed {
            was_unconfirmed = !was_unconfirmed;
            story.say(continuity(story, was_unconfirmed));
        }

        if let Some(running) = &mut bad_release {
            running.report(story);
        }

        let event = tokio::select! {
            event = tokio::time::timeout(QUIET, story.events.recv()) => event,
            _ = releases.recv() => {
                bad_release = toggle(bad_release, story).await?;
                continue;
            }
        };
        match event {
            Ok(Some((process, event))) => note(story, &process, &event),
            Ok(None) => return Err("all processes are gone".to_owned()),
            Err(_quiet) => {
                let owners = owners(&story.ledger);
                if owners != told {
                    story.say(&owners);
                    told = owners;
                }
            }
        }
    }
}

/// Starts the bad release, or rolls it back.
async fn toggle(running: Option<BadRelease>, story: &Story) -> Result<Option<BadRelease>, String> {
    let Some(running) = running else {
        let started = BadRelease::start(story);
        return started
            .map(Some)
            .map_err(|error| format!("the bad release did not start: {error}"));
    };

    running.stop(story).await;
    Ok(None)
}

fn note(story: &mut Story, process: &str, event: &Value) {
    story.ledger.note(process, event);
    let ledger = &story.ledger;
    let last_refusal = |what, refusals: &[_]| refusals.last().map(|one| refused(what, one));
    let text = match event["event"].as_str().unwrap_or_default() {
        "refused_sink_write" => last_refusal("SQLite refused a write", &ledger.refused_sink_writes),
        "refused_offset_commit" => {
            last_refusal("the coordinator refused an offset commit", &ledger.refused_offset_commits)
        }
        "refused_locally" => Some(format!(
            "{process} refused its own write to partition {}: its lease had ended, nothing was sent",
            event["partition"]
        )),
        "gone" => {
            story.ledger.gone(process, now_us());
            Some(format!("{process} has ended"))
        }
        _ => None,
    };
    if let Some(text) = text {
        story.say(text);
    }
}

fn continuity(story: &Story, is_unconfirmed: bool) -> String {
    let (group, count) = (archiver::GROUP, story.archiver.stored_unconfirmed());
    if is_unconfirmed {
        format!("the lease of {group} has ended, and it keeps storing orders without a coordinator")
    } else {
        format!("{group} has a lease again; it has stored {count} orders without one")
    }
}

fn owners(ledger: &Ledger) -> String {
    let owned = WORKERS.map(|worker| {
        let partitions: Vec<String> =
            ledger.working_on(worker).iter().map(u64::to_string).collect();
        match partitions.as_slice() {
            [] => format!("{worker} nothing"),
            _ => format!("{worker} {}", partitions.join(" ")),
        }
    });
    format!("partitions: {}", owned.join(", "))
}

/// What to do next, as commands that work when they are copied.
fn suggestions(story: &Story, topics: &[TopicName]) -> String {
    let mut tenure = std::env::args().next().unwrap_or_else(|| "tenure".to_owned());
    // The other terminal may be in another folder.
    if tenure.contains('/')
        && let Ok(path) = std::path::absolute(&tenure)
    {
        tenure = path.display().to_string();
    }
    let tenure = shlex::try_quote(&tenure).unwrap_or_default();
    let address = story.cluster.addresses.first().map_or("", String::as_str);
    let [frozen, drained, _] = WORKERS;
    let (process, seconds) = (story.workers[0].id(), TTL_MS / 1_000);
    format!(
        "
Open http://{address}/ in a browser, and try in another terminal:

  kill -TSTP {process}; sleep {sleep}; kill -CONT {process}
      suspends {frozen} for longer than its lease of {seconds} s; its late write is refused
  {tenure} drain {GROUP} --label worker={drained} -c {address} --reason 'to try it'
      gives the partitions of {drained} to the others
  {tenure} why {GROUP} -c {address}
      shows why {drained} owns nothing, and how to undo it
  {tenure} cluster transfer -c {address} --reason 'to try it'
      makes another node the raft leader; no consumer loses a partition
  kill -STOP {nodes}; sleep {sleep}; kill -CONT {nodes}
      suspends all coordinators; {GROUP} waits, but {archivers} has its offsets in SQLite and continues
  kill -USR1 {playground}
      starts a bad release of {archivers}, which is drained after about 20 s; repeat it to roll back
  export TENURE_COORDINATORS={coordinators} KAFKA_BOOTSTRAP={kafka}
      connects your own service and commands to the playground

Read orders, and publish to {topics}. For other topics, start the playground with --topic NAME and use any Kafka producer.
The embedded Kafka is a mock: a reset to a time goes to the end of the log, and a kill can repeat published records.
Events are printed below. Ctrl-C stops all processes and removes their data.
",
playground = std::process::id(),
        sleep = 3 * seconds,
        nodes = Vec::from_iter(story.cluster.processes().iter().map(i32::to_string)).join(" "),
        archivers = archiver::GROUP,
        coordinators = story.cluster.addresses.join(","),
        kafka = story.orders.bootstrap,
        topics = Vec::from_iter(topics.iter().map(TopicName::as_str)).join(", "),
    )
}
