//! `tenure unfence`.

use clap::Args;

use crate::client::Cluster;
use crate::client::intent::{Kind, change, of, remaining};
use crate::client::operator::{OperatorArgs, Outcome};
use crate::error::Failure;

/// Allow a fenced group to write again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure unfence billing -r 'restore finished'")]
pub(crate) struct UnfenceArgs {
    /// Name of the group.
    pub(crate) group: String,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn run(args: &UnfenceArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let response = change(&cluster, &args.operator, of(&args.group, Kind::Fence, true)).await?;

    let mut outcome = Outcome::new(&args.group, "unfenced");
    outcome.notes.extend(remaining(&cluster, &args.operator, &args.group, &[Kind::Pause]).await);
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}
