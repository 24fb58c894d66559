//! `tenure raise-epoch-floor`.

use clap::Args;
use serde_json::json;
use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::render::line;

/// Raise future epochs above those that the sinks saw from a previous cluster.
#[derive(Debug, Args)]
#[command(
    mut_arg("confirm", |arg| arg.hide(true)),
    after_help = "Examples:\n  tenure raise-epoch-floor 3680256000041867 -r 'cluster recreated'"
)]
pub(crate) struct FloorArgs {
    /// Highest epoch that any sink has seen. A sink reports it when it refuses an owner.
    pub(crate) floor: u64,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn run(args: &FloorArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request =
        v1::RaiseEpochFloorRequest { context: Some(context(&args.operator)), floor: args.floor };
    let response = cluster.change(Operator::raise_epoch_floor, request).await?;
    let json = json!({
        "request_id": response.request_id,
        "dry_run": args.operator.dry_run,
        "epoch_counter": response.epoch_counter,
        "index": response.index,
    });
    let would = if args.operator.dry_run {
        "dry run: the next epoch would be"
    } else {
        "the next epoch is"
    };
    cluster.print(json, || line(format_args!("{would} above {}", response.epoch_counter)));
    Ok(())
}
