//! Reads and writes stored records on the connections of a service.

use futures::future::BoxFuture;
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::model::{Epoch, NextOffset};
use tenure_sdk::sink::rows::{Rows, text};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sink_postgres::sql::identifier;
use tenure_stored::letter_table::LetterTable;
use tenure_stored::{Change, Claim, Database, Disclosure, OperatorChange, Store, Tables};

use super::Worker;
use crate::dialect::Dialect;
use crate::home::{Home, Transaction, Writer, take_over};

/// The resource of a group's letters, under an epoch that this process has registered.
struct LetterClaim<'a, X: Transaction> {
    worker: &'a Worker<X>,
    grant: Grant,
    writer: Writer<X>,
    resume: NextOffset,
}

impl<X: Transaction> Worker<X> {
    /// The stored records of a service with a database.
    pub(crate) fn store(&self, disclosure: Disclosure) -> Store<'_> {
        Store {
            database: self,
            tables: self.stored_tables(),
            fence_table: self.home.fence_table(),
            disclosure,
            has_letters: true,
            has_deferred: self.deferred.as_ref().is_some_and(|deferred| deferred.is_usable()),
        }
    }

    pub(crate) fn stored_tables(&self) -> &Tables {
        self.tables.as_ref().expect("only a service with a database has stored records")
    }

    /// Commits `changes` and the offset `next` in a fenced transaction of their own.
    pub(crate) async fn write_stored(
        &self,
        grant: &Grant,
        writer: &mut Writer<X>,
        changes: Vec<Change>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        // Without entries, no handler of the route is called.
        let route = self.routes.combine(&[0]);
        Box::pin(self.write_alone(grant, writer, &route, Vec::new(), changes, next)).await
    }

    /// The next epoch of the resource that guards the group's letters.
    async fn next_letter_grant(&self) -> Result<Grant, BoxError> {
        let dialect = self.stored_tables().dialect;
        let resource = LetterTable::resource(&self.group);
        let fence = match dialect {
            Dialect::Postgres => identifier(&self.home.fence_table()),
            Dialect::Mysql | Dialect::Sqlite => self.home.fence_table(),
        };

        let query = format!(
            "SELECT coalesce(max(epoch), 0) + 1 FROM {fence} WHERE resource = {}",
            dialect.text(&resource)
        );
        let row = self.home.query(&query).await?.pop().unwrap_or_default();
        let epoch = Epoch::new(text(&row, 0).unwrap_or_default().parse()?)?;
        Ok(Grant::external(Resource::named(&resource)?, epoch))
    }
}

impl<X: Transaction> Database for Worker<X> {
    fn query<'a>(&'a self, query: &'a str) -> BoxFuture<'a, Result<Rows, BoxError>> {
        Box::pin(async move { Ok(self.home.query(query).await?) })
    }

    fn claim(&self) -> BoxFuture<'_, Result<Box<dyn Claim<'_> + '_>, BoxError>> {
        Box::pin(async move {
            let grant = self.next_letter_grant().await?;
            let sink = self.home.as_sink().ok_or("the service has no database")?;
            let (writer, resume) = Box::pin(take_over(sink, &grant)).await?;
            Ok(Box::new(LetterClaim { worker: self, grant, writer, resume }) as Box<dyn Claim<'_>>)
        })
    }
}

impl<'a, X: Transaction> Claim<'a> for LetterClaim<'a, X> {
    fn commit(self: Box<Self>, change: OperatorChange) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let Self { worker, grant, mut writer, resume } = *self;
            worker
                .write_stored(&grant, &mut writer, vec![Change::Operator(change)], resume)
                .await?;

            worker.deferred.iter().for_each(|deferred| deferred.note_change());
            Ok(())
        })
    }
}
