//! `tenure watch`: a stream of changes.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tenure_model::{ErrorCode, RetryClass};
use tenure_proto::v1::watch_response::Message;
use tenure_proto::{error_of_status, v1};
use tenure_sdk::session::CoordinatorClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::client::{Cluster, Ownership, QueryArgs, silence};
use crate::error::Failure;
use crate::render::history::{change_json, change_text};
use crate::render::{Output, shown, structured, structured_text, try_line};

/// Stream changes of ownership and membership, and operator actions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tenure watch billing
  tenure watch --from 1200 -o json")]
pub(crate) struct WatchArgs {
    /// Name of the group. Default: all groups.
    pub(crate) group: Option<String>,
    /// First revision to print. 0 prints new changes only.
    #[arg(long, default_value_t = 0)]
    pub(crate) from: u64,
    /// Also print trials and verdicts. Implied by the default output format.
    #[arg(long)]
    pub(crate) findings: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// A node says something every 3 s: after this long without a word the stream is dead.
const SILENCE: Duration = Duration::from_secs(10);

/// Between two nodes that are tried.
const PAUSE: Duration = Duration::from_millis(200);

/// Follows the changes over any number of connections.
struct Follower {
    group: String,
    output: Output,
    findings: bool,
    /// First revision that was not seen whole; 0: whatever comes.
    from: u64,
    /// Incarnation of the cluster that `from` is of; 0: not known.
    incarnation: u64,
    /// Newest change that was printed.
    last: Option<(u64, u32)>,
    heard: Instant,
    has_heard: bool,
}

/// Why a stream is over.
enum Over {
    /// Go on at another node.
    Broken(String),
    /// Go on at the raft leader, whose address this is.
    Elsewhere(String),
    /// Nobody reads the output any more.
    Unread,
    Failed(Failure),
}

pub(crate) async fn run(args: &WatchArgs) -> Result<(), Failure> {
    let mut follower = Follower {
        group: args.group.clone().unwrap_or_default(),
        output: args.query.output,
        findings: args.findings || args.query.output == Output::Table,
        from: args.from,
        incarnation: 0,
        last: None,
        heard: Instant::now(),
        has_heard: false,
    };
    let cluster = Cluster::new(&args.query);
    let patience = args.query.timeout();
    let mut round = args.query.connect.coordinators.iter().cycle();
    let mut leader = None;
    while let Some(address) = leader.take().or_else(|| round.next().cloned()) {
        let problem = match follower.follow(&cluster.client, &address, patience).await {
            Over::Broken(problem) => problem,
            Over::Elsewhere(address) => {
                leader = Some(address);
                "another node leads".to_owned()
            }
            Over::Unread => return Ok(()),
            Over::Failed(failure) => return Err(failure),
        };
        tracing::debug!(address, problem, "a watch broke");
        if !follower.has_heard && leader.is_none() {
            silence::look_around(&cluster).await?;
        }
        if follower.heard.elapsed() >= patience.max(SILENCE) {
            let resume = match follower.from {
                0 => String::new(),
                from => format!("; resume with --from {from}"),
            };
            return Err(Failure::failed(format!(
                "no node responds; the last one tried, {address}: {problem}\n\
                     next: check that {} are client addresses of running nodes{resume}",
                args.query.connect.coordinators.join(", ")
            )));
        }
        sleep(PAUSE).await;
    }
    Err(Failure::usage("no coordinator address is given"))
}

impl Follower {
    /// Watches at one node until the stream is over.
    async fn follow(
        &mut self,
        client: &CoordinatorClient,
        address: &str,
        patience: Duration,
    ) -> Over {
        let channel = match client.connect(address, patience).await {
            Ok(channel) => channel,
            Err(problem) => return Over::Broken(problem),
        };
        let (group, incarnation) = (self.group.clone(), self.incarnation);
        let request = v1::WatchRequest {
            group,
            from_revision: self.from,
            incarnation,
            findings: self.findings,
        };
        let opened = timeout(patience, async { Ownership::new(channel).watch(request).await });
        let mut stream = match opened.await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => return over(&status),
            Err(_elapsed) => return Over::Broken("no response in time".to_owned()),
        };
        loop {
            let message = match timeout(SILENCE, stream.message()).await {
                Ok(Ok(Some(response))) => response.message,
                Ok(Ok(None)) => return Over::Broken("the stream ended".to_owned()),
                Ok(Err(status)) => return over(&status),
                Err(_elapsed) => return Over::Broken("no message for 10 s".to_owned()),
            };
            self.heard = Instant::now();
            self.has_heard = true;
            if let Some(message) = message
                && let Err(over) = self.take(message)
            {
                return over;
            }
        }
    }

    fn take(&mut self, message: Message) -> Result<(), Over> {
        match message {
            Message::Progress(progress) => {
                self.incarnation = progress.incarnation;
                // A node that is behind says less than is known already.
                let is_news = self.from <= progress.revision;
                self.from = self.from.max(progress.revision + 1);
                if is_news && self.output != Output::Table {
                    let progress = json!({ "progress": progress.revision });
                    return self.print(structured_text(self.output, &progress));
                }
                Ok(())
            }
            Message::Revision(part) => {
                for change in &part.changes {
                    let at = (part.revision, change.position);
                    if self.last >= Some(at) {
                        continue;
                    }
                    match self.output {
                        Output::Json | Output::Yaml => {
                            let change = change_json(&part, change);
                            self.print(structured_text(self.output, &change))?;
                        }
                        Output::Table => self.print(shown(&change_text(&part, change)))?,
                    }
                    self.last = Some(at);
                }
                self.from = part.revision + u64::from(part.last_of_revision);
                Ok(())
            }
            Message::Compacted(compacted) => Err(Over::Failed(self.compacted(compacted.list_from))),
        }
    }

    fn compacted(&self, list_from: u64) -> Failure {
        if self.output != Output::Table {
            structured(self.output, &json!({ "compacted": { "list_from": list_from } }));
        }
        let list = if self.group.is_empty() {
            "tenure groups".to_owned()
        } else {
            format!("tenure describe {}", self.group)
        };
        Failure::refused(
            ErrorCode::Compacted,
            format!(
                "changes up to revision {list_from} are not retained, so the watch cannot \
                 start at {}\nnext: run `{list} --output json`, then resume with --from and the \
                 revision in it + 1",
                self.from
            ),
        )
    }

    #[allow(clippy::unused_self, reason = "the one place where a watch prints")]
    fn print(&self, text: impl std::fmt::Display) -> Result<(), Over> {
        if try_line(text) { Ok(()) } else { Err(Over::Unread) }
    }
}

fn over(status: &Status) -> Over {
    let error = error_of_status(status);
    let text = format!("{}: {}", error.code, error.message);
    if !error.leader_address.is_empty() {
        return Over::Elsewhere(error.leader_address);
    }
    match ErrorCode::parse(&error.code).map(ErrorCode::retry_class) {
        Some(RetryClass::Never) => Over::Failed(Failure::failed(text)),
        Some(RetryClass::AfterBackoff | RetryClass::OtherNode | RetryClass::Unknown) | None => {
            Over::Broken(text)
        }
    }
}
