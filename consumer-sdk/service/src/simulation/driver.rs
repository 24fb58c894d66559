//! A driver over the modelled database, with a pool and an unreliable network.

use std::error::Error;
use std::sync::Arc;

use tenure_sdk::grant::Grant;
use tenure_sdk::model::Epoch;
use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{ErrorClass, Share, SinkError};
use tenure_sink_postgres::statements::{Link, Statements};
use tenure_sink_postgres::{Driver, Meaning, PostgresUrl, refusal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::controls::Protection;
use super::database::{self, Database, SqlError};
use crate::home::{Pending, Transaction};
use crate::homes::combined::{Combined, postgres_settings};
use crate::settings::Settings;

pub(super) struct Pool {
    database: Arc<Database>,
    statements: Arc<Statements>,
    connections: Arc<Semaphore>,
    /// The probability with which a commit's request, and its response, is lost.
    loss: f64,
}

pub(super) struct Tx {
    pub(super) open: database::Transaction,
    _connection: OwnedSemaphorePermit,
}

impl Transaction for Tx {
    type Sink = Pool;
    type Home = Combined<Pool>;

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.open.run(script).await.map(drop).map_err(SinkError::transient) })
    }
}

impl Pool {
    pub(super) fn new(database: &Arc<Database>, settings: &Settings, loss: f64) -> Self {
        Self {
            database: Arc::clone(database),
            statements: Statements::new(postgres_settings(settings), &PostgresUrl::default())
                .unwrap(),
            connections: Arc::new(Semaphore::new(settings.connections_max.into())),
            loss,
        }
    }

    async fn begin(&self, grant: &Grant, text: &str) -> Result<(Tx, Rows), SinkError> {
        let connection = Arc::clone(&self.connections).acquire_owned();
        let Ok(connection) = timeout(self.statements.settings().connect_timeout, connection).await
        else {
            self.database.count("pool timeout");
            return Err(SinkError::transient("the pool is exhausted"));
        };

        let mut tx = Tx { open: self.database.begin(), _connection: connection.unwrap() };
        let rows = tx.open.run(text).await.map_err(|error| sink_error(error, grant.epoch))?;
        Ok((tx, rows))
    }

    fn lose(&self, what: &'static str) -> Result<(), SinkError> {
        if !self.database.happens(self.loss) {
            return Ok(());
        }
        self.database.count(what);
        Err(SinkError::Unknown(what.into()))
    }
}

impl Driver for Pool {
    type Transaction = Tx;

    fn statements(&self) -> &Statements {
        &self.statements
    }

    fn share(&self) -> Arc<Share> {
        if Protection::Isolation.is_removed() {
            Share::alone(1000)
        } else {
            Share::alone(self.statements.settings().connections_max)
        }
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        let (tx, rows) = self.begin(grant, text).await?;
        tx.open.commit().map_err(SinkError::transient)?;

        if text.contains("tenure_fence_checkpoint(") {
            self.lose("lost response to a checkpoint")?;
        }
        // The fault that has lost a commit's response often lasts.
        if text.contains("count(*)::text FROM tenure_fence_done") && self.database.happens(0.5) {
            return Err(SinkError::transient("the outcome is not known"));
        }
        Ok(rows)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx, SinkError> {
        Ok(self.begin(grant, text).await?.0)
    }

    async fn commit_with(&self, mut tx: Tx, text: &str) -> Result<(), SinkError> {
        self.lose("lost request")?;
        tx.run_script(text).await.map_err(SinkError::in_doubt)?;
        tx.open.commit().map_err(|error| SinkError::Unknown(error.into()))?;
        self.lose("lost response")
    }

    async fn chain(&self, mut tx: Tx, link: &Link) -> Result<Tx, SinkError> {
        let (end, begin) = link.text.split_once("COMMIT; BEGIN READ WRITE; ").unwrap();
        self.database.count("link");

        self.lose("lost link")?;
        tx.run_script(end).await?;
        tx.open.commit_and_chain().map_err(SinkError::transient)?;

        // Under repeatable read, the next fence can meet a conflict after the commit.
        self.lose("conflict after a commit")
            .map_err(|_| SinkError::transient(SqlError::from("40001")))?;
        let begun = tx.open.run(begin).await;
        begun
            .inspect_err(|_| self.database.count("refused link"))
            .map_err(|error| sink_error(error, link.position.epoch))?;

        self.lose("lost response to a link")?;
        Ok(tx)
    }

    fn class_of(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        Some(Meaning::of(Self::sqlstate(error)?).into())
            .filter(|_| !Protection::Classifier.is_removed())
    }

    fn sqlstate<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e str> {
        Some(error.downcast_ref::<SqlError>()?.code)
    }
}

fn sink_error(error: SqlError, epoch: Epoch) -> SinkError {
    let refused = refusal(epoch, error.code, "refused", error.detail.as_deref());
    refused.unwrap_or_else(|| SinkError::transient(error))
}
