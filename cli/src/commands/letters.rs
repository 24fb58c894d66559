//! `tenure letters`: a service's dead letters and deferred records.

mod connection;
mod direct;
mod remote;
mod render;
mod route;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use tenure_model::letters::{PAGE_MAX, is_id};
use tenure_model::{GroupId, TopicName};
use tenure_proto::v1;

use self::connection::ClusterArgs;
use self::route::{Backend, Route};
use crate::client::connect::CONNECTION;
use crate::error::Failure;
use crate::input::address::Address;
use crate::input::time::{milliseconds_in, unix_ms};
use crate::render::{Output, shown};

/// List, retry or discard the dead letters of a service.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A running member does the work, which needs the operator role. \
With a PostgreSQL URL in --database or --database-file, these commands connect to the database instead. \
They also use DATABASE_URL, unless the cluster shows that it is not the group's database, or --coordinators, --context, \
--confirm or --request-id is given.")]
pub(crate) enum LettersCommand {
    /// List dead letters by topic, partition and offset.
    #[command(after_help = "\
Examples:
  tenure letters list billing --partition orders/3 --since '2 hours ago'
  tenure letters list billing --deferred")]
    List(ListArgs),
    /// Print the key, headers, value and reason of one dead letter or deferred record.
    #[command(after_help = "\
Bytes that are not UTF-8 are printed in hexadecimal.

Examples:
  tenure letters show billing AAAAAAAAAAAAAAAAAAAAAQ/3/1042")]
    Show(ShowArgs),
    /// Make dead letters due, so that the running service handles them again.
    #[command(after_help = "\
The owner of each partition handles its letters in the order of their offsets, unless the partition is paused or fenced. \
Later records of the same key may already be applied. A letter that fails again returns to the list.

A letter that the group will read again after an offset reset is left in place. A skipped record is changed only if --id names it.

Letters in a topic are selected only with --all or --until, which include skipped records. One member handles them while this command waits.

Examples:
  tenure letters retry billing --matching 'unknown currency' -r 'fixed in 1.4.2'")]
    Retry(ChangeArgs),
    /// Take back a retry: turn the retried letters that are not handled yet into dead letters again.
    #[command(mut_arg("deferred", |arg| arg.hide(true)), after_help = "\
Nothing is deleted, and the copy of a skipped record returns as one. --since and --until refer to the time of the retry. \
--id also selects a record that a handler has deferred.

Examples:
  tenure letters undo billing --all -r 'the fix does not work'")]
    Undo(ChangeArgs),
    /// Delete dead letters permanently.
    #[command(after_help = "\
A skipped record is changed only if --id names it. Letters in a topic are selected only with --all or --until, which include skipped records.

Examples:
  tenure letters discard billing --until 2026-01-01T00:00:00Z -r 'test orders' --dry-run")]
    Discard(ChangeArgs),
}

#[derive(Debug, Args)]
struct TargetArgs {
    /// Group of the service.
    group: GroupId,
    /// URL of the service's database. Default: DATABASE_URL.
    #[arg(long, value_name = "URL", conflicts_with = "database_file")]
    database: Option<Address>,
    /// File that holds the URL on one line.
    #[arg(long, value_name = "FILE")]
    database_file: Option<PathBuf>,
    /// Name of the fence table.
    #[arg(long, default_value = "tenure_fence")]
    table: String,
    /// Output format.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Timeout of a request to the cluster, in milliseconds or with a unit such as 5s.
    #[arg(long, help_heading = CONNECTION, default_value_t = 300_000, value_parser = milliseconds_in(1..=3_600_000))]
    timeout_ms: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Clone, Debug, Default, Args)]
struct Selection {
    /// Only the letter with this ID. May be repeated.
    #[arg(long, value_name = "ID")]
    id: Vec<String>,
    /// Only this topic or partition.
    #[arg(long, value_name = "TOPIC[/INDEX]", value_parser = partition)]
    partition: Option<(TopicName, Option<u32>)>,
    /// Only letters that were rejected at or after this time, such as '2 hours ago'.
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    since: Option<u64>,
    /// Only letters that were rejected before this time.
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    until: Option<u64>,
    /// Only letters whose reason contains this text, in any case, or whose group --by-reason prints as this text.
    #[arg(long, value_name = "TEXT", value_parser = non_empty)]
    matching: Option<String>,
    /// Select deferred records instead. The times then refer to their due time.
    #[arg(long)]
    deferred: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    selection: Selection,
    /// Maximum number of rows.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Continue a list at the token that its previous page printed.
    #[arg(long, value_name = "TOKEN", conflicts_with = "by_reason")]
    page: Option<String>,
    /// Count the letters of each reason instead. Reasons that differ only in their numbers form one group.
    #[arg(long)]
    by_reason: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// ID, as `tenure letters list` prints it.
    #[arg(allow_hyphen_values = true)]
    id: String,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).multiple(true)
    .args(["all", "id", "partition", "since", "until", "matching"])))]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    selection: Selection,
    /// Select all letters of the group.
    #[arg(long, conflicts_with_all = ["id", "partition", "since", "until", "matching"])]
    all: bool,
    /// Reason for the change, which goes to the audit log or the database server's log.
    #[arg(long, short = 'r', value_parser = non_empty)]
    reason: String,
    /// Show the effect without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Token that a dry run printed. The change is refused if it would now cover other letters.
    #[arg(long, value_name = "TOKEN", conflicts_with = "dry_run", value_parser = non_empty)]
    confirm: Option<String>,
    /// Operator name to record with the change. Default: the login name.
    #[arg(long, env = "TENURE_ACTOR")]
    actor: Option<String>,
    /// Idempotency key of a request to the cluster. A repetition leaves newer letters alone. Default: random.
    #[arg(long)]
    request_id: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Retry,
    Undo,
    Discard,
}

/// Runs one of the commands.
pub(crate) async fn run(command: &LettersCommand) -> Result<(), Failure> {
    let (target, ids, needs_cluster) = match command {
        LettersCommand::List(args) => (&args.target, args.selection.id.as_slice(), false),
        LettersCommand::Show(args) => (&args.target, std::slice::from_ref(&args.id), false),
        LettersCommand::Retry(args)
        | LettersCommand::Undo(args)
        | LettersCommand::Discard(args) => {
            (&args.target, args.selection.id.as_slice(), args.needs_cluster())
        }
    };
    if let Some(id) = ids.iter().find(|id| !is_id(id)) {
        return Err(Failure::failed(format_args!("{} is not the ID of a record", shown(id)))
            .next("write TOPIC_ID/INDEX/OFFSET, as `tenure letters list` prints it"));
    }
    let route = Box::pin(Route::open(target, needs_cluster)).await?;

    let result = match command {
        LettersCommand::List(args) => list(&route, args).await,
        LettersCommand::Show(args) => show(&route, args).await,
        LettersCommand::Retry(args) => change(&route, args, Change::Retry).await,
        LettersCommand::Undo(args) => change(&route, args, Change::Undo).await,
        LettersCommand::Discard(args) => change(&route, args, Change::Discard).await,
    };
    result.map_err(|failure| route.explain(failure))
}

async fn list(route: &Route, args: &ListArgs) -> Result<(), Failure> {
    let page_max = match route.backend {
        Backend::Database(_) => args.limit,
        Backend::Member(_) => PAGE_MAX,
    };

    let mut listing = v1::ListLettersResponse {
        next_page_token: args.page.clone().unwrap_or_default(),
        ..Default::default()
    };
    let mut wanted = args.limit;
    loop {
        let request = v1::ListLettersRequest {
            selection: Some(args.selection.to_wire()),
            limit: wanted.min(page_max),
            page_token: listing.next_page_token,
            by_reason: args.by_reason,
            ..Default::default()
        };
        wanted -= request.limit;

        let mut page = read_page(route, request).await?;
        listing.letters.append(&mut page.letters);
        listing = v1::ListLettersResponse { letters: listing.letters, ..page };

        if wanted == 0 || listing.next_page_token.is_empty() {
            render::list(route, args, &listing);
            return Ok(());
        }
    }
}

async fn show(route: &Route, args: &ShowArgs) -> Result<(), Failure> {
    let ShowArgs { target, id } = args;
    let mut page = v1::ListLettersResponse::default();

    for deferred in [false, true] {
        let selection =
            v1::LetterSelection { ids: vec![id.clone()], deferred, ..Default::default() };
        let request = v1::ListLettersRequest {
            selection: Some(selection),
            limit: 1,
            content: true,
            ..Default::default()
        };

        page = read_page(route, request).await?;
        if let Some(letter) = page.letters.first() {
            render::letter(route, target.output, letter, &page);
            return Ok(());
        }
    }
    Err(not_found(&target.group, &route.describe(&page.database, &page.topic)))
}

async fn read_page(
    route: &Route,
    request: v1::ListLettersRequest,
) -> Result<v1::ListLettersResponse, Failure> {
    match &route.backend {
        Backend::Database(direct) => direct.list(&request).await,
        Backend::Member(remote) => remote.list(request).await,
    }
}

async fn change(route: &Route, args: &ChangeArgs, change: Change) -> Result<(), Failure> {
    if change == Change::Undo && args.selection.deferred {
        return Err(Failure::usage("--deferred does not apply to an undo")
            .next("name a record that a handler has deferred with --id"));
    }

    let mut selection = args.selection.to_wire();
    selection.deferred |= change == Change::Undo;
    let result = match &route.backend {
        Backend::Database(_) if args.needs_cluster() => {
            return Err(Failure::usage(
                "--request-id does not apply to a connection to the database, nor does --confirm",
            )
            .next("name the cluster instead, with --coordinators or --context"));
        }
        Backend::Database(direct) => direct.change(args, change, selection).await?,
        Backend::Member(remote) => remote.change(args, change, selection).await?,
    };

    let has_found = result.changed > 0 || result.left > 0 || result.repeated;
    if !has_found && !args.selection.id.is_empty() {
        return Err(not_found(
            &args.target.group,
            &route.describe(&result.database, &result.topic),
        ));
    }
    render::change(route, args, change, &result);
    Ok(())
}

impl Selection {
    const fn noun(&self) -> &'static str {
        if self.deferred { "deferred record" } else { "dead letter" }
    }

    fn to_wire(&self) -> v1::LetterSelection {
        let partition = self.partition.as_ref();
        v1::LetterSelection {
            ids: self.id.clone(),
            topic: partition.map(|(topic, _)| topic.to_string()).unwrap_or_default(),
            partition: partition.and_then(|(_, index)| *index),
            since_unix_ms: self.since,
            until_unix_ms: self.until,
            matching: self.matching.as_deref().map_or("", without_ellipsis).to_owned(),
            reason_key: None,
            deferred: self.deferred,
        }
    }
}

impl ChangeArgs {
    const fn needs_cluster(&self) -> bool {
        self.request_id.is_some() || self.confirm.is_some()
    }

    fn noun(&self, change: Change) -> &'static str {
        if change == Change::Undo { "record" } else { self.selection.noun() }
    }
}

fn not_found(group: &GroupId, route: &str) -> Failure {
    Failure::failed(format_args!("{group} has no such record; searched {route}"))
        .next(format_args!("run `tenure letters list {group}`, also with --deferred"))
}

fn partition(text: &str) -> Result<(TopicName, Option<u32>), String> {
    let (topic, index) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
    let index = index.map(str::parse).transpose().map_err(|_| "write TOPIC or TOPIC/INDEX")?;
    Ok((topic.parse().map_err(|error| format!("{error}"))?, index))
}

/// A list marks a reason that it has cut. An empty text would select every record.
fn without_ellipsis(text: &str) -> &str {
    text.strip_suffix('…').filter(|start| !start.trim().is_empty()).unwrap_or(text)
}

fn non_empty(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the text is empty") } else { Ok(text.to_owned()) }
}
