//! Finds the dead letters and deferred records that a partition will read again after an offset reset.

use std::collections::HashMap;
use std::time::Instant;

use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::{Columns, Rows};
use tokio::sync::Mutex;

use crate::home::Home;
use crate::stored::deferred::Deferred;
use crate::stored::letter_table::LetterTable;

/// A row that names no record, and tells that the table of deferred records exists.
const MARKER: &str = "NULL, NULL, NULL";

/// The offset of the last stored record, by topic and partition index.
type Offsets = HashMap<(String, u32), NextOffset>;

/// The last result, and when its query was sent. Partitions that start together share one query.
#[derive(Default)]
pub(super) struct LastLetters(Mutex<(Option<Instant>, Offsets)>);

impl LastLetters {
    /// Earlier owners are fenced at this point, so they can add no later letter.
    pub(super) async fn of(
        &self,
        grant: &Grant,
        database: &impl Home,
        letters: Option<&LetterTable>,
        deferred: &Deferred,
    ) -> Result<Option<NextOffset>, SinkError> {
        let requested_at = Instant::now();
        let (queried_at, offsets) = &mut *self.0.lock().await;

        if *queried_at <= Some(requested_at) {
            let now = Instant::now();
            *offsets = query(database, letters, deferred).await?;
            *queried_at = Some(now);
        }
        Ok(offsets.get(&(grant.topic.to_string(), grant.partition.index.get())).copied())
    }
}

/// One statement reads both tables, because an operator may move a record between them.
async fn query(
    database: &impl Home,
    letters: Option<&LetterTable>,
    deferred: &Deferred,
) -> Result<Offsets, SinkError> {
    let with_letters = |query: String| match letters {
        Some(letters) => format!("{} UNION ALL {query}", letters.both.select_last()),
        None => query,
    };

    // A handoff waits for this, so the same query checks whether the optional table has been created.
    if !deferred.is_usable() {
        let check = format!("SELECT {MARKER} FROM ({}) AS usable", deferred.table.select_usable());
        let rows = database.query(&with_letters(check)).await?;
        let has_marker = rows.iter().any(|row| decode(row).is_none());
        if !has_marker || !deferred.check(database).await? {
            return Ok(offsets(&rows));
        }
    }
    Ok(offsets(&database.query(&with_letters(deferred.table.rows.select_last())).await?))
}

fn offsets(rows: &Rows) -> Offsets {
    let mut found: Vec<_> = rows.iter().filter_map(decode).collect();
    // Of two offsets of a partition, the later one stays in the map.
    found.sort_by_key(|(_, offset)| *offset);
    found.into_iter().collect()
}

fn decode(row: &Columns) -> Option<((String, u32), NextOffset)> {
    let [Some(topic), Some(index), Some(offset)] = row.as_slice() else { return None };
    Some(((topic.clone(), index.parse().ok()?), NextOffset::new(offset.parse().ok()?).ok()?))
}
