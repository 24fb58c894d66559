//! A service's deferred records, dead letters and outbox rows, which are part of its group's position.

use std::fmt;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use tenure_model::{GroupId, TopicName};
use tenure_proto::v1;
use tenure_sdk::sink::rows::text;
use tenure_stored::belongs_to;
pub(crate) use tenure_stored::deferred_table::TABLE as DEFERRED;
pub(crate) use tenure_stored::letter_table::TABLE as LETTERS;

use super::home::{Origin, check_home, suspect_copy};
use super::{Database, SinkUrl};
use crate::client::home::may_have_rows;
use crate::error::Failure;
use crate::input::address::{Address, Ways};
use crate::render::{complain, count};

const OUTBOX: &str = "tenure_outbox";

pub(crate) const DATABASE: Ways =
    Ways { argument: "--database", file: "--database-file", variable: "DATABASE_URL" };

/// The database of a command that also works without it.
#[derive(Debug, Args)]
pub(crate) struct DatabaseArgs {
    /// URL of the service's database, which holds its deferred records and dead letters. Default: DATABASE_URL.
    #[arg(long, value_name = "URL", conflicts_with = "database_file")]
    database: Option<Address>,
    /// File that holds the URL on one line.
    #[arg(long, value_name = "FILE")]
    database_file: Option<PathBuf>,
    /// Name of the fence table.
    #[arg(long, default_value = "tenure_fence")]
    table: String,
}

impl DatabaseArgs {
    /// Connects to the home of a group. `None` if the group can have no stored rows, or after a note that `subject` was
    /// not checked.
    pub(crate) async fn open(
        &self,
        id: &GroupId,
        group: &v1::DescribeGroupResponse,
        subject: &str,
    ) -> Result<Option<Database>, Failure> {
        if !may_have_rows(group) {
            return Ok(None);
        }

        let advice = "if the group is a service, pass its database with --database-file, --database or DATABASE_URL";
        let origin = Origin::of(self.database.as_ref(), self.database_file.as_deref());
        match self.connect(id, group, origin).await {
            Ok(None) => note_unchecked(subject, advice),
            // The variable may be meant for another program.
            Err(failure) if origin == Origin::Environment => {
                note_unchecked(
                    subject,
                    &format!("DATABASE_URL is not usable: {}", failure.message),
                );
            }
            connected => return connected,
        }
        Ok(None)
    }

    async fn connect(
        &self,
        id: &GroupId,
        group: &v1::DescribeGroupResponse,
        origin: Origin,
    ) -> Result<Option<Database>, Failure> {
        let address = DATABASE.find(self.database.as_ref(), self.database_file.as_deref())?;
        let Some(address) = address else { return Ok(None) };
        let url = SinkUrl::parse(address.expose())?;
        let name = origin.describe(&url);

        let database = url.open_to_read(&self.table).await?;
        check_home(&database, &name, &self.table, id, group, origin).await?;
        complain(format_args!("note: stored records are read from {name}"));

        // The caller only reads, and ignoring the right database after a restart would remove its protection.
        if let Some(doubt) = suspect_copy(&database, &name, group).await? {
            complain(format_args!("warning: {doubt}; check the URL"));
        }
        Ok(Some(database))
    }
}

impl Database {
    /// Whether it has a fence in `table`, or a stored row, under the name of `group`.
    pub(crate) async fn has_rows_of(&self, table: &str, group: &GroupId) -> Result<bool, Failure> {
        Ok(!Stored::count(self, group, &[]).await?.is_empty()
            || !self.resources(table, group).await?.is_empty())
    }
}

pub(crate) fn note_unchecked(subject: &str, advice: &str) {
    complain(format_args!("note: not checked: {subject}; {advice}"));
}

/// The numbers of a group's rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) deferred: u64,
    pub(crate) dead_letters: u64,
    pub(crate) outbox: u64,
}

impl Stored {
    /// Counts the records of `topics`, or of all topics if it is empty, and all outbox rows.
    pub(crate) async fn count(
        database: &Database,
        group: &GroupId,
        topics: &[TopicName],
    ) -> Result<Self, Failure> {
        let records = belongs_to(group, topics);
        Ok(Self {
            deferred: count_rows(database, DEFERRED, &records).await?,
            dead_letters: count_rows(database, LETTERS, &records).await?,
            outbox: count_rows(database, OUTBOX, &belongs_to(group, &[])).await?,
        })
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Fails if there are rows, or only warns if the operator leaves them on purpose.
    pub(crate) fn require_none(
        self,
        group: &GroupId,
        leaves_rows: bool,
        alternative: &str,
    ) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        if leaves_rows {
            complain(format_args!("warning: left in the database of {group}: {self}"));
            return Ok(());
        }

        let mut steps = Vec::new();
        if self.outbox > 0 {
            steps.push("run the service under this name until its outbox is empty");
        }
        if self.deferred + self.dead_letters > 0 {
            steps.push("retry or discard the records with `tenure letters`, also with --deferred");
        }
        let problem =
            format!("the database holds rows of {group} that would be left behind: {self}");
        Err(Failure::failed(problem).next(format_args!("{}; {alternative}", steps.join(", and "))))
    }

    pub(crate) fn json(self) -> Value {
        json!({ "deferred": self.deferred, "dead_letters": self.dead_letters, "outbox": self.outbox })
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            (self.deferred, "deferred record"),
            (self.dead_letters, "dead letter"),
            (self.outbox, "outbox row"),
        ];
        let present = kinds.into_iter().filter(|(number, _)| *number > 0);
        f.write_str(&Vec::from_iter(present.map(|(number, noun)| count(number, noun))).join(", "))
    }
}

/// Gives the dead letters and deferred records of `topics` to another group. It is safe to repeat.
pub(crate) async fn move_records(
    database: &Database,
    from: &GroupId,
    topics: &[TopicName],
    to: &GroupId,
) -> Result<(), Failure> {
    for (table, statement) in tenure_stored::transfer(from, topics, to) {
        if database.has_table(table).await? {
            database.query(&statement).await?;
        }
    }
    Ok(())
}

async fn count_rows(database: &Database, table: &str, condition: &str) -> Result<u64, Failure> {
    if !database.has_table(table).await? {
        return Ok(0);
    }
    let rows = database.query(&format!("SELECT count(*) FROM {table} WHERE {condition}")).await?;
    let number = rows.first().and_then(|row| text(row, 0)?.parse().ok());
    number.ok_or_else(|| Failure::failed(format_args!("cannot count the rows of {table}")))
}
