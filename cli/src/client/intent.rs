//! Sets and lifts intents.

use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::render::{intents, some_of};

pub(crate) fn of(group: &str, kind: &str, lift: bool) -> v1::ChangeIntentRequest {
    let (group, kind) = (group.to_owned(), kind.to_owned());
    v1::ChangeIntentRequest { group, kind, lift, ..v1::ChangeIntentRequest::default() }
}

pub(crate) async fn change(
    cluster: &Cluster,
    args: &OperatorArgs,
    request: v1::ChangeIntentRequest,
) -> Result<v1::OperatorResponse, Failure> {
    let request = v1::ChangeIntentRequest { context: Some(context(args)), ..request };
    cluster.change(Operator::change_intent, request).await
}

/// Names the intents of the given kinds that remain after one was lifted: they may still cover its subject.
pub(crate) async fn remaining(
    cluster: &Cluster,
    args: &OperatorArgs,
    group: &str,
    kinds: &[&str],
) -> Option<String> {
    if args.dry_run || !cluster.prints_tables() {
        return None;
    }

    // The change is applied, so a failed read must not fail the command.
    let overview = cluster.overview(group).await.ok()?;
    let remaining = overview.intents.iter().filter(|intent| kinds.contains(&intent.kind.as_str()));
    let names =
        some_of(remaining.map(|intent| format!("{} of {}", intent.kind, intents::subject(intent))));
    (!names.is_empty()).then(|| format!("still active: {names}"))
}
