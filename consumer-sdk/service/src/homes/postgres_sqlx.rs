//! PostgreSQL through sqlx.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::sink::{Activity, SinkError};
pub use tenure_sink_postgres_sqlx::{PostgresSettings, SqlxSink, SqlxTransaction as Tx, sqlx};

use super::combined::{Combined, postgres_settings, postgres_url};
use crate::home::{Pending, Transaction};
use crate::outbox::Outbox;
use crate::outbox::publish::{PUBLISH, Publish, header_arrays};
use crate::outbox::record::OutputRecord;
use crate::settings::Settings;

impl Transaction for Tx {
    type Sink = SqlxSink;
    type Home = Combined<SqlxSink>;

    const HAS_UNSAFE_NESTING: bool = true;

    fn connect(settings: &Settings) -> Pending<'_, SqlxSink> {
        Box::pin(async {
            SqlxSink::connect_to(postgres_url(settings)?, postgres_settings(settings)).await
        })
    }

    fn activity(&self) -> Option<Arc<dyn Activity>> {
        Some(self.open.activity())
    }

    fn check_connection(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(self.open.check_connection())
    }

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.open.run_script(script).await.map(drop) })
    }
}

impl Publish for Tx {
    fn publish_record(&mut self, mut record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>> {
        record.headers.extend(record.trace_headers());
        Box::pin(async move {
            let outbox = Outbox::current(&record.topic)?;
            let (group, (names, values)) = (outbox.group.as_str(), header_arrays(&record));
            let OutputRecord { topic, key, value, .. } = &record;

            let query = sqlx::query(PUBLISH).bind(group).bind(topic);
            self.execute(query.bind(key).bind(value).bind(names).bind(values)).await.map(drop)
        })
    }
}
