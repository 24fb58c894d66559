//! Sets and lifts intents.

use std::fmt;

use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, context};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::render::{intents, some_of};

/// The kinds of intents. The protocol carries their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Fence,
    Pin,
    Freeze,
    Pause,
    Drain,
    Cordon,
    Cap,
}

impl Kind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Fence => "fence",
            Self::Pin => "pin",
            Self::Freeze => "freeze",
            Self::Pause => "pause",
            Self::Drain => "drain",
            Self::Cordon => "cordon",
            Self::Cap => "cap",
        }
    }

    /// Whether this is the kind of `intent`.
    pub(crate) fn is_of(self, intent: &v1::Intent) -> bool {
        intent.kind == self.as_str()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

pub(crate) fn of(group: &str, kind: Kind, lift: bool) -> v1::ChangeIntentRequest {
    let (group, kind) = (group.to_owned(), kind.to_string());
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
    kinds: &[Kind],
) -> Option<String> {
    if args.dry_run || !cluster.prints_tables() {
        return None;
    }

    // The change is applied, so a failed read must not fail the command.
    let overview = cluster.overview(group).await.ok()?;
    let remaining =
        overview.intents.iter().filter(|intent| kinds.iter().any(|kind| kind.is_of(intent)));
    let names =
        some_of(remaining.map(|intent| format!("{} of {}", intent.kind, intents::subject(intent))));
    (!names.is_empty()).then(|| format!("still active: {names}"))
}
