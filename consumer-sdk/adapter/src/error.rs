//! Classifies the errors that an adapter reports.

use std::collections::BTreeSet;
use std::error::Error;

use parking_lot::Mutex;
use tenure_sdk::model::Epoch;
use tenure_sdk::sink::{BoxError, ErrorClass, SinkError, causes};
use tenure_sink_postgres::statements::{misconfigured, refused_login};
use tenure_sink_postgres::{Meaning, is_stale_session, refusal};

use crate::library::{Adapter, ServerError};

/// How many distinct SQLSTATEs are kept. PostgreSQL has about 270, and a function can raise any other.
const CODES_MAX: usize = 4096;

impl ServerError {
    /// The server's error in a chain.
    #[doc(hidden)]
    pub fn find<A: Adapter>(error: &(dyn Error + 'static)) -> Option<Self> {
        causes(error).find_map(Self::of_link::<A>)
    }

    fn of_link<A: Adapter>(link: &(dyn Error + 'static)) -> Option<Self> {
        link.downcast_ref().cloned().or_else(|| A::server_error(link))
    }

    fn meaning(&self) -> Meaning {
        Meaning::of_routine(&self.code, self.routine.as_deref())
    }

    /// Whether it repeats until the connection is replaced.
    pub(super) fn is_stale(&self) -> bool {
        is_stale_session(&self.code, self.routine.as_deref())
    }
}

/// The class of one link of an error chain, if it comes from the library or the server.
pub fn class_of<A: Adapter>(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
    match ServerError::of_link::<A>(link) {
        Some(error) => Some(error.meaning().into()),
        None => A::classify(link),
    }
}

/// The combiner borrows a SQLSTATE, and Diesel only returns it by value. So each one is interned.
pub fn sqlstate<A: Adapter>(link: &(dyn Error + 'static)) -> Option<&'static str> {
    static CODES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let code = ServerError::of_link::<A>(link)?.code;

    let mut codes = CODES.lock();
    if codes.len() < CODES_MAX && !codes.contains(&*code) {
        codes.insert(code.clone().leak());
    }
    codes.get(&*code).copied()
}

/// The meaning of an error of Tenure's own statement, for a writer with the epoch `ours`.
pub fn of_call<A: Adapter>(error: BoxError, ours: Epoch) -> SinkError {
    let Some(cause) = ServerError::find::<A>(&*error) else { return SinkError::transient(error) };

    let refused = refusal(ours, &cause.code, &cause.message, cause.detail.as_deref());
    refused.unwrap_or_else(|| match cause.meaning() {
        Meaning::Transient => SinkError::transient(cause),
        Meaning::Rejected => SinkError::Rejected(cause.into()),
        Meaning::Misconfigured => misconfigured(&cause.code, &cause.message),
    })
}

/// The meaning of a failure to get a connection, which is never the fault of a record.
pub fn of_begin<A: Adapter>(error: BoxError) -> SinkError {
    let cause = ServerError::find::<A>(&*error);
    let refused = cause.and_then(|cause| refused_login(&cause.code, &cause.message));
    refused.unwrap_or_else(|| SinkError::transient(error))
}

/// Whether an error of [`of_call`] shows that the connection no longer works.
pub(super) fn is_lost(error: &SinkError) -> bool {
    let SinkError::Transient { source, .. } = error else { return false };
    let Some(cause) = source.downcast_ref::<ServerError>() else { return true };

    // `transaction_timeout` may have ended a statement of the handler, whereas the idle timeout has followed its last one.
    ["08", "57P", "25P04"].iter().any(|start| cause.code.starts_with(start))
}

/// The lines after the one that ends with `opening`, in the alternate `Debug` form of an error without a source.
///
/// Wrappers that hide an error's type include that form. A quoted record cannot imitate it, because its line breaks are
/// escaped.
#[cfg(any(feature = "diesel-async-0_10", feature = "sea-orm-2"))]
pub(super) fn debug_fields(link: &dyn Error, opening: &str) -> Option<Vec<String>> {
    let debug = link.source().is_none().then(|| format!("{link:#?}"))?;
    let (_, fields) = debug.rsplit_once(&format!("{opening}\n"))?;
    Some(fields.lines().map(|line| line.trim().trim_end_matches(',').to_owned()).collect())
}
