//! `tenure rebalance`.

use clap::Args;
use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, Outcome, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;

/// Spread each topic evenly over the members, or overrule a protection of rollouts.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure rebalance billing --dry-run -r 'added workers'\n  tenure rebalance billing --accept-release -r 'stricter validation'"
)]
pub(crate) struct RebalanceArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Remove all pins first.
    #[arg(long)]
    pub(crate) lift_pins: bool,
    /// Make at most this many moves, the most useful first. Default: no limit.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) moves_max: Option<u32>,
    /// Let a halted rollout continue. Its members are not new until the settled ones have left, for at most 30 minutes.
    #[arg(long, conflicts_with_all = ["lift_pins", "moves_max", "forget_types"])]
    pub(crate) accept_release: bool,
    /// Let members skip the event types of the last week for which they have no handler. Such records are not stored.
    #[arg(long, conflicts_with_all = ["lift_pins", "moves_max"])]
    pub(crate) forget_types: bool,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn run(args: &RebalanceArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    if args.accept_release || args.forget_types {
        return overrule(&cluster, args).await;
    }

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

async fn overrule(cluster: &Cluster, args: &RebalanceArgs) -> Result<(), Failure> {
    let request =
        v1::RolloutRequest { context: Some(context(&args.operator)), group: args.group.clone() };
    let (response, state) = if args.accept_release {
        (
            cluster.change(Operator::accept_release, request).await?,
            "free to finish its running rollout, if it has one",
        )
    } else {
        (
            cluster.change(Operator::forget_types, request).await?,
            "free to skip its recently added types",
        )
    };
    Outcome::new(&args.group, state).print(cluster, &args.operator, &response);
    Ok(())
}
