//! Reads the reasons of selected letters, in short queries between which handlers can use the connection.

use std::ops::ControlFlow;

use tenure_sdk::letters::wire;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::{Columns, text};

use super::reasons::Reason;
use super::{Letters, column};
use crate::dialect::{Dialect, USE_INDEX};
use crate::home::{Home, Transaction};
use crate::stored::letter_table::RecordTable;

const ROWS_MAX: usize = 2_000;

/// A letter that a selection matches.
pub(super) struct Found {
    pub(super) id: String,
    pub(super) reason: Reason,
    /// The ID, the stored reason, and then the columns that the scan has requested.
    pub(super) row: Columns,
}

impl<X: Transaction> Letters<X> {
    /// Visits all selected letters, including skipped records.
    pub(super) async fn scan_all(
        &self,
        selection: &wire::LetterSelection,
        columns: &str,
        mut visit: impl FnMut(Found) + Send,
    ) -> Result<(), BoxError> {
        // The primary key orders the IDs of one group name only.
        let tables = match selection.deferred {
            true => vec![self.table_of(selection)],
            false => vec![&self.table.rows, &self.table.skipped],
        };

        for table in tables {
            let each = |found| {
                visit(found);
                ControlFlow::Continue(())
            };
            self.scan(table, selection, columns, "", each).await?;
        }
        Ok(())
    }

    /// Visits the selected letters of one table that follow `after_id`, in the order of their IDs.
    pub(super) async fn scan(
        &self,
        table: &RecordTable,
        selection: &wire::LetterSelection,
        columns: &str,
        after_id: &str,
        mut visit: impl FnMut(Found) -> ControlFlow<()> + Send,
    ) -> Result<(), BoxError> {
        // After a flood of letters, PostgreSQL still expects few, and would sort all of them for each query.
        let plan = match table.dialect {
            Dialect::Postgres => format!("{USE_INDEX}; "),
            Dialect::Mysql | Dialect::Sqlite => String::new(),
        };

        let mut last_id = after_id.to_owned();
        loop {
            let query = format!(
                "{plan}SELECT id, {}, {columns} {} AND id > {} ORDER BY id LIMIT {ROWS_MAX}",
                self.reason_column(),
                self.candidates(table, selection),
                table.dialect.text(&last_id)
            );
            let rows = self.worker.home.query(&query).await?;
            let is_last = rows.len() < ROWS_MAX;

            for row in rows {
                last_id = column(&row, 0)?;
                let found = Found { id: last_id.clone(), reason: self.reason(&row, 1)?, row };
                if found.reason.is_selected_by(selection) && visit(found).is_break() {
                    return Ok(());
                }
            }
            if is_last {
                return Ok(());
            }
        }
    }

    pub(super) fn reason_column(&self) -> String {
        let dialect = self.table.rows.dialect;
        if self.reports_reasons { dialect.hex(&dialect.utf8("reason")) } else { "NULL".to_owned() }
    }

    /// Decodes a [`Self::reason_column`].
    pub(super) fn reason(&self, row: &Columns, at: usize) -> Result<Reason, BoxError> {
        let stored = hex::decode(text(row, at).unwrap_or_default())?;
        Ok(Reason::new(&stored, self.reason_bytes_max()))
    }
}
