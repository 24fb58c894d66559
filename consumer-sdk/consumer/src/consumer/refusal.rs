//! Decides when refused credentials make a consumer unready.

use std::time::Duration;

use tokio::time::Instant;

use crate::sink::LOGIN_FAILED;

/// How long a refusal must last. A server and a file are rarely changed at the same instant.
const PATIENCE: Duration = Duration::from_secs(15);

/// The refusals among consecutive failures of the access check.
#[derive(Debug, Default)]
pub(super) struct Refusal {
    since: Option<Instant>,
}

impl Refusal {
    /// Takes the result of a check, and returns whether the refusal has lasted. Other errors neither start nor end one.
    pub(super) fn has_lasted(&mut self, error: Option<&str>, now: Instant) -> bool {
        let Some(error) = error else {
            self.since = None;
            return false;
        };

        error.contains(LOGIN_FAILED) && now - *self.since.get_or_insert(now) >= PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_without_a_success_between_them_last() {
        let (start, mut refusal) = (Instant::now(), Refusal::default());
        let refused = format!("sink postgres: {LOGIN_FAILED}wrong password");

        for (second, error, has_lasted) in [
            (0, Some("timeout"), false),
            (100, Some("timeout"), false),
            (101, Some(&*refused), false),
            (110, Some("timeout"), false),
            (116, Some(&*refused), true),
            (117, None, false),
            (118, Some(&*refused), false),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(refusal.has_lasted(error, now), has_lasted, "at {second} s");
        }
    }
}
