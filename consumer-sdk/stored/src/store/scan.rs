//! Reads selected rows along the primary key, in short queries between which handlers can use the connection.

use std::ops::ControlFlow;

use tenure_sdk::letters::wire;
use tenure_sdk::model::letters::BATCH_MAX;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::{Columns, text};

use super::reasons::{Filter, Reason};
use super::{Store, column};
use crate::dialect::{Dialect, USE_INDEX};

const ROWS_MAX: usize = 2_000;

/// What a scan reads.
#[derive(Clone)]
pub(super) struct Scan<'a> {
    /// The `FROM` and `WHERE` clauses.
    rows: String,
    /// The columns after the ID and the reason. `None` if only the IDs are needed.
    columns: Option<&'a str>,
    filter: Option<Filter>,
    order: Order,
}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// A row that a selection matches.
pub(super) struct Found {
    pub(super) id: String,
    pub(super) reason: Reason,
    /// The ID, the stored reason, and then the columns that the scan has requested.
    pub(super) row: Columns,
}

type Visit<'a> = &'a mut (dyn FnMut(Found) -> ControlFlow<()> + Send);

impl Scan<'_> {
    pub(super) const fn of_ids(rows: String, filter: Option<Filter>, order: Order) -> Self {
        Self { rows, columns: None, filter, order }
    }
}

impl Store<'_> {
    /// Visits all selected records in any order, including skipped ones.
    pub(super) async fn scan_all(
        &self,
        selection: &wire::LetterSelection,
        columns: &str,
        mut visit: impl FnMut(Found) + Send,
    ) -> Result<(), BoxError> {
        // The primary key orders the IDs of one group name only.
        let tables = match selection.deferred {
            true => vec![self.table_of(selection)],
            false => vec![&self.tables.letters.rows, &self.tables.letters.skipped],
        };
        let mut each = |found| {
            visit(found);
            ControlFlow::Continue(())
        };

        for table in tables {
            let scan = Scan {
                rows: self.candidates(table, selection),
                columns: Some(columns),
                filter: Filter::of(selection),
                order: Order::Ascending,
            };
            self.scan_by_id(&scan, "", &mut each).await.map(drop)?;
        }
        Ok(())
    }

    /// Visits the rows that follow `after_id`, so that those of each partition are in the order of their offsets.
    ///
    /// No index has the offsets, and as text, the ID `T/0/1000` precedes `T/0/998`. But the IDs of a partition that have
    /// the same length sort as their offsets do, in any collation. So this reads the primary key once for each length.
    pub(super) async fn scan_by_offset(
        &self,
        scan: Scan<'_>,
        mut after_id: &str,
        visit: Visit<'_>,
    ) -> Result<(), BoxError> {
        let mut next_length = match after_id.len() {
            0 => self.next_length(&scan, None).await?,
            length => Some(length),
        };

        while let Some(length) = next_length {
            let rows = format!("{} AND length(id) = {length}", scan.rows);
            if self.scan_by_id(&Scan { rows, ..scan.clone() }, after_id, visit).await?.is_break() {
                break;
            }

            next_length = self.next_length(&scan, Some(length)).await?;
            after_id = "";
        }
        Ok(())
    }

    async fn next_length(
        &self,
        scan: &Scan<'_>,
        after: Option<usize>,
    ) -> Result<Option<usize>, BoxError> {
        let (first, follows) = match scan.order {
            Order::Ascending => ("min", ">"),
            Order::Descending => ("max", "<"),
        };
        let bound = after.map(|length| format!(" AND length(id) {follows} {length}"));

        let query =
            format!("SELECT {first}(length(id)) {}{}", scan.rows, bound.unwrap_or_default());
        let row = self.row(&query).await?;
        Ok(text(&row, 0).map(str::parse).transpose()?)
    }

    async fn scan_by_id(
        &self,
        scan: &Scan<'_>,
        after_id: &str,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, BoxError> {
        let needs_reasons = scan.columns.is_some() || scan.filter.is_some();
        let reason = if needs_reasons { self.reason_column() } else { "NULL".to_owned() };
        let columns = format!("id, {reason}, {}", scan.columns.unwrap_or("NULL"));
        let limit = if needs_reasons { ROWS_MAX } else { BATCH_MAX };

        let mut last_id = after_id.to_owned();
        loop {
            let query = select_after(self.tables.dialect, scan, &columns, &last_id, limit);
            let rows = self.database.query(&query).await?;
            let is_last = rows.len() < limit;

            for row in rows {
                last_id = column(&row, 0)?;
                let found = Found { id: last_id.clone(), reason: self.reason(&row, 1)?, row };
                let is_selected =
                    scan.filter.as_ref().is_none_or(|filter| filter.selects(&found.reason));
                if is_selected && visit(found).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            if is_last {
                return Ok(ControlFlow::Continue(()));
            }
        }
    }

    pub(super) fn reason_column(&self) -> String {
        let dialect = self.tables.dialect;
        match self.disclosure.has_reasons() {
            true => dialect.hex(&dialect.utf8("reason")),
            false => "NULL".to_owned(),
        }
    }

    /// Decodes a [`Self::reason_column`].
    pub(super) fn reason(&self, row: &Columns, at: usize) -> Result<Reason, BoxError> {
        let stored = hex::decode(text(row, at).unwrap_or_default())?;
        Ok(Reason::new(&String::from_utf8_lossy(&stored), self.disclosure))
    }
}

fn select_after(
    dialect: Dialect,
    scan: &Scan<'_>,
    columns: &str,
    last_id: &str,
    limit: usize,
) -> String {
    // After a flood of letters, PostgreSQL still expects few, and would sort all of them for each query.
    let plan = match dialect {
        Dialect::Postgres => format!("{USE_INDEX}; "),
        Dialect::Mysql | Dialect::Sqlite => String::new(),
    };
    let (follows, direction) = match scan.order {
        Order::Ascending => (">", "ASC"),
        Order::Descending => ("<", "DESC"),
    };
    let bound = match last_id {
        "" => String::new(),
        id => format!(" AND id {follows} {}", dialect.text(id)),
    };

    format!("{plan}SELECT {columns} {}{bound} ORDER BY id {direction} LIMIT {limit}", scan.rows)
}
