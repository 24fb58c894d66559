//! `tenure letters`: a service's dead letters and deferred records. Needs only its database.

mod matching;
mod render;
mod store;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use tenure_model::{GroupId, TopicName};

use self::store::{Change, Store};
use crate::error::Failure;
use crate::input::address::Address;
use crate::input::time::unix_ms;
use crate::render::{Output, count, line, structured};
use crate::sinks::SinkUrl;
use crate::sinks::stored::DATABASE;

/// List, retry or discard the dead letters of a service on PostgreSQL.
#[derive(Debug, Subcommand)]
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
The owner of each partition handles its letters within seconds, unless the partition is paused or fenced. Later \
records of the same key may already be applied. A letter that fails again returns to the list.

A letter that the group will read again after an offset reset is left in place.

Examples:
  tenure letters retry billing --matching 'unknown currency' -r 'fixed in 1.4.2'")]
    Retry(ChangeArgs),
    /// Delete dead letters permanently.
    #[command(after_help = "\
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
    /// Only letters whose reason contains this text, in any case.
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
    /// Reason for the change, which goes to the database server's log.
    #[arg(long, short = 'r', value_parser = non_empty)]
    reason: String,
    /// Show the effect without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// Runs one of the commands.
pub(crate) async fn run(command: &LettersCommand) -> Result<(), Failure> {
    match command {
        LettersCommand::List(args) => list(args).await,
        LettersCommand::Show(args) => show(args).await,
        LettersCommand::Retry(args) => change(args, Change::Retry).await,
        LettersCommand::Discard(args) => change(args, Change::Discard).await,
    }
}

async fn list(args: &ListArgs) -> Result<(), Failure> {
    let ListArgs { target, selection, limit } = args;
    let store = open(target).await?;
    let (letters, total) = (store.list(selection, *limit).await?, store.count(selection).await?);
    render::list(target, selection, &letters, total);
    Ok(())
}

async fn show(args: &ShowArgs) -> Result<(), Failure> {
    let (store, ShowArgs { target, id }) = (open(&args.target).await?, args);
    for deferred in [false, true] {
        let selection = Selection { id: vec![id.clone()], deferred, ..Selection::default() };
        if let Some((letter, content)) = store.get(&selection).await? {
            render::letter(target.output, &letter, &content);
            return Ok(());
        }
    }
    Err(not_found(&target.group))
}

async fn change(args: &ChangeArgs, change: Change) -> Result<(), Failure> {
    let ChangeArgs { target, selection, reason, dry_run, .. } = args;
    let store = open(target).await?;
    let selected = store.count(selection).await?;
    if selected == 0 && !selection.id.is_empty() {
        return Err(not_found(&target.group));
    }

    let changed = match selected {
        0 => 0,
        _ if *dry_run => store.count_changeable(selection, change).await?,
        _ => store.change(selection, change, reason).await?,
    };
    let skipped = store.count_protected(selection).await?;
    let left = selected.saturating_sub(changed + skipped);
    if target.output != Output::Table {
        let result =
            json!({ "changed": changed, "left": left, "skipped": skipped, "dry_run": dry_run });
        structured(target.output, &result);
        return Ok(());
    }

    let verb = match (change, dry_run) {
        (Change::Retry, true) => "would make due",
        (Change::Retry, false) => "made due",
        (Change::Discard, true) => "would discard",
        (Change::Discard, false) => "discarded",
    };
    line(format_args!("{verb}: {} of {}", count(changed, selection.noun()), target.group));
    if left > 0 && change == Change::Retry && !selection.deferred {
        line(format_args!(
            "left in place: {}, because the group's offset is before them",
            count(left, selection.noun())
        ));
    }
    if skipped > 0 {
        line(format_args!(
            "left in place: {}, which only --id selects",
            count(skipped, "skipped record")
        ));
    }
    if changed > 0 && change == Change::Retry && !dry_run {
        let group = &target.group;
        line(format_args!(
            "next: the service retries them; if they remain, `tenure why {group}` shows whether their partition is stopped"
        ));
    }
    Ok(())
}

async fn open(target: &TargetArgs) -> Result<Store, Failure> {
    let url = DATABASE.find(target.database.as_ref(), target.database_file.as_deref())?;
    let url = url.ok_or_else(|| {
        Failure::usage(
            "name the service's database with --database, --database-file or DATABASE_URL",
        )
    })?;

    let is_named = target.database.is_some() || target.database_file.is_some();
    let url = SinkUrl::parse(url.expose()).map_err(|mut failure| {
        if !is_named {
            failure.message.insert_str(0, "DATABASE_URL is not usable: ");
        }
        failure
    })?;
    url.check_table(&target.table)?;
    let SinkUrl::Postgres(url) = url else {
        return Err(Failure::usage("this command connects to PostgreSQL only")
            .next("list and retry the letters from the service's code, with `dead_letters`"));
    };
    Box::pin(Store::open(&url, &target.group, &target.table)).await
}

impl Selection {
    const fn noun(&self) -> &'static str {
        if self.deferred { "deferred record" } else { "dead letter" }
    }
}

fn not_found(group: &GroupId) -> Failure {
    Failure::failed(format_args!("{group} has no such record"))
        .next(format_args!("run `tenure letters list {group}`, also with --deferred"))
}

fn partition(text: &str) -> Result<(TopicName, Option<u32>), String> {
    let (topic, index) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
    let index = index.map(str::parse).transpose().map_err(|_| "write TOPIC or TOPIC/INDEX")?;
    Ok((topic.parse().map_err(|error| format!("{error}"))?, index))
}

fn non_empty(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the text is empty") } else { Ok(text.to_owned()) }
}
