//! What sinks over a database's driver share.

use std::pin::pin;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::SinkError;

/// The step in which [`timeout_while`] counts.
const STEP: Duration = Duration::from_millis(500);

/// Waits at most `limit` for a driver's response, in case the server does not enforce its own timeout.
///
/// # Errors
///
/// The driver's error, converted by `meaning`; [`SinkError::Transient`] after `limit`.
pub async fn answer_within<T, E>(
    limit: Duration,
    call: impl Future<Output = Result<T, E>>,
    meaning: impl FnOnce(E) -> SinkError,
) -> Result<T, SinkError> {
    match timeout_while(limit, || true, pin!(call)).await {
        Ok(answer) => answer.map_err(meaning),
        Err(elapsed) => Err(SinkError::transient(elapsed)),
    }
}

/// A timeout that runs in short steps, and counts those after which `counts` returns true.
///
/// A thread that was blocked, or a process that was suspended, has lost only one step. It can therefore read a response
/// that has arrived meanwhile.
///
/// # Errors
///
/// When the steps add up to `limit`.
pub async fn timeout_while<T>(
    limit: Duration,
    mut counts: impl FnMut() -> bool,
    mut call: impl Future<Output = T> + Unpin,
) -> Result<T, Elapsed> {
    let mut left = limit;
    let mut step = left.min(STEP);
    loop {
        let elapsed = match timeout(step, &mut call).await {
            Ok(output) => return Ok(output),
            Err(elapsed) => elapsed,
        };
        if !counts() {
            step = STEP;
            continue;
        }

        left = left.saturating_sub(step);
        step = left.min(STEP);
        if left.is_zero() {
            return Err(elapsed);
        }
    }
}

/// Checks that a table name has at most `words_max` parts, separated by dots, of lower-case letters, digits and `_`.
///
/// # Errors
///
/// [`SinkError::Misconfigured`].
pub fn check_table(name: &str, words_max: usize) -> Result<(), SinkError> {
    let is_word = |word: &str| {
        !word.is_empty()
            && !word.starts_with(|c: char| c.is_ascii_digit())
            && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    if name.split('.').count() <= words_max && name.split('.').all(is_word) {
        return Ok(());
    }
    let schema = if words_max > 1 { ", with its schema and a dot before it at most" } else { "" };
    Err(SinkError::Misconfigured(format!(
        "table {name:?} is not a name of lower-case letters, digits and '_'{schema}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timeout_omits_the_steps_that_do_not_count() {
        let started = tokio::time::Instant::now();
        let counts = || started.elapsed() > Duration::from_secs(20);
        let call = std::future::pending::<()>();

        timeout_while(Duration::from_secs(3), counts, call).await.unwrap_err();
        assert_eq!(started.elapsed(), Duration::from_secs(23));
    }

    #[test]
    fn odd_table_names_are_refused() {
        for table in ["", "a.b", "a;b", "A", "1a", "a`", "a."] {
            assert!(check_table(table, 1).is_err(), "{table}");
        }
        for (table, words_max) in [("tenure_fence", 1), ("fence2", 1), ("audit.fence", 2)] {
            check_table(table, words_max).unwrap();
        }
        assert!(check_table("a.b.c", 2).is_err());
    }
}
