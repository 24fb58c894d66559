//! `tenure unfence`.

use clap::Args;

use crate::client::Cluster;
use crate::client::intent::{change, of};
use crate::client::operator::OperatorArgs;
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
    change(&cluster, &args.operator, of(&args.group, "fence", true)).await
}
