//! Reports the stored rows that this process does not serve. The coordinator knows whether another one does.

use std::collections::BTreeMap;

use anyhow::Result;
use tenure_sdk::model::TopicName;
use tenure_sdk::model::letters::SKIPPED_SUFFIX;
use tenure_sdk::report::StoredRows;
use tenure_sdk::sink::rows::text;

use crate::dialect::Dialect;
use crate::home::{Home, Transaction};
use crate::stored::OVERDUE_MS;
use crate::stored::{deferred_table, letter_table};
use crate::worker::Worker;
use crate::worker::backlog;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Table {
    Deferred,
    Letters,
    Outbox,
}

/// Never returns.
pub(crate) async fn monitor<X: Transaction>(worker: &Worker<X>) {
    if let Some(dialect) = X::Home::DIALECT {
        backlog::repeat_scan("count the rows of other groups", || report(worker, dialect)).await;
    }
}

async fn report<X: Transaction>(worker: &Worker<X>, dialect: Dialect) -> Result<()> {
    let mut found = BTreeMap::<_, StoredRows>::new();

    for table in [Table::Deferred, Table::Letters, Table::Outbox] {
        if worker.home.query(&dialect.select_usable(table.name(), &["SELECT"])).await?.is_empty() {
            continue;
        }

        for row in worker.home.query(&table.select_unserved(worker, dialect)).await? {
            let [group, topic] = [0, 1].map(|at| text(&row, at).unwrap_or_default().to_owned());
            // The query knows no patterns.
            let is_read = topic.parse().is_ok_and(|topic| worker.topic(&topic).is_ok());
            if is_read && table != Table::Outbox {
                continue;
            }

            let [count, overdue]: [u64; 2] =
                [2, 3].map(|at| text(&row, at).and_then(|text| text.parse().ok()).unwrap_or(0));

            // A topic's outbox and its records may be served by different members.
            let key = (group.clone(), topic.clone(), table == Table::Outbox && !topic.is_empty());
            let rows = found.entry(key).or_default();
            (rows.group, rows.topic, rows.overdue) = (group, topic, rows.overdue + overdue);
            match table {
                Table::Deferred => rows.deferred = count,
                Table::Letters => rows.dead_letters = count,
                Table::Outbox => rows.outbox = count,
            }
        }
    }
    worker.monitor.reporter.set_unserved(&Vec::from_iter(found.into_values()));
    Ok(())
}

impl Table {
    const fn name(self) -> &'static str {
        match self {
            Self::Deferred => deferred_table::TABLE,
            Self::Letters => letter_table::TABLE,
            Self::Outbox => "tenure_outbox",
        }
    }

    /// Returns the group, the topic if the group is the worker's, and the numbers of all and of overdue rows.
    fn select_unserved<X: Transaction>(self, worker: &Worker<X>, dialect: Dialect) -> String {
        let named = worker.routes.named();
        let served: Vec<_> = match self {
            Self::Deferred | Self::Letters => named.iter().map(TopicName::as_str).collect(),
            Self::Outbox => worker.outbox.topics().map(TopicName::as_str).collect(),
        };
        let is_overdue = match self {
            Self::Deferred => format!("due_ms < {} - {OVERDUE_MS}", dialect.now_ms()),
            Self::Letters => "1 = 0".to_owned(),
            Self::Outbox => format!("published_at < now() - interval '{OVERDUE_MS} ms'"),
        };

        // Names need no escaping.
        let (table, group, served) = (self.name(), &worker.group, served.join("', '"));
        let owner = format!("replace(group_name, '{SKIPPED_SUFFIX}', '')");
        format!(
            "SELECT {owner}, CASE WHEN {owner} = '{group}' THEN topic END, count(*), \
             count(CASE WHEN {is_overdue} THEN 1 END) FROM {table} \
             WHERE group_name NOT IN ('{group}', '{group}{SKIPPED_SUFFIX}') OR topic NOT IN ('{served}') GROUP BY 1, 2"
        )
    }
}
