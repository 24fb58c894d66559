//! `tenure cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tenure_coordinator::NodeSettings;

use crate::client::QueryArgs;
use crate::error::Failure;
use crate::files::{self, node_flags};
use crate::input::time::milliseconds;

/// Show or change the coordinator nodes, settings and backups.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes of the status: 0 healthy; 1 no node responds; 4 a node is down or has another problem; 5 there is no \
majority or no Raft leader.

Examples:
  tenure cluster")]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ClusterCommand>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the nodes, the leader and replication progress (default subcommand).
    #[command(after_help = "Examples:\n  tenure cluster status")]
    Status,
    /// Add a non-voting node, or update the addresses of a node.
    #[command(
        after_help = "Examples:\n  tenure cluster add-learner 4 --raft-address n4:7401 --client-address n4:7400 -r 'new host'"
    )]
    AddLearner(AddLearnerArgs),
    /// Make a learner a voter once it has caught up.
    #[command(after_help = "Examples:\n  tenure cluster promote 4 -r 'replaces node 3'")]
    Promote(NodeArgs),
    /// Remove a node.
    #[command(after_help = "Examples:\n  tenure cluster remove 3 -r 'host retired'")]
    Remove(NodeArgs),
    /// Transfer Raft leadership to another voter.
    #[command(after_help = "Examples:\n  tenure cluster transfer --to 2 -r 'restarting node 1'")]
    Transfer(TransferArgs),
    /// Show or change the cluster settings.
    #[command(after_help = "\
Examples:
  tenure cluster settings
  tenure cluster settings ttl_ms=8s -r 'faster takeover'")]
    Settings(SettingsArgs),
    /// Write a backup of the running cluster. It contains no keys.
    #[command(after_help = "Examples:\n  tenure cluster backup tenure.backup")]
    Backup(FileArgs),
    /// Verify the checksum of a backup and summarize its contents.
    #[command(after_help = "Examples:\n  tenure cluster verify tenure.backup")]
    Verify(FileArgs),
    /// Restore a backup into one node's empty data directory. The other nodes then join it.
    #[command(after_help = "Examples:\n  tenure cluster restore tenure.backup --config node.toml")]
    Restore(RestoreArgs),
    /// Rebuild the cluster from one stopped node after the permanent loss of a majority.
    #[command(after_help = "Examples:\n  tenure cluster recover --config node.toml")]
    Recover(ConfigArgs),
    Migrate(super::migrate::MigrateArgs),
    /// Confirm that a copied data directory replaces its original. Run it while the node is stopped.
    #[command(after_help = "\
The copy must have been made after the node last ran, and the original must never start again.

Examples:
  tenure cluster confirm-move --config node.toml")]
    ConfirmMove(ConfigArgs),
}

#[derive(Debug, Args)]
pub(crate) struct FileArgs {
    /// The backup.
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup.
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) node: ConfigArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Settings file of the node, as for `tenure serve`.
    #[arg(long)]
    pub(crate) config: PathBuf,
    /// Overrides `node`, as for `tenure serve`.
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Overrides `data_dir`, as for `tenure serve`.
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

impl ConfigArgs {
    pub(crate) fn settings(&self) -> Result<NodeSettings, Failure> {
        let mut settings = files::read_settings(&self.config)?;
        settings.node = self.node.unwrap_or(settings.node);
        settings.data_dir = self.data_dir.clone().unwrap_or(settings.data_dir);
        Ok(settings)
    }

    /// The command that starts this node.
    pub(crate) fn serve_command(&self) -> String {
        format!("tenure serve {}", node_flags(&self.config, self.node, self.data_dir.as_deref()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Settings to change atomically. A duration can have a unit, as in ttl_ms=8s.
    #[arg(value_name = "NAME=VALUE", requires = "reason", value_parser = setting)]
    pub(crate) changes: Vec<(String, u64)>,
    /// Reason to record with the change; 1 to 1024 bytes.
    #[arg(long, short = 'r')]
    pub(crate) reason: Option<String>,
    /// Operator name to record with the change. Default: the login name.
    #[arg(long, env = "TENURE_ACTOR")]
    pub(crate) actor: Option<String>,
    /// Validate the changes without applying them.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn setting(text: &str) -> Result<(String, u64), String> {
    let usage = || "write NAME=VALUE, for example ttl_ms=8000".to_owned();
    let (name, value) = text.split_once('=').ok_or_else(usage)?;
    // As the settings file names it.
    let name = name.strip_prefix("cluster_settings.").unwrap_or(name);
    let value = if name.ends_with("_ms") {
        milliseconds(value)?
    } else {
        value.parse().map_err(|_| usage())?
    };
    Ok((name.to_owned(), value))
}

/// Who changes the cluster, and why. Logged with the change.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Reason to record with the change; 1 to 1024 bytes.
    #[arg(long, short = 'r')]
    pub(crate) reason: String,
    /// Operator name to record with the change. Default: the login name.
    #[arg(long, env = "TENURE_ACTOR")]
    pub(crate) actor: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct AddLearnerArgs {
    /// ID of the node. Never reuse the ID of a removed node.
    pub(crate) node: u64,
    /// HOST:PORT for the other nodes.
    #[arg(long)]
    pub(crate) raft_address: String,
    /// HOST:PORT for members and operators.
    #[arg(long)]
    pub(crate) client_address: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Id of the node; `tenure cluster` lists them.
    pub(crate) node: u64,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// ID of the new leader. Default: the most up-to-date voter.
    #[arg(long)]
    pub(crate) to: Option<u64>,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
}
