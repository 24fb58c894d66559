//! Retries or discards one batch of letters.
//!
//! A retry only moves them to the deferred records. The owner of each partition then deletes a row in the fenced transaction
//! of its handler, so a letter has one effect whichever process dies.

use std::ops::ControlFlow;

use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::letters::wire;
use tenure_sdk::model::Epoch;
use tenure_sdk::model::letters::BATCH_MAX;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::text;
use tenure_sink_postgres::sql::identifier;

use super::scan::Found;
use super::selection::depends_on_reasons;
use super::{Letters, column};
use crate::dialect::Dialect;
use crate::home::{Home, Transaction, take_over};
use crate::stored::letter_table::{LetterTable, RecordTable};

impl<X: Transaction> Letters<X> {
    pub(super) async fn change(
        &self,
        batch: &wire::LetterBatch,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        let selection = batch.selection.as_ref().ok_or("the request has no selection")?;
        if !batch.discard {
            self.deferred().require(&self.worker.home).await?;
        }

        let as_of_unix_ms = self.as_of_ms().await?;
        let result = if batch.dry_run {
            self.preview(batch, selection).await?
        } else if as_of_unix_ms <= batch.expires_unix_ms {
            self.apply(batch, selection).await?
        } else {
            return Err("the request has expired".into());
        };
        Ok(wire::LetterBatchResult { as_of_unix_ms, ..result })
    }

    async fn preview(
        &self,
        batch: &wire::LetterBatch,
        selection: &wire::LetterSelection,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        let scope = &self.changeable(selection).scope;
        let is_left = self.is_left(batch, selection);
        let effect =
            format!("CASE WHEN NOT ({scope}) THEN 'skipped' WHEN {is_left} THEN 'left' END");

        let mut result = wire::LetterBatchResult::default();
        let mut add = |effect: Option<&str>, count: u64| match effect {
            Some("skipped") => result.skipped += count,
            Some(_) => result.left += count,
            None => result.changed += count,
        };

        if depends_on_reasons(selection) {
            self.scan_all(selection, &effect, |found| add(text(&found.row, 2), 1)).await?;
        } else {
            let rows = self.candidates(self.table_of(selection), selection);
            for row in self
                .worker
                .home
                .query(&format!("SELECT {effect}, count(*) {rows} GROUP BY 1"))
                .await?
            {
                add(text(&row, 0), column(&row, 1)?);
            }
        }
        Ok(result)
    }

    async fn apply(
        &self,
        batch: &wire::LetterBatch,
        selection: &wire::LetterSelection,
    ) -> Result<wire::LetterBatchResult, BoxError> {
        // This fences a retry in code that has already read one of the letters, and a batch of a suspended member.
        let grant = self.next_grant().await?;
        let sink = self.worker.home.as_sink().ok_or("the service has no database")?;
        let (mut writer, resume) = Box::pin(take_over(sink, &grant)).await?;

        let table = self.changeable(selection);
        let ids = self.next_ids(batch, selection).await?;
        if ids.is_empty() {
            return Ok(wire::LetterBatchResult::default());
        }

        let statements = match (batch.discard, selection.deferred) {
            (true, _) => vec![table.delete(&ids)],
            (false, true) => vec![self.deferred().table.make_due(&ids)],
            (false, false) => self.deferred().table.take_letters(table, &ids),
        };
        self.write(&grant, &mut writer, statements, resume).await?;
        self.deferred().note_change();

        let last_id = ids.get(BATCH_MAX - 1).cloned().unwrap_or_default();
        Ok(wire::LetterBatchResult { changed: ids.len() as u64, last_id, ..Default::default() })
    }

    async fn next_ids(
        &self,
        batch: &wire::LetterBatch,
        selection: &wire::LetterSelection,
    ) -> Result<Vec<String>, BoxError> {
        let is_left = format!("CASE WHEN {} THEN 1 END", self.is_left(batch, selection));
        let mut ids = Vec::new();
        let collect = |found: Found| {
            if text(&found.row, 2).is_none() {
                ids.push(found.id);
            }
            if ids.len() < BATCH_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };

        self.scan(self.changeable(selection), selection, &is_left, &batch.after_id, collect)
            .await?;
        Ok(ids)
    }

    /// A skipped record may have been handled by hand, so only its ID selects it for a change.
    fn changeable(&self, selection: &wire::LetterSelection) -> &RecordTable {
        if selection.ids.is_empty() && !selection.deferred {
            &self.table.rows
        } else {
            self.table_of(selection)
        }
    }

    /// The condition that a retry leaves a letter, because its partition will read the record again.
    fn is_left(&self, batch: &wire::LetterBatch, selection: &wire::LetterSelection) -> String {
        if batch.discard || selection.deferred {
            return "1 = 0".to_owned();
        }

        // An ID starts with the 22 characters of its topic's ID.
        let parts = ["'/'", "substr(id, 1, 22)", "'/'", "partition_index"];
        let group = &self.table.rows.group;
        let resource = match self.table.rows.dialect {
            Dialect::Mysql => format!("CONCAT({group}, {})", parts.join(", ")),
            Dialect::Postgres | Dialect::Sqlite => format!("{group} || {}", parts.join(" || ")),
        };
        format!(
            "EXISTS (SELECT 1 FROM {} WHERE resource = {resource} AND coalesce(next_offset, 0) <= record_offset)",
            self.fence_table()
        )
    }

    /// The next epoch of the resource that guards the group's letters.
    async fn next_grant(&self) -> Result<Grant, BoxError> {
        let resource = LetterTable::resource(&self.worker.group);
        let query = format!(
            "SELECT coalesce(max(epoch), 0) + 1 FROM {} WHERE resource = {}",
            self.fence_table(),
            self.table.rows.dialect.text(&resource)
        );
        let row = self.row(&query).await?;
        Ok(Grant::external(Resource::named(&resource)?, Epoch::new(column(&row, 0)?)?))
    }

    fn fence_table(&self) -> String {
        let table = self.worker.home.fence_table();
        match self.table.rows.dialect {
            Dialect::Postgres => identifier(&table),
            Dialect::Mysql | Dialect::Sqlite => table,
        }
    }
}
