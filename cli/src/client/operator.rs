//! What all operator requests share: the audit context and the summary of the response.

use clap::Args;
use serde_json::{Value, json};
use tenure_proto::v1;

use crate::client::{Cluster, QueryArgs, request_id};
use crate::render::tables::partition_name;
use crate::render::{Table, line, or_dash, shown};

/// Who asks and why. Logged with the change.
#[derive(Debug, Args)]
pub(crate) struct OperatorArgs {
    /// Reason to record with the change; 1 to 1024 bytes.
    #[arg(long, short = 'r')]
    pub(crate) reason: String,
    /// Operator name to record with the change. Default: the login name.
    #[arg(long, env = "TENURE_ACTOR")]
    pub(crate) actor: Option<String>,
    /// Show the effect without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Idempotency key: a request that is repeated with the same ID is applied once. Default: random.
    #[arg(long)]
    pub(crate) request_id: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Who asks: as told, or the user of this process.
pub(crate) fn actor(given: Option<&String>) -> String {
    let actor = given.cloned().or_else(|| std::env::var("USER").ok());
    actor.filter(|name| !name.is_empty()).unwrap_or_else(|| "unknown".to_owned())
}

pub(crate) fn context(args: &OperatorArgs) -> v1::OperatorContext {
    v1::OperatorContext {
        request_id: args.request_id.clone().unwrap_or_else(request_id),
        reason: args.reason.clone(),
        actor: actor(args.actor.as_ref()),
        dry_run: args.dry_run,
    }
}

fn evenness(found: &v1::Evenness) -> Value {
    json!({
        "least": found.least,
        "most": found.most,
        "within_topics": found.within_topics,
        "unowned": found.unowned,
        "far": found.far,
    })
}

pub(crate) fn operated(cluster: &Cluster, args: &OperatorArgs, response: &v1::OperatorResponse) {
    let moves: Vec<Value> = response
        .moves
        .iter()
        .map(|planned| {
            json!({
                "partition": partition_name(planned.partition.as_ref(), &planned.topic),
                "from": planned.from_member,
                "to": planned.to_member,
                "why": planned.why,
            })
        })
        .collect();
    let mut json = json!({
        "request_id": response.request_id,
        "dry_run": args.dry_run,
        "group_epoch": response.group_epoch,
        "index": response.index,
        "moves": moves,
        "yields": response.yields,
    });
    if let (Some(before), Some(after)) = (&response.before, &response.after) {
        json["evenness"] = json!({ "before": evenness(before), "after": evenness(after) });
    }
    cluster.print(json, || {
        if args.dry_run {
            line(format_args!(
                "dry run: {} partitions would move, nothing changed",
                response.moves.len()
            ));
        } else {
            // What moves by a later plan is not known yet.
            let moves = match response.moves.len() {
                0 => String::new(),
                count => format!(": {count} partitions move"),
            };
            line(format_args!(
                "request {} done at group epoch {}{moves}",
                response.request_id, response.group_epoch
            ));
        }
        if let (Some(before), Some(after)) = (&response.before, &response.after) {
            line(format_args!(
                "partitions per member: {} to {}, then {} to {}",
                before.least, before.most, after.least, after.most
            ));
            line(format_args!(
                "differences within topics, summed up: {}, then {}",
                before.within_topics, after.within_topics
            ));
            // Most groups know nothing of racks.
            if before.far + after.far > 0 {
                line(format_args!(
                    "partitions read from another rack: {}, then {}",
                    before.far, after.far
                ));
            }
        }
        for yields in &response.yields {
            line(shown(yields));
        }
        if !response.moves.is_empty() {
            let mut table = Table::new(&["PARTITION", "FROM", "TO", "WHY"]).fit(cluster.wide, &[]);
            for planned in &response.moves {
                table.row(vec![
                    partition_name(planned.partition.as_ref(), &planned.topic),
                    or_dash(&planned.from_member),
                    or_dash(&planned.to_member),
                    or_dash(&planned.why),
                ]);
            }
            table.print();
        }
    });
}
