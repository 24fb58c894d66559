//! Selects, lists and changes stored records for operators and for retries in code.

mod batch;
mod list;
mod reasons;
mod scan;
mod selection;

use std::str::FromStr;

use futures::future::BoxFuture;
use tenure_sdk::letters::wire;
use tenure_sdk::model::letters::REASON_BYTES_MAX;
use tenure_sdk::model::limits::NAME_BYTES_MAX;
use tenure_sdk::sink::BoxError;
use tenure_sdk::sink::rows::{Columns, Rows, text};

pub use self::list::Listing;
use crate::Tables;
use crate::change::OperatorChange;

/// A route to a service's database.
pub trait Database: Send + Sync {
    /// Runs statements that change no row, and returns their values as text.
    fn query<'a>(&'a self, query: &'a str) -> BoxFuture<'a, Result<Rows, BoxError>>;

    /// Takes the [resource](crate::letter_table::LetterTable::resource) of the group's letters under its next epoch.
    fn claim(&self) -> BoxFuture<'_, Result<Box<dyn Claim<'_> + '_>, BoxError>>;
}

/// The right to make one change, until a later claim fences it.
pub trait Claim<'a>: Send {
    /// Applies the change and commits.
    fn commit(self: Box<Self>, change: OperatorChange) -> BoxFuture<'a, Result<(), BoxError>>;
}

/// The stored records of one group, as one route sees them.
pub struct Store<'a> {
    pub database: &'a dyn Database,
    pub tables: &'a Tables,
    pub fence_table: String,
    pub disclosure: Disclosure,
    /// Whether the table of dead letters exists. Without it, selections are empty.
    pub has_letters: bool,
    /// The same for the table of deferred records.
    pub has_deferred: bool,
}

/// How much of a stored record a route returns. Matching sees no more, because repeated searches would reveal the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disclosure {
    /// Everything, for a caller that can read the tables anyway.
    Whole,
    /// What a service lets pass through the cluster. Long parts are cut, and URLs lose their secrets.
    Limited { has_reasons: bool, has_records: bool },
}

impl Store<'_> {
    /// Runs a query that returns one row.
    async fn row(&self, query: &str) -> Result<Columns, BoxError> {
        Ok(self.database.query(query).await?.pop().unwrap_or_default())
    }

    /// A time of the database that is later than that of every stored letter, and the database's name.
    async fn describe(&self) -> Result<(u64, String), BoxError> {
        let dialect = self.tables.dialect;
        let query = format!("SELECT {} + 1, {}", dialect.now_ms(), dialect.database_name());

        let row = self.row(&query).await?;
        Ok((column(&row, 0)?, text(&row, 1).unwrap_or_default().to_owned()))
    }
}

impl Disclosure {
    /// Whether `task` would reveal something about reasons that are withheld.
    #[must_use]
    pub fn withholds(self, task: &wire::LetterTask) -> bool {
        !self.has_reasons() && selection::examines_reasons(task)
    }

    const fn has_reasons(self) -> bool {
        matches!(self, Self::Whole | Self::Limited { has_reasons: true, .. })
    }

    const fn has_records(self) -> bool {
        matches!(self, Self::Whole | Self::Limited { has_records: true, .. })
    }

    /// `None` if reasons are whole.
    const fn reason_bytes_max(self) -> Option<usize> {
        match self {
            Self::Whole => None,
            Self::Limited { has_records: true, .. } => Some(REASON_BYTES_MAX),
            Self::Limited { has_records: false, .. } => Some(NAME_BYTES_MAX),
        }
    }
}

fn column<T: FromStr>(row: &Columns, at: usize) -> Result<T, BoxError> {
    let parsed = text(row, at).and_then(|value| value.parse().ok());
    parsed.ok_or_else(|| format!("column {at} of the response is missing or invalid").into())
}
