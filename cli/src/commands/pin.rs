//! Commands that tie a partition to a member.

use clap::Args;
use tenure_proto::v1;

use crate::client::intent::{change, of};
use crate::client::lookup::find_partition;
use crate::client::operator::{OperatorArgs, context, operated};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::input::time::duration_ms;

/// Move a partition to a member and pin it there.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure move billing orders/7 --to worker-2 --for 2h -r 'hot partition'"
)]
pub(crate) struct MoveArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partition, as TOPIC/INDEX.
    pub(crate) partition: String,
    /// Receiving member; `tenure members GROUP` lists them.
    #[arg(long, value_name = "MEMBER")]
    pub(crate) to: String,
    /// Duration of the pin, such as 2h. Default: until the partition is moved or unpinned.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    pub(crate) lasts_ms: Option<u64>,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

/// Remove the pin of a partition.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure unpin billing orders/7 -r 'load is normal'")]
pub(crate) struct UnpinArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partition, as TOPIC/INDEX.
    pub(crate) partition: String,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn move_partition(args: &MoveArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    let request = v1::MoveRequest {
        context: Some(context(&args.operator)),
        group: args.group.clone(),
        partition: Some(find_partition(&group, &args.partition)?),
        to_member: args.to.clone(),
        lasts_ms: args.lasts_ms.unwrap_or(0),
    };
    let response = cluster.change(Operator::r#move, request).await?;
    operated(&cluster, &args.operator, &response);
    Ok(())
}

pub(crate) async fn unpin(args: &UnpinArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    let request = v1::ChangeIntentRequest {
        partition: Some(find_partition(&group, &args.partition)?),
        ..of(&args.group, "pin", true)
    };
    change(&cluster, &args.operator, request).await
}
