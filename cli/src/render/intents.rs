//! Intents as a table and as JSON.

use serde_json::{Value, json};
use tenure_proto::v1;

use crate::render::tables::partition_name;
use crate::render::{Table, length, line, or_dash};

pub(crate) fn json(intent: &v1::Intent) -> Value {
    json!({
        "kind": intent.kind,
        "of": subject(intent),
        "actor": intent.actor,
        "reason": intent.reason,
        "ends_in_ms": intent.ends_in_ms,
        "yields_to": intent.yields_to,
    })
}

/// Prints nothing where operators want nothing.
pub(crate) fn table(intents: &[v1::Intent], wide: bool) {
    if intents.is_empty() {
        return;
    }
    line("");
    let mut table =
        Table::new(&["INTENT", "OF", "BY", "REASON", "ENDS IN", "YIELDS TO"]).fit(wide, &[]);
    for intent in intents {
        table.row(vec![
            intent.kind.clone(),
            subject(intent),
            intent.actor.clone(),
            intent.reason.clone(),
            intent.ends_in_ms.map_or_else(|| "-".to_owned(), length),
            or_dash(&intent.yields_to),
        ]);
    }
    table.print();
}

pub(crate) fn subject(intent: &v1::Intent) -> String {
    let most = if intent.most > 0 { format!(", at most {}", intent.most) } else { String::new() };
    match (&intent.partition, &intent.label) {
        (Some(partition), _) => {
            let partition = partition_name(Some(partition), &intent.topic);
            let to = &intent.member;
            if to.is_empty() { partition } else { format!("{partition} to {to}") }
        }
        (None, Some(label)) => format!("label {}={}{most}", label.name, label.value),
        (None, None) if !intent.instance_id.is_empty() => {
            format!("instance {}{most}", intent.instance_id)
        }
        (None, None) if !intent.member.is_empty() => format!("member {}{most}", intent.member),
        (None, None) if !intent.topic.is_empty() => format!("topic {}", intent.topic),
        (None, None) => "all partitions".to_owned(),
    }
}
