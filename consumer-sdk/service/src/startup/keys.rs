//! Checks that the home allows parallel keys, and installs what they need.

use anyhow::{Result, ensure};
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::text;
use tenure_sink_postgres::sql;

use super::retry::{Kind, Problem, retry};
use super::{FENCE_DEFAULT, needs_administrator};
use crate::home::Home;
use crate::settings::Settings;

/// Refuses a home that has no markers. `count` is the greatest `parallel_keys` of any handler.
pub(crate) fn check_home<H: Home>(count: Option<usize>) -> Result<()> {
    ensure!(
        H::ABILITIES.runs_parallel_keys || count.is_none(),
        "parallel_keys requires PostgreSQL or no database, because on MySQL and SQLite each transaction locks its \
         partition's offset; remove the option, and move slow work to a `before` step"
    );
    Ok(())
}

/// Creates the table of markers if necessary, and says if the pool allows fewer calls than `count`.
pub(crate) async fn install(
    database: &impl Home,
    count: Option<usize>,
    settings: &Settings,
) -> Result<()> {
    let (Some(count), Some(statements)) = (count, database.postgres()) else { return Ok(()) };
    let check = statements.select_keys_installed();
    let script = statements.install_keys();

    retry("the database", settings, || check_isolation(database)).await?;
    retry("the database", settings, || provide(database, &check, &script)).await?;

    let calls_max = database.calls_max();
    if calls_max < count {
        tracing::warn!(
            "parallel_keys is {count}, but the pool allows only {calls_max} calls at once, and the others wait for a \
             connection; raise TENURE_CONNECTIONS_MAX, and the size of your own pool if the service uses one"
        );
    }
    Ok(())
}

/// Each call checks its own transaction too, because a driver can set the level for that alone.
async fn check_isolation(database: &impl Home) -> Result<(), Problem> {
    let rows =
        database.query("SELECT upper(current_setting('default_transaction_isolation'))").await?;

    match rows.last().and_then(|row| text(row, 0)) {
        Some(level @ ("REPEATABLE READ" | "SERIALIZABLE")) => Err(Problem::new(
            Kind::Invalid,
            format!(
                "parallel_keys requires the isolation level READ COMMITTED, but the connections have {level}: a replaced \
                 owner could commit from an older snapshot; change the level, or remove the option"
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

async fn provide(database: &impl Home, check: &str, script: &str) -> Result<(), Problem> {
    if !database.query(check).await?.is_empty() {
        return Ok(());
    }

    let cause = match database.set_up(script).await {
        Ok(()) if !database.query(check).await?.is_empty() => return Ok(()),
        Ok(()) => format!(
            "parallel keys need version {} of the fence's SQL, its trigger and its privileges",
            sql::VERSION
        ),
        Err(SinkError::Misconfigured(cause)) => {
            format!("this role may not install what parallel keys need: {cause}")
        }
        Err(error) => return Err(error.into()),
    };

    let table = database.fence_table();
    let script = format!("{}\n{}", sql::schema(&table), setup_script(database).await?);

    let option = if table == FENCE_DEFAULT { String::new() } else { format!(" --table {table}") };
    Err(needs_administrator(
        &cause,
        &script,
        &format!("tenure sink sql postgres{option} --parallel-keys"),
    ))
}

/// What the current role needs beyond the fence.
pub(super) async fn setup_script(database: &impl Home) -> Result<String, SinkError> {
    let role = database.query("SELECT quote_ident(current_user)").await?;
    let role = role.last().and_then(|row| text(row, 0)).unwrap_or_default();
    let table = database.fence_table();

    Ok(format!(
        "{}\nGRANT SELECT, INSERT, DELETE ON {table}_done TO {role};\n\
         GRANT EXECUTE ON ROUTINE {table}_enter, {table}_checkpoint TO {role};\n",
        sql::parallel_keys(&table)
    ))
}
