//! Settings.

use std::time::Duration;

use tenure_sdk::lease::Lease;
use tenure_sdk::sink::{CallLimits, Fencing, SinkError, check_table};

/// The shortest timeout that is set at the server, which counts whole seconds and treats 0 as unlimited.
pub const TIMEOUT_MIN: Duration = Duration::from_secs(1);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Which server it is: the two differ in how a pause inside a transaction can be bounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flavour {
    /// Queries the server. Set the flavour explicitly if a proxy reports another one.
    #[default]
    Detect,
    /// MariaDB 10.3 or newer: `idle_transaction_timeout` and `max_statement_time`.
    MariaDb,
    /// MySQL, which has only `wait_timeout`. The sink sets it for each transaction and then restores it. Except for
    /// lock waits, only the client limits a statement's duration.
    MySql,
}

/// Settings of a [`MysqlSink`](crate::MysqlSink).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MysqlSettings {
    /// Name of the sink in the group's settings. Default `mysql`.
    pub name: String,
    /// Fence table in the connection's database: lower-case letters, digits and `_`. Default `tenure_fence`.
    pub table: String,
    /// Connections of the sink, at least 1. A write in progress holds one. Default 16.
    pub connections_max: u32,
    /// How long to wait for a connection, in the pool and from the server. Default 5 s.
    pub connect_timeout: Duration,
    /// Longest single statement and longest wait for a lock; the rest of the lease, if that is shorter. In whole seconds,
    /// at least [`TIMEOUT_MIN`]. Default 10 s.
    pub statement_timeout: Duration,
    /// Longest pause between two statements of one transaction, after which the server ends it; the rest of the lease,
    /// if that is shorter. Bounds how long a paused owner delays the next one. In whole seconds, at least
    /// [`TIMEOUT_MIN`]. Default 3 s.
    pub idle_in_transaction_timeout: Duration,
    /// Default [`Flavour::Detect`].
    pub flavour: Flavour,
    /// Switches the fence **off**, so that a stale owner's writes corrupt the data. Only for tests that demonstrate
    /// this. Default `false`.
    pub dangerously_without_fencing: bool,
}

impl Default for MysqlSettings {
    fn default() -> Self {
        Self {
            name: "mysql".into(),
            table: "tenure_fence".into(),
            connections_max: 16,
            connect_timeout: Duration::from_secs(5),
            statement_timeout: STATEMENT_TIMEOUT,
            idle_in_transaction_timeout: IDLE_TIMEOUT,
            flavour: Flavour::default(),
            dangerously_without_fencing: false,
        }
    }
}

/// What the server is told for one transaction, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) statement: Duration,
    pub(crate) idle: Duration,
    /// Replaces `statement` once the fence is locked: the session's own limits then apply, and the driver waits this long.
    pub(crate) response: Option<Duration>,
}

impl MysqlSettings {
    pub(crate) const fn fencing(&self) -> Fencing {
        if self.dangerously_without_fencing { Fencing::Off } else { Fencing::On }
    }

    /// Bounds of a call under `lease`.
    pub(crate) fn bounds(&self, lease: &Lease) -> Bounds {
        // Rounded down, but never to none.
        let whole = |bound| Duration::from_secs(lease.within(bound).as_secs()).max(TIMEOUT_MIN);
        Bounds {
            statement: whole(self.statement_timeout),
            idle: whole(self.idle_in_transaction_timeout),
            response: None,
        }
    }

    /// Bounds of a transaction in which a service makes a `call`.
    pub(crate) fn bounds_of_call(&self, lease: &Lease, call: CallLimits) -> Bounds {
        let idle = call.pause_max(self.idle_in_transaction_timeout, IDLE_TIMEOUT).max(TIMEOUT_MIN);
        if self.statement_timeout == STATEMENT_TIMEOUT {
            Bounds { idle, response: Some(call.response_max()), ..self.bounds(lease) }
        } else {
            Bounds { statement: self.statement_timeout.max(TIMEOUT_MIN), idle, response: None }
        }
    }

    pub(crate) fn validate(&self) -> Result<(), SinkError> {
        check_table(&self.table, 1)?;
        if self.connections_max == 0 {
            return Err(SinkError::Misconfigured(
                "connections_max is 0; it must be at least 1".into(),
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_model::{ManualClock, Tick};
    use tenure_sdk::lease::LeaseCheck;

    use super::*;

    #[test]
    fn bounds_end_with_the_lease_and_never_reach_zero() {
        let settings = MysqlSettings::default();
        let lease = |left: Duration| {
            let ends_at = Tick(0).after(left);
            Lease::new(Arc::new(ManualClock::default()), ends_at, LeaseCheck::On)
        };
        let idle = |left| settings.bounds(&lease(left)).idle;
        assert_eq!(idle(Duration::from_secs(60)), Duration::from_secs(3));
        assert_eq!(idle(Duration::from_millis(2_900)), Duration::from_secs(2));
        assert_eq!(idle(Duration::from_millis(1)), TIMEOUT_MIN);
    }
}
