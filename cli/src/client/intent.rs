//! Sets and lifts intents.

use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, context, operated};
use crate::client::{Cluster, Operator};
use crate::error::Failure;

pub(crate) fn of(group: &str, kind: &str, lift: bool) -> v1::ChangeIntentRequest {
    let (group, kind) = (group.to_owned(), kind.to_owned());
    v1::ChangeIntentRequest { group, kind, lift, ..v1::ChangeIntentRequest::default() }
}

pub(crate) async fn change(
    cluster: &Cluster,
    args: &OperatorArgs,
    request: v1::ChangeIntentRequest,
) -> Result<(), Failure> {
    let request = v1::ChangeIntentRequest { context: Some(context(args)), ..request };
    let response = cluster.change(Operator::change_intent, request).await?;
    operated(cluster, args, &response);
    Ok(())
}
