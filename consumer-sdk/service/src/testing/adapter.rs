//! The conformance checks of an adapter.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail, ensure};
use futures::future::{FutureExt, LocalBoxFuture};
use tenure_sink_postgres::Driver;
use tokio::time::timeout;

use super::Drill;
use crate::adapter::{Adapter, BoxError, ErrorClass, PoolDriver, ServerError, Tx};
use crate::api::message::Message;
use crate::api::service::Service;
use crate::home::placeholder;
use crate::outbox::publish::Publish;
use crate::route::rejection::{reject, retry_after};
use crate::settings::Settings;

const GROUP: &str = "adapter-check";
const CHECK_MAX: Duration = Duration::from_secs(120);

/// `TRUNCATE` also fails if an earlier check has left a transaction open.
const RESET: &str = "CREATE TABLE IF NOT EXISTS tenure_adapter_check (id int NOT NULL UNIQUE DEFERRABLE INITIALLY DEFERRED); \
    SET LOCAL lock_timeout = '8s'; TRUNCATE tenure_adapter_check";

const IDS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM tenure_adapter_check";
const VIOLATION: &str = "INSERT INTO tenure_adapter_check VALUES (NULL)";

/// Tests an [`Adapter`] on a scratch database, in which it leaves its tables.
///
/// It checks commits, rollbacks, dropped and nested transactions, and the classification of wrapped errors. A [`Drill`]
/// then writes, publishes, rejects and defers records under killed and stale owners.
pub struct AdapterCheck<A> {
    pool: A,
    url: String,
    driver: PoolDriver<A>,
}

impl<A: Adapter> AdapterCheck<A> {
    /// Creates the checks for `pool`, whose database has the URL `database_url`.
    pub fn new(pool: A, database_url: impl Into<String>) -> Self {
        Self { driver: pool.clone().into(), pool, url: database_url.into() }
    }

    /// Runs all checks. `nested` must run a script in a nested transaction of the library, as the application would, and
    /// return the library's error.
    ///
    /// # Errors
    ///
    /// Names the first check that fails, and what it has found.
    pub async fn run(
        self,
        nested: impl AsyncFn(&mut A::Transaction, &str) -> Result<()>,
    ) -> Result<()> {
        let mut settings = Settings::new(GROUP)?;
        settings.database_url = Some(self.url.clone());
        Box::pin(self.driver.connect(&settings)).await?;

        let checks: [(&str, LocalBoxFuture<'_, Result<()>>); _] = [
            ("writes appear at the commit", self.check_commit().boxed_local()),
            ("a failed commit is an error", self.check_failed_commit().boxed_local()),
            ("a rollback and a drop undo the writes", self.check_rollback().boxed_local()),
            ("the server's errors have their fields", self.check_fields().boxed_local()),
            ("wrapped errors keep their class", self.check_classes().boxed_local()),
            ("a lost connection is an outage", self.check_loss().boxed_local()),
            ("a nested transaction is a savepoint", self.check_nesting(nested).boxed_local()),
            ("each record has one effect", self.check_drill().boxed_local()),
        ];
        for (name, check) in checks {
            self.query(RESET).await.context("cannot prepare the table of the checks")?;
            let result =
                timeout(CHECK_MAX, check).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
            result.with_context(|| format!("the adapter fails the check that {name}"))?;
        }
        Ok(())
    }

    async fn check_commit(&self) -> Result<()> {
        let transaction =
            self.begin_with(&format!("{}; SELECT 1; {};", insert(1), insert(2))).await?;
        self.expect_ids("").await?;

        A::commit(transaction).await.map_err(Error::from_boxed)?;
        self.expect_ids("1 2").await
    }

    async fn check_failed_commit(&self) -> Result<()> {
        let transaction = self.begin_with(&format!("{0}; {0}", insert(1))).await?;

        let error =
            A::commit(transaction).await.err().context("a violated constraint was not reported")?;
        self.expect_class(error, false)
    }

    async fn check_rollback(&self) -> Result<()> {
        A::rollback(self.begin_with(&insert(1)).await?).await.map_err(Error::from_boxed)?;
        drop(self.begin_with(&insert(2)).await?);

        let lock = "SET LOCAL lock_timeout = '8s'; LOCK tenure_adapter_check";
        self.query(lock).await.context("the transaction is still open")?;
        self.expect_ids("").await
    }

    async fn check_fields(&self) -> Result<()> {
        let mut transaction = self.begin_with("").await?;
        let raise =
            "SELECT 1; DO $$ BEGIN RAISE 'refused' USING ERRCODE = 'TN002', DETAIL = '7'; END $$";
        let error = failure::<A>(&mut transaction, raise).await?;

        let found = ServerError::find::<A>(&*error).map(|found| found.with_routine(None));
        let expected = ServerError::new("TN002", "refused", Some("7"));
        ensure!(found.as_ref() == Some(&expected), "expected {expected:?}, found {found:?}");

        let pinged = A::execute(&mut transaction, "").await.map_err(Error::from_boxed);
        pinged.context("an aborted transaction must accept the empty script")
    }

    async fn check_classes(&self) -> Result<()> {
        for (script, is_outage) in [
            (VIOLATION, false),
            ("SELECT 'x'::int", false),
            ("SELECT FROM tenure_adapter_missing", true),
            ("DO $$ BEGIN RAISE disk_full; END $$", true),
            ("DO $$ BEGIN RAISE serialization_failure; END $$", true),
        ] {
            let mut transaction = self.begin_with("").await?;
            self.expect_class(failure::<A>(&mut transaction, script).await?, is_outage)?;
        }
        Ok(())
    }

    /// The first error comes from the server, and the second from the library.
    async fn check_loss(&self) -> Result<()> {
        let mut transaction = self.begin_with("").await?;
        for script in ["SELECT pg_terminate_backend(pg_backend_pid())", ""] {
            self.expect_class(failure::<A>(&mut transaction, script).await?, true)?;
        }
        Ok(())
    }

    async fn check_nesting(
        &self,
        nested: impl AsyncFn(&mut A::Transaction, &str) -> Result<()>,
    ) -> Result<()> {
        let mut transaction = self.begin_with(&insert(1)).await?;
        for (failing, is_outage) in
            [(VIOLATION, false), ("SELECT FROM tenure_adapter_missing", true)]
        {
            let result = nested(&mut transaction, &format!("{}; {failing}", insert(2))).await;
            self.expect_class(
                result.err().context("an error was not returned")?.into(),
                is_outage,
            )?;
        }

        nested(&mut transaction, &insert(3)).await?;
        self.expect_ids("").await?;

        A::commit(transaction).await.map_err(Error::from_boxed)?;
        self.expect_ids("1 3").await
    }

    async fn check_drill(&self) -> Result<()> {
        let service = Service::<Tx<A>>::new(Settings::new(GROUP)?);
        let service = service.sink(self.pool.clone()).publishes("output").on("input", handle::<A>);

        let mut drill = Drill::new(&self.url).retry_deferred();
        for id in ["1", "2", "3"] {
            drill = drill.send("input", "key", id);
        }
        drill = drill.expect(IDS, "1 3").expect_published("output", "key|1\nkey|3");

        let report = Box::pin(drill.run(service)).await?;
        ensure!(report.dead_letters.len() == 1, "expected one dead letter: {report}");
        Ok(())
    }

    async fn begin_with(&self, script: &str) -> Result<A::Transaction> {
        let mut transaction = self.pool.begin().await.map_err(Error::from_boxed)?;
        A::execute(&mut transaction, script).await.map_err(Error::from_boxed)?;
        Ok(transaction)
    }

    /// Returns the last value, from a connection outside of the pool.
    async fn query(&self, query: &str) -> Result<String> {
        let rows = self.driver.run(&placeholder(), query).await?;
        Ok(rows.into_iter().flatten().last().flatten().unwrap_or_default())
    }

    async fn expect_ids(&self, expected: &str) -> Result<()> {
        let found = self.query(IDS).await?;
        ensure!(
            found == expected,
            "another connection sees the rows {found:?} instead of {expected:?}"
        );
        Ok(())
    }

    fn expect_class(&self, error: BoxError, is_outage: bool) -> Result<()> {
        let check = |error: &BoxError, form: &str| {
            let class = ErrorClass::of(&**error, |link| self.driver.class_of(link));
            ensure!(
                class.is_outage() == is_outage,
                "the {form} error `{error}` is classified as {class:?}"
            );
            Ok(())
        };

        check(&error, "bare")?;
        check(&Error::from_boxed(error).into(), "wrapped")
    }
}

/// Stores 1, rejects 2, and defers 3 once.
async fn handle<A: Adapter>(id: Message<u8>, tx: &mut Tx<A>) -> Result<()> {
    A::execute(tx, &insert(*id)).await.map_err(Error::from_boxed)?;
    tx.publish("output", "key", id.value()).await?;

    match (*id, id.attempt()) {
        (2, _) => A::execute(tx, VIOLATION).await.map_err(reject),
        (3, 1) => Err(retry_after(Duration::ZERO)),
        _ => Ok(()),
    }
}

async fn failure<A: Adapter>(transaction: &mut A::Transaction, script: &str) -> Result<BoxError> {
    match A::execute(transaction, script).await {
        Ok(()) => bail!("the script {script:?} did not fail"),
        Err(error) => Ok(error),
    }
}

fn insert(id: u8) -> String {
    format!("INSERT INTO tenure_adapter_check VALUES ({id})")
}

impl<A> fmt::Debug for AdapterCheck<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdapterCheck").finish_non_exhaustive()
    }
}
