//! Runs the Go and Java examples on Kafka and PostgreSQL.

#![cfg(test)]

mod example;
mod group;
mod scenarios;

use self::example::Example;
use self::group::Group;

const CLASSIC: &str = "session.timeout.ms=6000 heartbeat.interval.ms=500";
const KIP_848: &str = "group.protocol=consumer";

fn check(example: &Example, properties: &str, scenario: fn(&Group)) {
    if let Some(group) = Group::new(example, properties) {
        scenario(&group);
    }
}

macro_rules! tests {
    ($(#[$tier:meta])? $language:ident, $example:ident) => {
        mod $language {
            use crate::languages::example::$example;
            use crate::languages::{CLASSIC, KIP_848, check, scenarios};

            #[test]
            $(#[$tier])?
            fn late_write_is_refused() {
                check(&$example, CLASSIC, scenarios::late_write);
            }

            #[test]
            #[ignore = "full tier"]
            fn late_write_is_refused_with_kip_848() {
                check(&$example, KIP_848, scenarios::late_write);
            }

            #[test]
            #[ignore = "full tier"]
            fn late_write_duplicates_records_without_the_fence() {
                check(&$example, CLASSIC, scenarios::late_write_without_the_fence);
            }

            #[test]
            #[ignore = "full tier"]
            fn member_suspended_with_the_lock_is_replaced_and_reconnects() {
                check(&$example, CLASSIC, scenarios::suspended_with_the_lock);
            }

            #[test]
            #[ignore = "full tier"]
            fn kafka_offset_applies_only_until_the_database_has_one() {
                check(&$example, CLASSIC, scenarios::offsets);
            }
        }
    };
}

// Building the Go libraries takes more than a minute.
tests! { #[ignore = "full tier"] go, GO }
tests! { java, JAVA }
