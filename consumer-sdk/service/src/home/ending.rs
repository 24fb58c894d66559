//! Finds out whether a handler with the library's own connection has ended its PostgreSQL transaction.

use tenure_sdk::sink::ENDED_BY_HANDLER;
use tenure_sink_postgres::statements::{CHECK_FENCED, CHECK_OPEN, COMMIT_REFUSED};

use super::{Ending, Home, Transaction};

/// As [`Transaction::find_ending`]. Returns `None` for another database.
pub(super) async fn find<X: Transaction>(
    transaction: &mut X,
    error: &str,
    is_connected: bool,
) -> Option<Ending> {
    let watch = X::Home::watch(transaction).filter(|watch| watch.has_raw_access())?;

    if watch.is_protected {
        let is_refused = is_connected && error.contains("in a read-only transaction");
        let has_ended =
            watch.has_ended() || (is_refused && transaction.run_script(CHECK_OPEN).await.is_err());
        return has_ended.then_some(Ending::Protected);
    }

    // Tenure has closed the connection, but a function that had already borrowed it may have written.
    if watch.has_ended() {
        return Some(Ending::LastCall);
    }

    // A refused `COMMIT` rolls back, and the handler has stopped at its error.
    if !is_connected || error.contains(COMMIT_REFUSED) {
        return None;
    }

    // The check after a call has found a second transaction, and has thereby aborted it.
    if watch.has_mark() && error.contains(ENDED_BY_HANDLER) {
        return Some(Ending::LastCall);
    }

    // The call that failed may have left another transaction open.
    for (check, ending) in [(CHECK_OPEN, Ending::LastCall), (CHECK_FENCED, Ending::AnyCall)] {
        if let Err(error) = transaction.run_script(check).await {
            return error.is_ended_by_handler().then_some(ending);
        }
    }
    None
}
