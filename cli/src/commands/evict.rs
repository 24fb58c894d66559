//! `tenure evict`.

use clap::Args;
use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, Outcome, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;

/// Remove a dead member without waiting for its lease to expire.
#[derive(Debug, Args)]
#[command(after_help = "\
If the process is still running and connected, it is notified and stops. Sinks refuse its writes once a new owner \
has registered, or after `tenure fence`. If the group's takeover mode is 'lease', stop the process or its host first.

Examples:
  tenure evict billing worker-2 -r 'host is powered off'")]
pub(crate) struct EvictArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Member; `tenure members GROUP` lists them.
    #[arg(required_unless_present = "former_owners")]
    pub(crate) member: Option<String>,
    /// Evict all owners from before a cluster restore, without waiting for their leases to expire.
    #[arg(long, conflicts_with = "member")]
    pub(crate) former_owners: bool,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

pub(crate) async fn run(args: &EvictArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = v1::EvictRequest {
        context: Some(context(&args.operator)),
        group: args.group.clone(),
        member: args.member.clone().unwrap_or_default(),
        former_owners: args.former_owners,
    };
    let response = cluster.change(Operator::evict, request).await;

    let member = args.member.as_deref().unwrap_or("every owner from before the restore");
    let response = cluster.suggest_member(response, &args.group, member).await?;
    Outcome::new(member, format!("evicted from {}", args.group)).print(
        &cluster,
        &args.operator,
        &response,
    );
    Ok(())
}
