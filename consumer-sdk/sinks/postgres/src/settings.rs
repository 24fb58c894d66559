//! Settings.

use std::time::Duration;

use tenure_model::{Epoch, NextOffset};
use tenure_sdk::details::extend_summary;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::Lease;
use tenure_sdk::sink::{CallLimits, FenceRow, Fencing, SinkError, Takeover, check_table};

use crate::sql::{self, Fence};
use crate::sqlstate::MarkerRefusal;

/// The shortest timeout that is set at the server, which counts milliseconds and treats 0 as unlimited.
pub const TIMEOUT_MIN: Duration = Duration::from_millis(100);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Settings of a PostgreSQL sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresSettings {
    /// Name of the sink in the group's settings. Default `postgres`.
    pub name: String,
    /// Fence table, `table` or `schema.table`: lower-case letters, digits and `_`. Default `tenure_fence`.
    pub table: String,
    /// Connections of the sink, at least 1. A write in progress holds one. Default 16.
    pub connections_max: usize,
    /// How long to wait for a connection, in the pool and from the server. Default 5 s.
    pub connect_timeout: Duration,
    /// Longest single statement; the rest of the lease, if that is shorter. At least [`TIMEOUT_MIN`]. Default 10 s.
    pub statement_timeout: Duration,
    /// Longest pause between two statements of one transaction, after which the server ends it; the rest of the lease,
    /// if that is shorter. At least [`TIMEOUT_MIN`]. Default 3 s.
    pub idle_in_transaction_timeout: Duration,
    /// How long an owner's transaction may be idle before a waiting next owner ends its connection. This requires that
    /// both use the same role, or `pg_signal_backend`. Default 500 ms.
    pub patience: Duration,
    /// Switches the fence **off**, so that a stale owner's writes corrupt the data. Only for tests that demonstrate
    /// this. Default `false`.
    pub dangerously_without_fencing: bool,
}

impl Default for PostgresSettings {
    fn default() -> Self {
        Self {
            name: "postgres".into(),
            table: "tenure_fence".into(),
            connections_max: 16,
            connect_timeout: Duration::from_secs(5),
            statement_timeout: STATEMENT_TIMEOUT,
            idle_in_transaction_timeout: IDLE_TIMEOUT,
            patience: Duration::from_millis(500),
            dangerously_without_fencing: false,
        }
    }
}

impl PostgresSettings {
    /// Whether the fence is on.
    #[must_use]
    pub const fn fencing(&self) -> Fencing {
        if self.dangerously_without_fencing { Fencing::Off } else { Fencing::On }
    }

    /// How long a paused owner can delay the next one.
    #[must_use]
    pub fn takeover(&self) -> Takeover {
        Takeover::Bounded(self.patience.min(self.idle_in_transaction_timeout))
    }

    /// The timeout for a response under `lease`: one second longer than the server's own timeout.
    #[must_use]
    pub fn answer_timeout(&self, lease: &Lease) -> Duration {
        self.longest_statement(lease) + Duration::from_secs(1)
    }

    pub(crate) fn longest_statement(&self, lease: &Lease) -> Duration {
        lease.within(self.statement_timeout).max(TIMEOUT_MIN)
    }

    /// The calls over the fence.
    #[must_use]
    pub fn fence(&self) -> Fence {
        Fence::new(&self.table)
    }

    /// Text that bounds an open transaction in time and raises the fence to a grant.
    #[must_use]
    pub fn register(&self, grant: &Grant) -> String {
        let (resource, holder) = (grant.resource.as_str(), grant.member.as_str());
        let register = self.fence().register(resource, self.epoch(grant), holder, self.patience);
        format!("{}; {register}", self.bounds(&grant.lease))
    }

    /// Text that bounds an open transaction in time, locks the fence and compares the epoch.
    #[must_use]
    pub fn begin(&self, grant: &Grant) -> String {
        let begin = self.fence().begin(grant.resource.as_str(), self.epoch(grant));
        format!("{}; {begin}", self.bounds(&grant.lease))
    }

    /// Returns SQL that moves the offset of `row`, which the same transaction has locked. The database function only
    /// moves offsets forward, so a reset to a lower offset uses an `UPDATE`.
    #[must_use]
    pub fn end(&self, row: &FenceRow, next: NextOffset) -> String {
        if row.next_offset.is_none_or(|found| found <= next) {
            return self.fence().end(Some(next));
        }
        format!(
            "UPDATE {} SET next_offset = {next}, sequence = sequence + 1 \
             WHERE resource = current_setting('tenure.resource')",
            sql::identifier(&self.table)
        )
    }

    fn epoch(&self, grant: &Grant) -> Option<Epoch> {
        (self.fencing() == Fencing::On).then_some(grant.epoch)
    }

    pub(crate) fn bounds(&self, lease: &Lease) -> String {
        self.timeouts(lease, None).to_sql()
    }

    /// The limits of a transaction in which a service may make a `call`.
    pub(crate) fn timeouts(&self, lease: &Lease, call: Option<CallLimits>) -> Timeouts {
        let Some(call) = call else {
            return Timeouts {
                statement: Some(within_lease(lease, self.statement_timeout)),
                idle: within_lease(lease, self.idle_in_transaction_timeout),
                response: None,
            };
        };

        let is_statement_set = self.statement_timeout != STATEMENT_TIMEOUT;
        Timeouts {
            statement: is_statement_set.then(|| self.statement_timeout.max(TIMEOUT_MIN)),
            idle: call.pause_max(self.idle_in_transaction_timeout, IDLE_TIMEOUT).max(TIMEOUT_MIN),
            response: Some(call.response_max()),
        }
    }

    /// Refuses settings that no sink can work with.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a table's name of another form, or without a connection.
    pub fn validate(&self) -> Result<(), SinkError> {
        check_table(&self.table, 2)?;
        if self.connections_max == 0 {
            return Err(SinkError::Misconfigured(
                "connections_max is 0; it must be at least 1".into(),
            ));
        }
        Ok(())
    }
}

/// Returns `longest`, or the rest of the lease if that is shorter, and at least [`TIMEOUT_MIN`].
///
/// The rest is rounded down, because `pg_stat_statements` keeps an entry for each value of a `SET` before PostgreSQL 18.
pub(crate) fn within_lease(lease: &Lease, longest: Duration) -> Duration {
    let rest = lease.within(longest);
    let rest_ms = u64::try_from(rest.as_millis()).unwrap_or(u64::MAX);
    let step_ms = if rest_ms < 2000 { 100 } else { 500 };

    let rounded = Duration::from_millis(rest_ms - rest_ms % step_ms);
    TIMEOUT_MIN.max(if rest < longest { rounded } else { longest })
}

const IDLE: &str = "idle_in_transaction_session_timeout";

/// `NULL` if the session has no limit.
const IDLE_OF_SESSION_MS: &str = "nullif(extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000, 0)";

/// The limits of one transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// `None` keeps the session's statement timeout.
    pub(crate) statement: Option<Duration>,
    pub(crate) idle: Duration,
    /// How long the driver waits for a response once the fence is locked; `None` keeps its own limit.
    pub(crate) response: Option<Duration>,
}

impl Timeouts {
    /// Whether only the deadline limits pauses, so that a shorter limit of the role stays.
    pub(crate) fn keeps_shorter_idle(self) -> bool {
        self.response == Some(self.idle)
    }

    pub(crate) fn to_sql(self) -> String {
        let idle_ms = millis(self.idle);

        let idle = if self.keeps_shorter_idle() {
            format!(
                "SELECT WHERE set_config('{IDLE}', least({idle_ms}, {IDLE_OF_SESSION_MS})::int::text, true) IS NULL"
            )
        } else {
            format!("SET LOCAL {IDLE} = {idle_ms}")
        };
        match self.statement {
            Some(statement) => {
                format!("SET LOCAL statement_timeout = {}; {idle}", millis(statement))
            }
            None => idle,
        }
    }
}

/// The server counts in an `int`.
pub(crate) fn millis(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

/// Classifies the error of a fence function for a writer with the epoch `ours`. Returns `None` if the error is not
/// specific to the fence.
#[must_use]
pub fn refusal(ours: Epoch, code: &str, message: &str, detail: Option<&str>) -> Option<SinkError> {
    if code == sql::FENCED {
        return Some(SinkError::of_epochs(ours, sql::current_epoch(detail)));
    }
    if code == sql::OFFSET {
        // The row is read again before the next write, which tells what has moved.
        return Some(SinkError::transient(message.to_owned()));
    }
    if let Some(refusal) = MarkerRefusal::of(code) {
        return Some(SinkError::transient(refusal));
    }
    let next_step = sql::next_step(code);
    (!next_step.is_empty()).then(|| {
        SinkError::Misconfigured(extend_summary(&format!("{message} ({code})"), next_step))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_model::{ManualClock, Tick};
    use tenure_sdk::lease::LeaseCheck;

    use super::*;

    #[test]
    fn bounds_end_with_the_lease_and_never_reach_zero() {
        let idle_in_transaction_timeout = Duration::from_millis(3_210);
        let settings = PostgresSettings { idle_in_transaction_timeout, ..Default::default() };
        let idle = |left: u64| {
            let ends_at = Tick(0).after(Duration::from_millis(left));
            let lease = Lease::new(Arc::new(ManualClock::default()), ends_at, LeaseCheck::On);
            settings.bounds(&lease).rsplit(' ').next().unwrap().to_owned()
        };
        assert_eq!([idle(60_000), idle(2_000), idle(1)], ["3210", "2000", "100"]);
        assert_eq!(
            [3_209, 2_999, 1_999, 499, 99].map(idle),
            ["3000", "2500", "1900", "400", "100"]
        );
    }
}
