//! Runs one coordinator node.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use tenure_coordinator::raft::{OpenError, StartRefused, StopReason};
use tenure_coordinator::settings::NodeSettings;
use tenure_coordinator::{Node, StartError};

use crate::error::{Failure, exit};
use crate::files;
use crate::render::line;
use crate::signals::asked_to_stop;

/// Run a coordinator node.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes: 0 stopped by a signal; 1 the node failed; 2 invalid settings; 6 the node was removed from the \
cluster; 7 the cluster was restored without this node; 9 the data directory is a copy or a second restore.

Examples:
  tenure serve --dev
  tenure serve --config /etc/tenure/node.toml --node 1")]
#[command(group(ArgGroup::new("start").required(true).multiple(true).args(["config", "dev"])))]
pub(crate) struct ServeArgs {
    /// Settings file (TOML).
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// Run a single node on 127.0.0.1:7400 with a temporary data directory.
    #[arg(long)]
    pub(crate) dev: bool,
    /// Overrides `node`: all nodes can then share one settings file, where `peers` has their addresses.
    #[arg(long, value_name = "ID")]
    pub(crate) node: Option<u64>,
    /// Overrides `client_listen`: IP:PORT that clients connect to. Port 0 picks a free one.
    #[arg(long)]
    pub(crate) listen: Option<String>,
    /// Overrides `client_advertised`: HOST:PORT advertised to clients.
    #[arg(long)]
    pub(crate) advertised: Option<String>,
    /// Overrides `raft_listen`: IP:PORT for the other nodes.
    #[arg(long)]
    pub(crate) raft_listen: Option<String>,
    /// Overrides `raft_advertised`: HOST:PORT advertised to the other nodes.
    #[arg(long)]
    pub(crate) raft_advertised: Option<String>,
    /// Overrides `data_dir`.
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Write logs as JSON lines.
    #[arg(long)]
    pub(crate) log_json: bool,
    /// Stops with the program that holds its standard input.
    #[arg(long, hide = true)]
    pub(crate) until_input_ends: bool,
}

pub(crate) async fn run(args: &ServeArgs) -> Result<(), Failure> {
    // Goes away with the process.
    let mut temporary = None;
    let mut settings = match &args.config {
        Some(file) => files::read_settings(file)?,
        // Where the other commands look when they are told nothing.
        None => NodeSettings {
            client_listen: NodeSettings::default().client_listen,
            // What its user writes to remembers the epochs of the last start.
            first_epoch: None,
            ..NodeSettings::dev()
        },
    };
    if args.dev && args.data_dir.is_none() {
        let folder = tempfile::tempdir()
            .map_err(|error| Failure::usage(format!("no temporary directory: {error}")))?;
        settings.data_dir = folder.path().join("node");
        temporary = Some(folder);
    }
    override_by_flags(&mut settings, args)?;
    settings.validate().map_err(|error| Failure::usage(error.to_string()))?;
    // From here on the signals end the program in order, also while it waits for the other founders.
    let (signals, has_starter) = (asked_to_stop(), args.until_input_ends);
    let asked = async {
        tokio::select! {
            () = signals => {}
            () = input_ends(), if has_starter => {}
        }
    };
    tokio::pin!(asked);
    let node = tokio::select! {
        () = &mut asked => return Ok(()),
        started = Node::start(settings) => started
            .map_err(|error| not_started(&error, args))?,
    };
    // Standard output may be the same stalled pipe as the log.
    let address = node.client_address();
    tokio::task::spawn_blocking(move || line(format_args!("serving clients at {address}")));
    let ended = tokio::select! {
        () = asked => None,
        reason = node.stopped() => Some(reason),
    };
    node.shutdown().await;
    drop(temporary);
    match ended {
        None | Some(StopReason::Shutdown) => Ok(()),
        Some(StopReason::Removed) => Err(Failure::new(
            exit::NODE_REMOVED,
            "this node was removed from the cluster: its ID and its data directory cannot be reused\n\
                      next: to have a node here again, add one with a new ID and a new, empty data_dir",
        )),
        Some(StopReason::Outdated) => Err(Failure::new(
            exit::NODE_OUTDATED,
            "the cluster has been restored, and this node's data predates the restore\n\
                      next: keep its data directory, which may hold later writes than the backup; to add the node to the restored \
                      cluster, give it a new, empty data_dir and start = \"join\"",
        )),
        Some(StopReason::Failed(reason)) => Err(Failure::failed(format!(
            "the node stopped: {reason}\nnext: docs/operate/troubleshooting.md, \"A node that stopped\""
        ))),
    }
}

fn not_started(error: &StartError, args: &ServeArgs) -> Failure {
    let duplicate = Failure::new(exit::NODE_DUPLICATE, error);

    match error {
        StartError::Open(OpenError::Refused(StartRefused::Copied { .. })) => {
            let config = args.config.clone().unwrap_or_else(|| "FILE".into());
            let flags = files::node_flags(&config, args.node, args.data_dir.as_deref());
            duplicate.next(format_args!(
                "if the original has been stopped since before the copy and stays stopped, run \
                 `tenure cluster confirm-move {flags}`; otherwise use the original, or replace the node (docs/operate/nodes.md)"
            ))
        }
        StartError::Open(OpenError::Refused(StartRefused::RestoredElsewhere { .. })) => duplicate.next(
            "keep this data directory; add this node to that cluster with a new, empty data_dir and start = \"join\", \
             or stop that cluster first",
        ),
        StartError::Settings(_)
        | StartError::Listen { .. }
        | StartError::Access(_)
        | StartError::SigningKey(_)
        | StartError::Open(_)
        | StartError::Reflection(_) => Failure::failed(error),
    }
}

fn override_by_flags(settings: &mut NodeSettings, args: &ServeArgs) -> Result<(), Failure> {
    let address = |flag: &str, text: &str| {
        text.parse().map_err(|error| {
            Failure::usage(format!(
                "--{flag} {text:?}: {error}: write IP:PORT, for example 127.0.0.1:7400"
            ))
        })
    };
    if let Some(node) = args.node {
        settings.node = node;
    }
    if let Some(text) = &args.listen {
        settings.client_listen = address("listen", text)?;
    }
    if let Some(text) = &args.raft_listen {
        settings.raft_listen = address("raft-listen", text)?;
    }
    if args.advertised.is_some() {
        settings.client_advertised.clone_from(&args.advertised);
    }
    if args.raft_advertised.is_some() {
        settings.raft_advertised.clone_from(&args.raft_advertised);
    }
    if let Some(folder) = &args.data_dir {
        settings.data_dir.clone_from(folder);
    }
    Ok(())
}

/// Reads standard input to its end.
async fn input_ends() {
    if let Err(error) = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await {
        tracing::debug!(%error, "standard input cannot be read");
    }
}
