//! Finds the dead letters that a partition will read again after an offset reset.

use std::collections::HashMap;
use std::time::Instant;

use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::Columns;
use tokio::sync::Mutex;

use crate::home::Home;
use crate::letter_table::LetterTable;

/// The offset of the last dead letter, by topic and partition index.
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
        table: &LetterTable,
    ) -> Result<Option<NextOffset>, SinkError> {
        let requested_at = Instant::now();
        let (queried_at, offsets) = &mut *self.0.lock().await;

        if *queried_at <= Some(requested_at) {
            let now = Instant::now();
            *offsets =
                database.query(&table.select_last()).await?.iter().filter_map(decode).collect();
            *queried_at = Some(now);
        }
        Ok(offsets.get(&(grant.topic.to_string(), grant.partition.index.get())).copied())
    }
}

fn decode(row: &Columns) -> Option<((String, u32), NextOffset)> {
    let [Some(topic), Some(index), Some(offset)] = row.as_slice() else { return None };
    Some(((topic.clone(), index.parse().ok()?), NextOffset::new(offset.parse().ok()?).ok()?))
}
