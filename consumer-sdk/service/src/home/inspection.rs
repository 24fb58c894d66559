//! Finds out what a failed call has done to its transaction.

use std::time::Duration;

use tenure_sdk::sink::{BoxError, ENDED_BY_HANDLER, ErrorClass, SinkError, describe};
use tokio::time::timeout;

use super::{Transaction, Work};
use crate::route::Entry;

/// After an outage, the connection may be silent, and nothing else depends on its response.
const AFTER_OUTAGE_MAX: Duration = Duration::from_secs(2);

/// How a handler has ended its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The read-only session has then refused a write.
    Protected,
    /// Rows of the last call may have committed.
    LastCall,
    /// The same for any call so far.
    AnyCall,
}

/// Inspects the transaction of a call that failed with `error`, and returns the error of the attempt.
///
/// It runs under the call's deadline. Meanwhile the watchdog cancels a statement that the handler has abandoned.
pub(super) async fn inspect<X: Transaction>(
    transaction: &mut X,
    works: &[&Work<X>],
    error: BoxError,
) -> BoxError {
    report(works, Vec::from_iter(called(works).filter(|(_, entry)| entry.record.is_unfenced())));
    works.iter().for_each(|work| work.calls.note_inspection());

    let is_outage = ErrorClass::of(&*error, |_| None) != ErrorClass::Data;
    let text = describe(&*error);
    let inspection = async {
        let loss = transaction.check_connection().await.err();
        let ending = transaction.find_ending(&text, loss.is_none()).await;
        (loss, ending)
    };
    let limit = if is_outage { AFTER_OUTAGE_MAX } else { Duration::MAX };
    let (loss, ending) = timeout(limit, inspection).await.unwrap_or_default();

    // After a failure of several partitions, each of them retries before any record is blamed.
    if let ([work], Some(loss)) = (works, loss) {
        work.calls.set_connection_loss(loss);
    }

    match ending {
        None => {}
        // The handler may have rejected a valid record with that refusal, which would also look like an operator's setting.
        Some(Ending::Protected) => {
            let problem = format!(
                "{ENDED_BY_HANDLER}, so its later writes were refused: return the error of a nested `begin` that fails \
                 or is cancelled, and send no COMMIT or ROLLBACK"
            );
            return SinkError::Misconfigured(problem).into();
        }
        Some(Ending::LastCall) if !called(works).any(takes_batches) => {
            report(works, Vec::from_iter(called(works).last()));
        }
        Some(Ending::LastCall | Ending::AnyCall) => report_unfenced(works),
    }
    error
}

/// Reports that rows of any call in the transaction of `works` may have committed.
pub(crate) fn report_unfenced<X: Transaction>(works: &[&Work<X>]) {
    report(works, Vec::from_iter(called(works)));
}

/// Gives the handler of the last call a transaction for each message, beginning with a repetition of this attempt.
pub(super) fn end_sharing<X: Transaction>(works: &[&Work<X>]) {
    let Some((work, entry)) = called(works).last() else { return };
    work.route.sharing(entry).forbid(&entry.record.topic);
    work.calls.note_end_of_sharing();
}

type Called<'a, X> = (&'a Work<X>, &'a Entry);

fn report<X: Transaction>(works: &[&Work<X>], suspects: Vec<Called<'_, X>>) {
    let is_one_call = suspects.len() == 1 || suspects.iter().copied().all(takes_batches);
    let records = Vec::from_iter(suspects.iter().map(|(_, entry)| &**entry.record));
    works[0].unfenced.report(&records, is_one_call);

    suspects.iter().for_each(|(work, _)| work.calls.note_unfenced());
}

/// The records that have reached their handler, in that order.
fn called<'a, X>(works: &'a [&'a Work<X>]) -> impl Iterator<Item = Called<'a, X>> {
    let entries =
        works.iter().flat_map(|work| work.entries.iter().map(move |entry| (*work, entry)));
    entries.filter(|(_, entry)| entry.record.is_called())
}

fn takes_batches<X: Transaction>((work, entry): Called<'_, X>) -> bool {
    work.route.sharing(entry).takes_batches()
}
