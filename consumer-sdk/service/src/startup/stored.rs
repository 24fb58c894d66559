//! Creates the tables of deferred records. A table that appeared later would be missing from a logical replica.

use tenure_sdk::model::GroupId;
use tenure_sdk::sink::{ErrorClass, SinkError};

use super::create_tables;
use crate::dialect::Dialect;
use crate::home::Home;
use crate::stored::deferred_table::{self, DeferredTable};
use crate::stored::retried::{self, RetriedTable};

/// Warns of a table that the role can neither use nor create. A service that defers nothing works without both.
pub(super) async fn install(
    database: &impl Home,
    dialect: Dialect,
    group: &GroupId,
) -> Result<(), SinkError> {
    let deferred = DeferredTable::new(dialect, group);
    let retried = RetriedTable::new(dialect, group);
    let tables = [
        (
            deferred_table::TABLE,
            deferred.select_usable(),
            deferred.create(),
            "a deferred record will stop its partition",
        ),
        (
            retried::TABLE,
            retried.select_usable(),
            retried.create(),
            "`tenure replay` will not find the deferred records that this service handles",
        ),
    ];

    for (table, select_usable, create, consequence) in tables {
        if !provide(database, &select_usable, &create).await? {
            tracing::warn!(
                "the role can neither use nor create the table {table}, so {consequence}: have an administrator run {}",
                dialect.setup_advice(&create)
            );
        }
    }
    Ok(())
}

/// Returns whether the table is usable afterwards.
async fn provide(
    database: &impl Home,
    select_usable: &str,
    create: &str,
) -> Result<bool, SinkError> {
    // `IF NOT EXISTS` requires the privilege to create tables even if the table exists.
    if !database.query(select_usable).await?.is_empty() {
        return Ok(true);
    }

    match create_tables(database, create).await {
        Err(error) if error.class() != ErrorClass::Misconfigured => Err(error),
        Ok(()) | Err(_) => Ok(!database.query(select_usable).await?.is_empty()),
    }
}
