//! Describes how a service behaves in a failure, and what has decided that.

use humantime::format_duration;
use tenure_sdk::consumer::FailurePolicy;
use tenure_sdk::model::Takeover;

use crate::abilities::Abilities;
use crate::settings::{CALL_DEADLINE, CONTINUE_FOR, SILENCE_MAX, Settings};

const IN_CODE: &str = "set in code";

/// What the policy of a service follows from.
pub(crate) struct PolicyInputs<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) policy: FailurePolicy,
    pub(crate) abilities: Abilities,
    pub(crate) has_before_step: bool,
}

impl PolicyInputs<'_> {
    /// One line for the log.
    pub(crate) fn describe(&self) -> String {
        if self.settings.local {
            return format!("policy: local mode (TENURE_LOCAL); {}", self.deadline());
        }
        format!("policy: {}; {}; {}", self.replacement(), self.continuation(), self.deadline())
    }

    fn replacement(&self) -> String {
        let FailurePolicy { lease_ttl, takeover, continue_for, silence_max } = self.policy;
        let lease = format!("after its lease of {}", format_duration(lease_ttl));

        match (continue_for.is_zero(), takeover) {
            (true, Takeover::Lease) => format!("replaced {lease} ({})", self.continuation_cause()),
            (true, Takeover::Fence) => {
                let cause = self.settings.consumer.takeover.map_or(IN_CODE, |_| "TENURE_TAKEOVER");
                format!("replaced when its coordinator connection closes, or {lease} ({cause})")
            }
            (false, _) if silence_max.is_zero() => {
                let cause = if self.settings.has_lease_ttl { "TENURE_LEASE_TTL" } else { IN_CODE };
                format!("replaced when its coordinator connection closes, or {lease} ({cause})")
            }
            (false, _) => format!(
                "replaced when its coordinator connection closes, or after {} without a heartbeat ({})",
                format_duration(silence_max),
                if silence_max == SILENCE_MAX { "default" } else { IN_CODE }
            ),
        }
    }

    fn continuation(&self) -> String {
        let cause = self.continuation_cause();
        if self.policy.continue_for.is_zero() {
            return format!("pauses without a coordinator ({cause})");
        }

        let duration = format_duration(self.policy.continue_for);
        format!("continues for {duration} without a coordinator ({cause})")
    }

    fn continuation_cause(&self) -> &'static str {
        let variables = &self.settings.consumer;
        let continue_for = self.policy.continue_for;

        match continue_for.is_zero() {
            _ if variables.continue_for == Some(continue_for) => "TENURE_CONTINUE_FOR",
            false if continue_for == CONTINUE_FOR && !self.has_before_step => "default",
            true if !self.abilities.rolls_back => "no database",
            true if self.has_before_step => "a before step without TENURE_CONTINUE_FOR",
            true if variables.takeover.is_some() => "TENURE_TAKEOVER",
            true | false => IN_CODE,
        }
    }

    fn deadline(&self) -> String {
        let Some(deadline) = self.settings.handler_deadline(self.abilities) else {
            return "no deadline for a call (TENURE_CALL_DEADLINE is not set)".to_owned();
        };

        let cause = match self.settings.call_deadline {
            Some(_) => "TENURE_CALL_DEADLINE",
            None if !self.abilities.has_server => "max.poll.interval.ms",
            None if deadline == CALL_DEADLINE => "default",
            None if deadline == self.settings.idle_in_transaction_timeout => {
                "TENURE_IDLE_IN_TRANSACTION_TIMEOUT"
            }
            None => "max.poll.interval.ms",
        };
        format!("a call may take {} ({cause})", format_duration(deadline))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::dialect::Dialect;

    const DEFAULT: FailurePolicy = FailurePolicy {
        lease_ttl: Duration::from_secs(10),
        takeover: Takeover::Lease,
        continue_for: CONTINUE_FOR,
        silence_max: SILENCE_MAX,
    };

    fn describe(variable: &str, policy: FailurePolicy, has_before_step: bool) -> String {
        let lookup = |name: &str| Some(variable.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        let settings = &Settings::from_variables("billing", lookup).unwrap();
        let abilities = Abilities::of(Some(Dialect::Postgres));
        PolicyInputs { settings, policy, abilities, has_before_step }.describe()
    }

    #[test]
    fn policy_names_the_setting_or_the_step_that_has_decided() {
        let pausing = FailurePolicy { continue_for: Duration::ZERO, ..DEFAULT };
        let leased = FailurePolicy { silence_max: Duration::ZERO, ..DEFAULT };

        for (line, expected) in [
            (
                describe("", DEFAULT, false),
                "after 3s without a heartbeat (default); continues for 1day",
            ),
            (
                describe("", pausing, true),
                "replaced after its lease of 10s (a before step without TENURE_CONTINUE_FOR); pauses",
            ),
            (describe("", pausing, false), "pauses without a coordinator (set in code)"),
            (describe("TENURE_LEASE_TTL=10s", leased, false), "lease of 10s (TENURE_LEASE_TTL)"),
            (describe("TENURE_TAKEOVER=lease", pausing, false), "coordinator (TENURE_TAKEOVER)"),
            (
                describe("TENURE_CONTINUE_FOR=24h", DEFAULT, true),
                "coordinator (TENURE_CONTINUE_FOR)",
            ),
            (describe("TENURE_CALL_DEADLINE=20m", DEFAULT, false), "20m (TENURE_CALL_DEADLINE)"),
        ] {
            assert!(line.contains(expected), "{line}");
        }
    }
}
