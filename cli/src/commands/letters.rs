//! `tenure letters`: a service's dead letters and deferred records.

mod connection;
mod matching;
mod remote;
mod render;
mod store;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use tenure_model::{GroupId, TopicName};
use tenure_proto::v1;
use tenure_sink_postgres::PostgresUrl;

use self::connection::ClusterArgs;
use self::remote::Remote;
use self::store::{Change, Letter, Store};
use crate::client::connect::CONNECTION;
use crate::client::operator::actor;
use crate::error::Failure;
use crate::input::address::Address;
use crate::input::time::{milliseconds_in, unix_ms};
use crate::render::Output;
use crate::sinks::SinkUrl;
use crate::sinks::stored::DATABASE;

/// List, retry or discard the dead letters of a service.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
With a PostgreSQL URL in --database, --database-file or DATABASE_URL, these commands connect to the database. \
Otherwise a running member does the work, which needs the operator role. \
--coordinators and --context override DATABASE_URL.")]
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

A letter that the group will read again after an offset reset is left in place. A skipped record is changed only if --id names it.

Examples:
  tenure letters retry billing --matching 'unknown currency' -r 'fixed in 1.4.2'")]
    Retry(ChangeArgs),
    /// Delete dead letters permanently.
    #[command(after_help = "\
A skipped record is changed only if --id names it.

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
    /// Continue a list from the cluster at the token that its previous page printed.
    #[arg(long, value_name = "TOKEN", conflicts_with = "by_reason")]
    page: Option<String>,
    /// Count the letters of each reason instead.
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
    /// Operator name to record with the change. Default: the login name.
    #[arg(long, env = "TENURE_ACTOR")]
    actor: Option<String>,
    /// Idempotency key of a request to the cluster. A repetition leaves newer letters alone. Default: random.
    #[arg(long)]
    request_id: Option<String>,
}

/// Who reads and changes the tables.
enum Backend {
    Database(Box<Store>),
    Member(Box<Remote>),
}

/// Letters, or their numbers by reason.
#[derive(Default)]
struct Listing {
    letters: Vec<Letter>,
    reasons: Vec<(String, u64)>,
    total: u64,
    next_page: Option<String>,
    /// What the service has withheld or cut.
    notices: Vec<String>,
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
    let listing = match Box::pin(open(&args.target)).await? {
        Backend::Database(store) => list_in_database(&store, args).await?,
        Backend::Member(remote) => remote.list(args).await?,
    };
    render::list(args, &listing);
    Ok(())
}

async fn list_in_database(store: &Store, args: &ListArgs) -> Result<Listing, Failure> {
    let ListArgs { selection, limit, .. } = args;
    if args.page.is_some() {
        return Err(needs_cluster("--page"));
    }

    let mut listing = Listing { total: store.count(selection).await?, ..Listing::default() };
    if args.by_reason {
        listing.reasons = store.reasons(selection, *limit).await?;
    } else {
        listing.letters = store.list(selection, *limit).await?;
    }
    Ok(listing)
}

async fn show(args: &ShowArgs) -> Result<(), Failure> {
    let ShowArgs { target, id } = args;
    let backend = Box::pin(open(target)).await?;

    for deferred in [false, true] {
        let selection = Selection { id: vec![id.clone()], deferred, ..Selection::default() };
        let found = match &backend {
            Backend::Database(store) => store.get(&selection).await?,
            Backend::Member(remote) => remote.get(&selection).await?,
        };
        if let Some((letter, content)) = found {
            render::letter(target.output, &letter, &content);
            return Ok(());
        }
    }
    Err(not_found(&target.group))
}

async fn change(args: &ChangeArgs, change: Change) -> Result<(), Failure> {
    let result = match Box::pin(open(&args.target)).await? {
        Backend::Database(store) => change_in_database(&store, args, change).await?,
        Backend::Member(remote) => remote.change(args, change).await?,
    };

    let has_found = result.changed > 0 || result.left > 0 || result.repeated;
    if !has_found && !args.selection.id.is_empty() {
        return Err(not_found(&args.target.group));
    }
    render::change(args, change, &result);
    Ok(())
}

async fn change_in_database(
    store: &Store,
    args: &ChangeArgs,
    change: Change,
) -> Result<v1::ChangeLettersResponse, Failure> {
    let ChangeArgs { selection, reason, dry_run, .. } = args;
    if args.request_id.is_some() {
        return Err(needs_cluster("--request-id"));
    }

    let selected = store.count(selection).await?;
    let skipped = store.count_protected(selection).await?;
    let changed = match selected {
        0 => 0,
        _ if *dry_run => store.count_changeable(selection, change).await?,
        _ => store.change(selection, change, &actor(args.actor.as_ref()), reason).await?,
    };

    let left = selected.saturating_sub(changed + skipped);
    Ok(v1::ChangeLettersResponse { changed, left, skipped, ..Default::default() })
}

async fn open(target: &TargetArgs) -> Result<Backend, Failure> {
    Ok(match database_url(target)? {
        Some(url) => Backend::Database(Box::new(
            Box::pin(Store::open(&url, &target.group, &target.table)).await?,
        )),
        None => Backend::Member(Box::new(Box::pin(Remote::open(target)).await?)),
    })
}

/// `None` if the request goes to the cluster.
fn database_url(target: &TargetArgs) -> Result<Option<PostgresUrl>, Failure> {
    let is_named = target.database.is_some() || target.database_file.is_some();
    if target.cluster.is_named && !is_named {
        return Ok(None);
    }
    let Some(url) = DATABASE.find(target.database.as_ref(), target.database_file.as_deref())?
    else {
        return Ok(None);
    };

    // The variable of such a service may name a file or a driver that only the service has.
    let is_other_database =
        ["mysql", "mariadb", "sqlite"].iter().any(|scheme| url.expose().starts_with(scheme));
    if is_other_database && !is_named {
        return Ok(None);
    }

    let url = SinkUrl::parse(url.expose()).map_err(|mut failure| {
        if !is_named {
            failure.message.insert_str(0, "DATABASE_URL is not usable: ");
        }
        failure
    })?;
    url.check_table(&target.table)?;

    let SinkUrl::Postgres(url) = url else {
        return Err(Failure::usage("this command connects to PostgreSQL only")
            .next("omit the database, so that a running member does the work"));
    };
    Ok(Some(url))
}

fn needs_cluster(flag: &str) -> Failure {
    Failure::usage(format_args!("{flag} does not apply to a connection to the database"))
        .next("name the cluster instead, with --coordinators or --context")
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
