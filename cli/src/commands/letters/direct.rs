//! Stored records on a connection to PostgreSQL. Statements are unnamed, so they pass a pooler.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::GroupId;
use tenure_proto::v1;
use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{BoxError, describe};
use tenure_sink_postgres::closed::closed;
use tenure_sink_postgres::read_only::HONOR_READ_ONLY;
use tenure_sink_postgres::{PostgresUrl, sql, tables};
use tenure_stored::dialect::Dialect;
use tenure_stored::letter_table::LetterTable;
use tenure_stored::{self as stored, Claim, Database, Disclosure, OperatorChange, Store, Tables};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::{Change, ChangeArgs};
use crate::client::operator::actor;
use crate::error::Failure;
use crate::render::count;
use crate::sinks::stored::{DEFERRED, LETTERS};
use crate::sinks::words;

/// How long a change waits for a suspended retry in a service's process.
const PATIENCE: Duration = Duration::from_millis(500);

pub(super) struct Direct {
    client: Client,
    group: GroupId,
    fence: String,
    tables: Tables,
    has_letters: bool,
    has_deferred: bool,
}

/// The connection during one command.
struct Session<'a> {
    direct: &'a Direct,
    /// The request that the server's log gets with each batch. `None` for a list.
    change: Option<(&'a ChangeArgs, Change)>,
    /// Whether a commit has been sent.
    may_have_changed: AtomicBool,
}

impl Direct {
    pub(super) async fn open(
        url: &PostgresUrl,
        group: &GroupId,
        fence: &str,
    ) -> Result<Self, Failure> {
        let client = url.connect().await.map_err(|error| Failure::failed(describe(&error)))?;
        let query = format!(
            "SELECT to_regclass('{LETTERS}') IS NOT NULL, to_regclass('{DEFERRED}') IS NOT NULL"
        );
        let found = client.query_typed(&query, &[]).await.map_err(failed)?;

        let has_letters: bool = found[0].get(0);
        let has_deferred: bool = found[0].get(1);
        if !has_letters && !has_deferred {
            return Err(Failure::failed(format_args!("the database has no table {LETTERS}")).next(
                "check that the URL is that of the service, and that the service has started once",
            ));
        }

        Ok(Self {
            client,
            group: group.clone(),
            fence: fence.to_owned(),
            tables: Tables::new(Dialect::Postgres, group),
            has_letters,
            has_deferred,
        })
    }

    /// Whether the database has no fence of the group. False if the role cannot tell.
    pub(super) async fn lacks_group(&self) -> bool {
        let fence = sql::identifier(&self.fence);
        let query = format!("SELECT FROM {fence} WHERE starts_with(resource, $1) LIMIT 1");

        let prefix = format!("{}/", self.group);
        let found = self.client.query_typed(&query, &[(&prefix, Type::TEXT)]).await;
        found.is_ok_and(|rows| rows.is_empty())
    }

    pub(super) async fn list(
        &self,
        request: &v1::ListLettersRequest,
    ) -> Result<v1::ListLettersResponse, Failure> {
        self.session(None).store().list(request).await.map_err(Failure::failed)
    }

    pub(super) async fn change(
        &self,
        args: &ChangeArgs,
        change: Change,
        mut selection: v1::LetterSelection,
    ) -> Result<v1::ChangeLettersResponse, Failure> {
        let session = self.session(Some((args, change)));
        let mut batch = v1::LetterBatch {
            selection: Some(selection.clone()),
            discard: change == Change::Discard,
            undo: change == Change::Undo,
            dry_run: true,
            ..Default::default()
        };
        let v1::LetterBatchResult { changed, left, skipped, as_of_unix_ms, .. } =
            session.store().change(&batch).await.map_err(Failure::failed)?;

        let preview = v1::ChangeLettersResponse { changed, left, skipped, ..Default::default() };
        if args.dry_run || changed == 0 {
            return Ok(preview);
        }

        // Only services of 0.1.4 or earlier have used this database, and none has deferred a record.
        if change == Change::Retry && !self.has_deferred {
            self.create_deferred().await?;
        }

        // The operator has not seen the letters that arrive between two batches.
        if !selection.deferred {
            let until_ms = selection.until_unix_ms.unwrap_or(u64::MAX).min(as_of_unix_ms);
            selection.until_unix_ms = Some(until_ms);
        }
        batch.selection = Some(selection);
        batch.dry_run = false;
        batch.expires_unix_ms = u64::MAX;

        Ok(v1::ChangeLettersResponse { changed: session.run_batches(batch).await?, ..preview })
    }

    /// Fails in a database with a publication, because a logical replica would lack the new table.
    async fn create_deferred(&self) -> Result<(), Failure> {
        let next = "start the service with the current release, or have an administrator run what \
                    `tenure sink sql postgres` prints";

        let publications = self.client.query_typed("SELECT FROM pg_publication", &[]).await;
        if !publications.map_err(failed)?.is_empty() {
            let cause = format!("the database has a publication, and no table {DEFERRED}");
            return Err(Failure::failed(cause).next(next));
        }

        let script = closed(tables::DEFERRED);
        self.client.batch_execute(&script).await.map_err(|error| failed(error).next(next))
    }

    const fn session<'a>(&'a self, change: Option<(&'a ChangeArgs, Change)>) -> Session<'a> {
        Session { direct: self, change, may_have_changed: AtomicBool::new(false) }
    }
}

impl Session<'_> {
    fn store(&self) -> Store<'_> {
        let Direct { tables, fence, has_letters, has_deferred, .. } = self.direct;
        Store {
            database: self,
            tables,
            fence_table: fence.clone(),
            disclosure: Disclosure::Whole,
            has_letters: *has_letters,
            has_deferred: *has_deferred,
        }
    }

    /// Returns the number of changed rows. After an error, closing the connection rolls back the last batch.
    async fn run_batches(&self, mut batch: v1::LetterBatch) -> Result<u64, Failure> {
        let mut changed = 0;
        loop {
            let result = match self.store().change(&batch).await {
                Ok(result) => result,
                Err(error) if self.may_have_changed.load(Ordering::Relaxed) => {
                    return Err(Failure::unknown(error)
                        .next("some records may have changed; repeat the command to continue"));
                }
                Err(error) => return Err(Failure::failed(error)),
            };

            changed += result.changed;
            if result.last_id.is_empty() {
                return Ok(changed);
            }
            batch.after_id = result.last_id;
        }
    }

    fn log_entry(&self, record_count: u64) -> String {
        let (args, change) = self.change.expect("only a change commits");
        let verb = match change {
            Change::Retry => "retries",
            Change::Undo => "takes back",
            Change::Discard => "discards",
        };

        let actor = actor(args.actor.as_ref());
        let records = count(record_count, args.noun(change));
        format!(
            "tenure letters: {actor} {verb} {records} of {}: {:?}",
            self.direct.group, args.reason
        )
    }
}

impl Database for Session<'_> {
    fn query<'a>(&'a self, query: &'a str) -> BoxFuture<'a, Result<Rows, BoxError>> {
        Box::pin(async move {
            let mut rows = Rows::new();
            for message in
                self.direct.client.simple_query(query).await.map_err(|error| words(&error))?
            {
                if let SimpleQueryMessage::Row(row) = message {
                    rows.push((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect());
                }
            }
            Ok(rows)
        })
    }

    fn claim(&self) -> BoxFuture<'_, Result<Box<dyn Claim<'_> + '_>, BoxError>> {
        Box::pin(async move {
            let resource = LetterTable::resource(&self.direct.group);
            let fence = sql::Fence::new(&self.direct.fence);
            let take = fence.register(&resource, None, "tenure-letters", PATIENCE);

            let limit = "SET LOCAL statement_timeout = '5 min'";
            self.query(&format!("{}; {HONOR_READ_ONLY}; {limit}; {take}", sql::BEGIN)).await?;
            Ok(Box::new(self) as Box<dyn Claim<'_>>)
        })
    }
}

impl<'a> Claim<'a> for &'a Session<'_> {
    fn commit(self: Box<Self>, change: OperatorChange) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let Direct { client, tables, .. } = self.direct;
            let entry = self.log_entry(change.record_count());
            self.query(&tables.statements(&stored::Change::Operator(change)).join("; ")).await?;

            let note = "SELECT set_config('tenure.entry', $1, true)";
            client
                .query_typed(note, &[(&entry, Type::TEXT)])
                .await
                .map_err(|error| words(&error))?;

            self.may_have_changed.store(true, Ordering::Relaxed);
            let commit =
                "DO $$ BEGIN RAISE LOG '%', current_setting('tenure.entry'); END $$; COMMIT";
            self.query(commit).await.map(drop)
        })
    }
}

fn failed(error: tokio_postgres::Error) -> Failure {
    Failure::failed(words(&error))
}
