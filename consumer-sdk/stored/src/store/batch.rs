//! Retries, takes back or discards one batch of records.
//!
//! A retry only moves letters to the deferred records. The owner of each partition then deletes a row in the fenced
//! transaction of its handler, so a letter has one effect whichever process dies.

use std::ops::ControlFlow;

use tenure_sdk::letters::wire;
use tenure_sdk::model::letters::BATCH_MAX;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::text;
use tenure_sink_postgres::sql::identifier;

use super::reasons::Filter;
use super::scan::{Found, Order, Scan};
use super::{Store, column};
use crate::change::{Action, OperatorChange};
use crate::dialect::Dialect;
use crate::letter_table::RecordTable;

impl Store<'_> {
    /// Counts what a whole change would do, or commits one batch of it.
    ///
    /// # Errors
    ///
    /// If the batch has expired, or the database fails. It may then have committed.
    pub async fn change(
        &self,
        batch: &wire::LetterBatch,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        let selection = batch.selection.as_ref().ok_or("the request has no selection")?;
        let action = Action::of(batch, selection);

        let (as_of_unix_ms, database) = self.describe().await?;
        let result = if !self.has_table_of(selection) {
            wire::LetterBatchResult::default()
        } else if batch.dry_run {
            self.preview(action, selection).await?
        } else if as_of_unix_ms <= batch.expires_unix_ms {
            self.apply(action, selection, &batch.after_id).await?
        } else {
            return Err("the request has expired".into());
        };
        Ok(wire::LetterBatchResult { as_of_unix_ms, database, ..result })
    }

    /// Returns the IDs of some letters that follow `after_id`, in the order of a retry. Empty after the last one.
    ///
    /// # Errors
    ///
    /// If the database fails.
    pub async fn letters_after(&self, after_id: &str) -> Result<Vec<String>, BoxError> {
        let selection = wire::LetterSelection::default();
        let rows = self.candidates(&self.tables.letters.rows, &selection);
        self.next_ids(rows, &selection, Order::Ascending, after_id).await
    }

    /// Whether the partition of a letter will read its record again, so that a retry must leave it.
    ///
    /// # Errors
    ///
    /// If the database fails.
    pub async fn is_read_again(&self, id: &str) -> Result<bool, BoxError> {
        let rows = self.tables.letters.rows.with_ids(&[id.to_owned()]);
        let query = format!("SELECT 1 {rows} AND {}", self.is_left(Action::Retry));
        Ok(!self.database.query(&query).await?.is_empty())
    }

    async fn preview(
        &self,
        action: Action,
        selection: &wire::LetterSelection,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        let scope = &self.changeable(selection).scope;
        let is_left = self.is_left(action);
        let is_concerned = is_concerned(action, selection);
        let effect = format!(
            "CASE WHEN NOT ({is_concerned}) THEN 'none' WHEN NOT ({scope}) THEN 'skipped' WHEN {is_left} THEN 'left' END"
        );

        let mut result = wire::LetterBatchResult::default();
        let mut add = |effect: Option<&str>, count: u64| match effect {
            Some("skipped") => result.skipped += count,
            Some("left") => result.left += count,
            Some(_) => {}
            None => result.changed += count,
        };

        if Filter::of(selection).is_some() {
            self.scan_all(selection, &effect, |found| add(text(&found.row, 2), 1)).await?;
        } else {
            let rows = self.candidates(self.table_of(selection), selection);
            let query = format!("SELECT {effect}, count(*) {rows} GROUP BY 1");
            for row in self.database.query(&query).await? {
                add(text(&row, 0), column(&row, 1)?);
            }
        }
        Ok(result)
    }

    async fn apply(
        &self,
        action: Action,
        selection: &wire::LetterSelection,
        after_id: &str,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        // This fences a retry in code that has already read one of the letters, and a batch of a suspended member.
        let claim = self.database.claim().await?;

        let table = self.changeable(selection);
        let rows = format!(
            "{} AND {} AND NOT ({})",
            self.candidates(table, selection),
            is_concerned(action, selection),
            self.is_left(action)
        );
        let ids = self.next_ids(rows, selection, order_of(action), after_id).await?;
        if ids.is_empty() {
            return Ok(wire::LetterBatchResult::default());
        }

        claim.commit(OperatorChange { action, table: table.clone(), ids: ids.clone() }).await?;

        // An owner may have handled some of the records since they were selected.
        let changed = if action == Action::Undo {
            let returned = self.tables.letters.both.with_ids(&ids);
            column(&self.row(&format!("SELECT count(*) {returned}")).await?, 0)?
        } else {
            ids.len() as u64
        };
        let last_id = ids.get(BATCH_MAX - 1).cloned().unwrap_or_default();
        Ok(wire::LetterBatchResult { changed, last_id, ..Default::default() })
    }

    async fn next_ids(
        &self,
        rows: String,
        selection: &wire::LetterSelection,
        order: Order,
        after_id: &str,
    ) -> Result<Vec<String>, BoxError> {
        let mut ids = Vec::new();
        let mut collect = |found: Found| {
            ids.push(found.id);
            if ids.len() < BATCH_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };

        let scan = Scan::of_ids(rows, Filter::of(selection), order);
        self.scan_by_offset(scan, after_id, &mut collect).await?;
        Ok(ids)
    }

    /// A skipped record may have been handled by hand, so only its ID selects it for a change.
    fn changeable(&self, selection: &wire::LetterSelection) -> &RecordTable {
        if selection.ids.is_empty() && !selection.deferred {
            &self.tables.letters.rows
        } else {
            self.table_of(selection)
        }
    }

    /// The condition that a retry leaves a letter, because its partition will read the record again.
    fn is_left(&self, action: Action) -> String {
        if action != Action::Retry {
            return "1 = 0".to_owned();
        }

        // An ID starts with the 22 characters of its topic's ID.
        let group = self.tables.letters.rows.group.as_str();
        let parts = [group, "'/'", "substr(id, 1, 22)", "'/'", "partition_index"];
        let (fence, resource) = match self.tables.dialect {
            Dialect::Postgres => (identifier(&self.fence_table), parts.join(" || ")),
            Dialect::Mysql => (self.fence_table.clone(), format!("CONCAT({})", parts.join(", "))),
            Dialect::Sqlite => (self.fence_table.clone(), parts.join(" || ")),
        };

        // As a join, this could lose the index that orders a scan.
        format!(
            "coalesce((SELECT coalesce(next_offset, 0) FROM {fence} WHERE resource = {resource}), -1) \
             BETWEEN 0 AND record_offset"
        )
    }
}

/// The condition that `action` applies to a row. An undo leaves what a handler has deferred, unless an ID names it.
fn is_concerned(action: Action, selection: &wire::LetterSelection) -> &'static str {
    if action == Action::Undo && selection.ids.is_empty() { "attempts = 0" } else { "1 = 1" }
}

/// Owners work between two batches. Whenever a change stops, they must not have handled a record whose predecessor is
/// still a letter, or is one again.
const fn order_of(action: Action) -> Order {
    match action {
        Action::Retry | Action::MakeDue | Action::Discard => Order::Ascending,
        Action::Undo => Order::Descending,
    }
}
