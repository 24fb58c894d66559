//! What all operator requests share: the audit context and the summary of the response.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};
use tenure_model::limits::OPERATION_MOVES_MAX;
use tenure_proto::v1;

use crate::client::{Cluster, QueryArgs, request_id};
use crate::render::tables::partition_name;
use crate::render::{Table, count, line, now_ms, or_dash, shown, time};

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
    /// Token that a dry run printed. The change is refused if it would now do something else.
    /// For a reset or a replay, the token covers the targets, but not the counts.
    #[arg(long, value_name = "TOKEN", conflicts_with = "dry_run", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) confirm: Option<String>,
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
        confirm: args.confirm.clone().unwrap_or_default(),
    }
}

/// Prints how to apply a dry run, if it has returned a token.
pub(crate) fn print_confirm(token: &str) {
    if !token.is_empty() {
        line(format_args!(
            "to apply this unless it has become outdated, replace --dry-run with --confirm {}",
            shown(token)
        ));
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

/// What an operator request made true. It is printed as "SUBJECT is STATE".
pub(crate) struct Outcome {
    subject: String,
    state: String,
    /// Further lines of text.
    pub(crate) notes: Vec<String>,
    /// Further JSON keys.
    pub(crate) json: Value,
}

impl Outcome {
    pub(crate) fn new(subject: impl ToString, state: impl ToString) -> Self {
        Self {
            subject: subject.to_string(),
            state: state.to_string(),
            notes: Vec::new(),
            json: json!({}),
        }
    }

    /// Adds when an intent expires.
    pub(crate) fn lasting(mut self, lasts_ms: Option<u64>) -> Self {
        let end = lasts_ms.map(|lasts_ms| time(now_ms().saturating_add(lasts_ms)));
        self.state += &end
            .as_ref()
            .map_or_else(|| ", with no expiry".to_owned(), |end| format!(" until {end}"));
        self.json["expires_at"] = json!(end);
        self
    }

    pub(crate) fn print(
        &self,
        cluster: &Cluster,
        args: &OperatorArgs,
        response: &v1::OperatorResponse,
    ) {
        let mut json = self.json.clone();
        json["request_id"] = json!(response.request_id);
        json["dry_run"] = json!(args.dry_run);
        json["confirm"] = json!(response.confirm);
        json["group_epoch"] = json!(response.group_epoch);
        json["index"] = json!(response.index);
        json["yields"] = json!(response.yields);
        if let (Some(before), Some(after)) = (&response.before, &response.after) {
            json["evenness"] = json!({ "before": evenness(before), "after": evenness(after) });
        }

        cluster.print_rows(json, "moves", response.moves.iter().map(move_json), || {
            line(shown(&self.headline(args.dry_run, response.moves.len())));
            for note in self.notes.iter().chain(&response.yields) {
                line(shown(note));
            }
            if let (Some(before), Some(after)) = (&response.before, &response.after) {
                print_evenness(before, after);
            }
            print_moves(&response.moves, cluster.wide);
            print_confirm(&response.confirm);
        });
    }

    fn headline(&self, dry_run: bool, move_count: usize) -> String {
        let Self { subject, state, .. } = self;
        let bound = if move_count == OPERATION_MOVES_MAX { "at least " } else { "" };
        let moves = format!("{bound}{}", count(move_count, "partition"));

        match (dry_run, move_count) {
            (true, _) => {
                format!("dry run: {moves} would move, nothing changed; {subject} would be {state}")
            }
            // The moves of the next assignment are not known yet.
            (false, 0) => format!("{subject} is {state}"),
            (false, _) => format!("{subject} is {state}; {moves} affected"),
        }
    }
}

fn move_json(planned: &v1::PlannedMove) -> Value {
    json!({
        "partition": partition_name(planned.partition.as_ref(), &planned.topic),
        "from": planned.from_member,
        "to": planned.to_member,
        "why": planned.why,
    })
}

fn print_evenness(before: &v1::Evenness, after: &v1::Evenness) {
    line(format_args!(
        "partitions per member: {} to {}, then {} to {}",
        before.least, before.most, after.least, after.most
    ));
    line(format_args!(
        "imbalance within topics: {}, then {}",
        before.within_topics, after.within_topics
    ));
    if before.far + after.far > 0 {
        line(format_args!("partitions read from another rack: {}, then {}", before.far, after.far));
    }
}

fn print_moves(moves: &[v1::PlannedMove], wide: bool) {
    if moves.is_empty() {
        return;
    }

    let mut table = Table::new(&["PARTITION", "FROM", "TO", "WHY"]).fit(wide, &[]);
    for planned in moves {
        table.row(vec![
            partition_name(planned.partition.as_ref(), &planned.topic),
            or_dash(&planned.from_member),
            or_dash(&planned.to_member),
            or_dash(&planned.why),
        ]);
    }
    table.print_excerpt(wide);
}
