//! Finds the dead letters and deferred records that a partition will read again after an offset reset.

use std::collections::HashMap;
use std::time::Instant;

use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::Columns;
use tokio::sync::Mutex;

use crate::deferred::Deferred;
use crate::home::Home;
use crate::letter_table::{LetterTable, RecordTable};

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
    let deferred = deferred.check(database).await?.then_some(&deferred.table.rows);
    let tables = letters.map(|letters| &letters.rows).into_iter().chain(deferred);
    let queries: Vec<_> = tables.map(RecordTable::select_last).collect();
    if queries.is_empty() {
        return Ok(Offsets::new());
    }

    let rows = database.query(&queries.join(" UNION ALL ")).await?;
    let mut found: Vec<_> = rows.iter().filter_map(decode).collect();
    // Of two offsets of a partition, the later one stays in the map.
    found.sort_by_key(|(_, offset)| *offset);
    Ok(found.into_iter().collect())
}

fn decode(row: &Columns) -> Option<((String, u32), NextOffset)> {
    let [Some(topic), Some(index), Some(offset)] = row.as_slice() else { return None };
    Some(((topic.clone(), index.parse().ok()?), NextOffset::new(offset.parse().ok()?).ok()?))
}
