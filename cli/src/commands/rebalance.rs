//! `tenure rebalance`.

use clap::Args;
use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, Outcome, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;

/// Spread each topic evenly over the members.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure rebalance billing --dry-run -r 'added workers'")]
pub(crate) struct RebalanceArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Remove all pins first.
    #[arg(long)]
    pub(crate) lift_pins: bool,
    /// Make at most this many moves, the most useful first. Default: no limit.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) moves_max: Option<u32>,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn run(args: &RebalanceArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = v1::RebalanceRequest {
        context: Some(context(&args.operator)),
        group: args.group.clone(),
        lift_pins: args.lift_pins,
        moves_max: args.moves_max.unwrap_or(0),
    };
    let response = cluster.change(Operator::rebalance, request).await?;
    let state = if response.moves.is_empty() {
        "unchanged: no move improves the balance"
    } else {
        "rebalanced"
    };
    Outcome::new(&args.group, state).print(&cluster, &args.operator, &response);
    Ok(())
}
