//! The transaction that an adapter gives a handler.

use std::fmt;
use std::ops::{Deref, DerefMut};

use futures::future::BoxFuture;
use tenure_adapter::{Adapter, OpenTransaction};
use tenure_sdk::sink::SinkError;

use crate::outbox::Outbox;
use crate::outbox::publish::Publish;
use crate::outbox::record::OutputRecord;

/// A fenced transaction from the pool `A`. Dereferences to the library's own type.
///
/// A nested transaction of the library is a savepoint. A handler must not end the outer one: its commit is then refused.
pub struct Tx<A: Adapter> {
    pub(super) open: OpenTransaction<A>,
}

impl<A: Adapter> Deref for Tx<A> {
    type Target = A::Transaction;

    fn deref(&self) -> &A::Transaction {
        self.open.lend()
    }
}

impl<A: Adapter> DerefMut for Tx<A> {
    fn deref_mut(&mut self) -> &mut A::Transaction {
        self.open.lend_mut()
    }
}

impl<A: Adapter> Publish for Tx<A> {
    fn publish_record(&mut self, mut record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>> {
        record.headers.extend(record.trace_headers());
        Box::pin(async move {
            let outbox = Outbox::current(&record.topic)?;
            self.open.for_statement();
            self.open.run_script(&record.to_sql(outbox.group.as_str())).await.map(drop)
        })
    }
}

impl<A: Adapter> fmt::Debug for Tx<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tx").field(&self.open).finish()
    }
}

/// Lets a function of the crate `$sqlx` take the transaction as `impl Acquire`.
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
macro_rules! acquire {
    ($sqlx:ident) => {
        impl<'t> $sqlx::Acquire<'t> for &'t mut Tx<$sqlx::PgPool> {
            type Database = $sqlx::Postgres;
            type Connection = &'t mut $sqlx::PgConnection;

            fn acquire(self) -> BoxFuture<'t, $sqlx::Result<Self::Connection>> {
                $sqlx::Acquire::acquire(&mut **self)
            }

            fn begin(self) -> BoxFuture<'t, $sqlx::Result<$sqlx::PgTransaction<'t>>> {
                $sqlx::Acquire::begin(&mut **self)
            }
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
acquire!(sqlx08);
#[cfg(feature = "sqlx-0_9")]
acquire!(sqlx);
