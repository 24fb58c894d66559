//! The description of a service's conditions that members exchange through the coordinator.
//!
//! It is a JSON array with one object for each handler. Members of different releases read it. In a loan, an unreadable
//! description selects every record; among the event types, it protects none.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

use serde::{Deserialize, Serialize};
use tenure_sdk::model::TopicName;
use tenure_sdk::model::limits::{OVERSIZED_SELECTION, SELECTION_BYTES_MAX};

use crate::route::condition::Condition;
use crate::route::delivery::Delivery;
use crate::route::selector::{Selector, select};

/// The conditions of a member's handlers for one topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection(pub(super) Vec<Vec<Condition>>);

/// The sets give equal conditions one text, in whatever order they were written.
#[derive(Default, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Handler {
    /// A name or a pattern.
    topic: String,
    /// The values are hexadecimal.
    headers: BTreeSet<(String, BTreeSet<String>)>,
    fields: BTreeSet<(String, BTreeSet<String>)>,
}

/// Describes handlers by their topics and conditions.
pub(crate) fn describe<'a>(handlers: impl Iterator<Item = (&'a str, &'a [Condition])>) -> String {
    let handlers = BTreeSet::from_iter(handlers.map(|(topic, all)| Handler::new(topic, all)));
    if handlers.is_empty() {
        return String::new();
    }

    let text = serde_json::to_string(&handlers).expect("strings can be serialized");
    if text.len() <= SELECTION_BYTES_MAX {
        return text;
    }

    // Members with equal handlers still recognize each other.
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    format!("{OVERSIZED_SELECTION}{:016x}", hasher.finish())
}

impl Selection {
    pub(crate) fn parse(text: &str, topic: &TopicName) -> Self {
        Self(conditions_of(text, topic).unwrap_or_else(|| vec![Vec::new()]))
    }

    /// Reads declared event types; `None` if they are oversized.
    pub(crate) fn declared(text: &str, topic: &TopicName) -> Option<Self> {
        if text.is_empty() { Some(Self::default()) } else { conditions_of(text, topic).map(Self) }
    }

    pub(crate) fn selects(&self, record: &Delivery) -> bool {
        self.met_by(record).is_some()
    }

    /// The conditions of the first handler that selects `record`, each with only the value that matches.
    pub(crate) fn met_by(&self, record: &Delivery) -> Option<impl Iterator<Item = Condition>> {
        let holds = |condition: &Condition| condition.holds(record) == Ok(true);
        let all = self.0.iter().find(|all| all.iter().all(holds))?;
        Some(all.iter().flat_map(Condition::alternatives).filter(holds))
    }

    /// Whether it has a value that `earlier` lacks.
    pub(crate) fn adds_to(&self, earlier: &Self) -> bool {
        let mut values = self.0.iter().flatten().flat_map(Condition::alternatives);
        values.any(|value| !earlier.0.iter().flatten().any(|known| known.follows_from(&value)))
    }
}

fn conditions_of(text: &str, topic: &TopicName) -> Option<Vec<Vec<Condition>>> {
    let handlers: Vec<Handler> = serde_json::from_str(text).ok()?;
    let selectors = handlers.iter().map(|handler| Selector::parse(&handler.topic).ok());
    let selectors = selectors.collect::<Option<Vec<_>>>()?;

    select(&selectors, &[], topic).into_iter().map(|at| handlers[at].conditions()).collect()
}

impl Handler {
    fn new(topic: &str, conditions: &[Condition]) -> Self {
        let mut handler = Self { topic: topic.to_owned(), ..Self::default() };
        for condition in conditions.iter().cloned() {
            match condition {
                Condition::Header(name, values) => {
                    handler.headers.insert((name, values.iter().map(hex::encode).collect()))
                }
                Condition::Field(path, values) => {
                    handler.fields.insert((path, values.into_iter().collect()))
                }
            };
        }
        handler
    }

    fn conditions(&self) -> Option<Vec<Condition>> {
        let mut conditions = Vec::new();
        for (name, values) in &self.headers {
            let values = values.iter().map(hex::decode).collect::<Result<_, _>>().ok()?;
            conditions.push(Condition::Header(name.clone(), values));
        }

        let fields = self.fields.iter().cloned();
        conditions
            .extend(fields.map(|(path, values)| Condition::Field(path, Vec::from_iter(values))));
        Some(conditions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases read this text.
    const TEXT: &str = r#"[{"topic":"^ord","headers":[["type",["ff00"]]],"fields":[["a.b",["1"]]]},{"topic":"refunds","headers":[],"fields":[]}]"#;

    fn parse(text: &str, topic: &str) -> Vec<Vec<Condition>> {
        Selection::parse(text, &topic.parse().unwrap()).0
    }

    #[test]
    fn description_has_the_conditions_of_each_topic() {
        let header = Condition::Header("type".into(), vec![vec![0xff, 0]]);
        let conditions = [header, Condition::Field("a.b".into(), vec!["1".into()])];
        assert_eq!(describe([("refunds", &[][..]), ("^ord", &conditions)].into_iter()), TEXT);

        assert_eq!(parse(TEXT, "orders"), [conditions]);
        assert_eq!(parse(TEXT, "refunds"), [[]]);
        assert!(parse(TEXT, "other").is_empty());
    }

    #[test]
    fn equal_conditions_have_one_description_in_any_order() {
        let described = |pairs: &[(&str, &str)]| {
            let mut conditions = Vec::new();
            for (name, value) in pairs {
                Condition::Field((*name).into(), vec![(*value).into()]).add_to(&mut conditions);
                Condition::Header((*name).into(), vec![(*value).into()]).add_to(&mut conditions);
            }
            describe([("orders", &conditions[..])].into_iter())
        };

        let sorted = described(&[("op", "c"), ("type", "paid"), ("type", "sent")]);
        assert_eq!(
            described(&[("type", "sent"), ("op", "c"), ("type", "paid"), ("op", "c")]),
            sorted
        );
        assert_ne!(described(&[("op", "c"), ("type", "paid")]), sorted);
    }

    /// A group may have stored a description of 0.1.7, with names and values as they were written.
    #[test]
    fn unsorted_description_has_the_same_conditions() {
        let text =
            |fields: &str| format!(r#"[{{"topic":"orders","headers":[],"fields":{fields}}}]"#);
        let unsorted = text(r#"[["type",["sent","paid","sent"]],["op",["c"]]]"#);
        let sorted = text(r#"[["op",["c"]],["type",["paid","sent"]]]"#);

        assert_eq!(parse(&unsorted, "orders"), parse(&sorted, "orders"));
        assert_eq!(parse(&unsorted, "orders")[0].len(), 2);
    }

    #[test]
    fn oversized_or_unknown_description_selects_every_record() {
        let large = [Condition::Field("a".into(), vec!["x".repeat(SELECTION_BYTES_MAX)])];
        let digest = describe([("orders", &large[..])].into_iter());
        assert!(digest.len() < 100);

        for text in [digest, TEXT.replace("\"fields\"", "\"keys\":[],\"fields\"")] {
            assert_eq!(parse(&text, "orders"), [[]]);
        }
    }
}
