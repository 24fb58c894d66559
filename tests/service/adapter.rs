//! What the contract does not cover of adapters, on Diesel.

#[path = "../../consumer-sdk/service/src/adapter/example.rs"]
mod example;

use std::error::Error;
use std::time::Duration;

use diesel_async::pooled_connection::{AsyncDieselConnectionManager, deadpool};
use diesel_async::{
    AnsiTransactionManager, AsyncConnection, AsyncPgConnection, SimpleAsyncConnection,
    TransactionManager,
};
use tenure::adapter::{Adapter, BoxError, DeadpoolTransaction, ErrorClass, ServerError, Tx};
use tenure::prelude::*;
use tenure::testing::{AdapterCheck, Drill};
use tenure_harness::cluster::block_on;
use tenure_harness::pipeline::{Database, Dialect};
use tokio::sync::Notify;

type Pool = deadpool::Pool<AsyncPgConnection>;

const INSERT: &str = "INSERT INTO bills VALUES (1)";

#[test]
fn pool_of_another_database_or_schema_is_refused() {
    let Some(db) = with_bills() else { return };
    let other = with_bills().unwrap();
    db.sql("CREATE SCHEMA tenant");

    for url in [other.url.clone(), format!("{}?options=-csearch_path%3Dtenant,public", db.url)] {
        let problem = drill(&db, service().sink(pool(&url)).on("orders", bill)).unwrap_err();
        assert!(problem.contains("another database or schema"), "{problem}");
    }
    for db in [db, other] {
        assert_eq!(db.sql("SELECT count(*), to_regclass('tenure_fence') FROM bills"), "0|NULL");
    }
}

#[test]
fn documented_example_passes_the_conformance_checks() {
    let Some(db) = Database::new(Dialect::Postgres) else { return };

    block_on(Box::pin(example::check(&db.url))).unwrap();
}

#[test]
fn missing_pool_is_named() {
    let Some(db) = with_bills() else { return };

    let problem = drill(&db, service().on("orders", bill)).unwrap_err();

    assert!(problem.contains("Service::sink"), "{problem}");
}

#[test]
fn handler_cannot_commit() {
    async fn commit(_: Message<u8>, tx: &mut Tx<Pool>) -> Result<()> {
        Ok(tx.batch_execute(&format!("{INSERT}; COMMIT")).await?)
    }
    let Some(db) = with_bills() else { return };

    let problem = drill(&db, service().sink(pool(&db.url)).on("orders", commit)).unwrap_err();

    assert!(problem.contains("COMMIT"), "{problem}");
    assert_eq!(db.sql("SELECT count(*) FROM bills"), "0");
}

#[test]
fn rollback_ends_a_transaction_of_which_diesel_does_not_know() {
    let Some(db) = with_bills() else { return };
    let pool = pool(&db.url);

    block_on(async {
        let mut transaction = Adapter::begin(&pool).await.unwrap();
        AnsiTransactionManager::rollback_transaction(&mut *transaction).await.unwrap();
        transaction.batch_execute("BEGIN").await.unwrap();
        drop(<Pool as Adapter>::rollback(transaction).await);

        pool.get().await.unwrap().batch_execute(INSERT).await.unwrap();
    });
    assert_eq!(db.sql("SELECT count(*) FROM bills"), "1");
}

#[test]
fn cancelled_nested_transaction_is_not_taken_for_a_commit() {
    async fn cancel(_: Message<u8>, tx: &mut Tx<Pool>) -> Result<()> {
        let has_inserted = Notify::new();
        let connection: &mut AsyncPgConnection = tx;
        let nested = connection.transaction(async |nested| {
            nested.batch_execute(INSERT).await?;
            has_inserted.notify_one();
            tokio::time::sleep(Duration::MAX).await;
            Ok(())
        });
        tokio::select! {
            result = nested => result,
            () = has_inserted.notified() => Ok(()),
        }
    }
    let Some(db) = with_bills() else { return };

    let problem = drill(&db, service().sink(pool(&db.url)).on("orders", cancel)).unwrap_err();

    assert!(problem.contains("cancelled a nested one"), "{problem}");
    assert_eq!(db.sql("SELECT count(*) FROM bills"), "0");
}

#[test]
fn setting_that_the_pool_has_made_survives_a_handler() {
    let Some(db) = with_bills() else { return };
    let pool =
        Pool::builder(AsyncDieselConnectionManager::new(&db.url)).max_size(1).build().unwrap();
    let run = |script| block_on(async { pool.get().await.unwrap().batch_execute(script).await });
    run("SET search_path = public, tenant").unwrap();
    db.sql("CREATE SCHEMA tenant; CREATE TABLE tenant.rates ()");

    drill(&db, service().sink(pool.clone()).on("orders", bill)).unwrap();

    run("SELECT FROM rates").unwrap();
}

#[test]
fn checks_name_the_fault_of_an_adapter() {
    fn problem<const FAULT: u8>(db: &Database) -> String {
        let check = AdapterCheck::new(Faulty::<FAULT>(pool(&db.url)), &db.url);
        let without_savepoint = async |tx: &mut DeadpoolTransaction, script: &str| {
            Ok(tx.batch_execute(&format!("BEGIN; {script}; COMMIT")).await?)
        };
        block_on(Box::pin(check.run(without_savepoint))).unwrap_err().to_string()
    }
    let Some(db) = Database::new(Dialect::Postgres) else { return };

    for (problem, check) in [
        (problem::<AUTOCOMMITS>(&db), "writes appear at the commit"),
        (problem::<HIDES_FAILED_COMMIT>(&db), "a failed commit is an error"),
        (problem::<COMMITS_A_ROLLBACK>(&db), "undo the writes"),
        (problem::<MISSES_OUTAGES>(&db), "wrapped errors keep their class"),
        (problem::<NO_FAULT>(&db), "is a savepoint"),
    ] {
        assert!(problem.ends_with(check), "{problem}");
    }
}

const NO_FAULT: u8 = 0;
const AUTOCOMMITS: u8 = 1;
const HIDES_FAILED_COMMIT: u8 = 2;
const COMMITS_A_ROLLBACK: u8 = 3;
const MISSES_OUTAGES: u8 = 4;

#[derive(Clone)]
struct Faulty<const FAULT: u8>(Pool);

impl<const FAULT: u8> Adapter for Faulty<FAULT> {
    type Transaction = DeadpoolTransaction;

    fn size(&self) -> usize {
        self.0.size()
    }

    async fn begin(&self) -> Result<Self::Transaction, BoxError> {
        let mut transaction = self.0.begin().await?;
        if FAULT == AUTOCOMMITS {
            transaction.batch_execute("COMMIT").await?;
        }
        Ok(transaction)
    }

    async fn execute(transaction: &mut Self::Transaction, script: &str) -> Result<(), BoxError> {
        Pool::execute(transaction, script).await
    }

    async fn commit(transaction: Self::Transaction) -> Result<(), BoxError> {
        let result = Pool::commit(transaction).await;
        if FAULT == HIDES_FAILED_COMMIT { Ok(()) } else { result }
    }

    async fn rollback(transaction: Self::Transaction) -> Result<(), BoxError> {
        if FAULT == COMMITS_A_ROLLBACK {
            Pool::commit(transaction).await
        } else {
            Pool::rollback(transaction).await
        }
    }

    fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError> {
        Pool::server_error(link)
    }

    fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
        Pool::classify(link).filter(|_| FAULT != MISSES_OUTAGES)
    }
}

async fn bill(_: Message<u8>, tx: &mut Tx<Pool>) -> Result<()> {
    Ok(tx.batch_execute(INSERT).await?)
}

fn with_bills() -> Option<Database> {
    Database::new(Dialect::Postgres).inspect(|db| drop(db.sql("CREATE TABLE bills (id int)")))
}

fn pool(url: &str) -> Pool {
    Pool::builder(AsyncDieselConnectionManager::new(url)).max_size(8).build().unwrap()
}

fn service() -> Service<Tx<Pool>> {
    Service::new(Settings::new("billing").unwrap())
}

fn drill(db: &Database, service: Service<Tx<Pool>>) -> Result<(), String> {
    let drill = Drill::new(&db.url).send("orders", "key", "1");
    block_on(Box::pin(drill.run(service))).map(drop).map_err(|error| format!("{error:#}"))
}
