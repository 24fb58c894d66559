//! A service still reads every environment variable of the last release, and gives its values the same meaning.

use std::time::Duration;

use tenure::Settings;
use tenure_sdk::lease::LeaseCheck;
use tenure_sdk::source::ResetPolicy;

use crate::baseline;
use crate::release::{CURRENT, LAST};

/// The names of the released variables, one per line.
pub(crate) fn released() -> String {
    baseline::recorded("variables.txt", || LAST.shop(&["variables"]))
}

#[test]
fn released_variables_are_read() {
    baseline::assert_kept("variables.txt", released, &CURRENT.shop(&["variables"]));
}

#[test]
fn released_values_keep_their_meaning() {
    type HasEffect = fn(Settings) -> bool;
    let cases: &[(&str, HasEffect)] = &[
        ("DATABASE_URL=sqlite:a.db", |all| all.database_url.unwrap() == "sqlite:a.db"),
        ("KAFKA_BOOTSTRAP=a:1,b:2", |all| all.kafka.bootstrap == "a:1,b:2"),
        ("TENURE_COORDINATORS=a:1, [::1]:2", |all| all.coordinators == ["a:1", "[::1]:2"]),
        ("TENURE_INSTANCE_ID=a-0", |all| all.instance_id == "a-0".parse().ok()),
        ("TENURE_LABELS=rack=a, version=1.4", |all| all.labels[1].1 == "1.4"),
        ("TENURE_HTTP_LISTEN=127.0.0.1:80", |all| all.http_listen.unwrap().port() == 80),
        ("TENURE_LEASE_TTL=1m 30s", |all| all.lease.ttl_ms == 90_000),
        ("TENURE_LEASE_CHECK=off", |all| all.lease_check == LeaseCheck::Off),
        ("TENURE_RESET_POLICY=latest", |all| all.reset_policy == ResetPolicy::Latest),
        ("TENURE_RESET_POLICY=NONE", |all| all.reset_policy == ResetPolicy::Fail),
        ("TENURE_SUCCEEDS=old", |all| all.succeeds.unwrap() == "old"),
        ("TENURE_SETTLING_PERIOD=2m", |all| all.settling_period.as_secs() == 120),
        ("TENURE_MIRROR=old", |all| all.mirror.unwrap() == "old"),
        ("TENURE_BATCH_RECORDS=1000000", |all| all.batch.records == 1_000_000),
        ("TENURE_BATCH_WAIT=250us", |all| all.batch.wait == Duration::from_micros(250)),
        ("TENURE_SHARED_TRANSACTIONS=false", |all| !all.shared_transactions),
        ("TENURE_SHARED_TRANSACTIONS=0", |all| !all.shared_transactions),
        ("TENURE_SHARED_TRANSACTIONS=yes", |all| all.shared_transactions),
        ("TENURE_CONNECTIONS_MAX=2", |all| all.connections_max == 2),
        ("TENURE_IDLE_IN_TRANSACTION_TIMEOUT=9s", |all| {
            all.idle_in_transaction_timeout.as_secs() == 9
        }),
        ("TENURE_DEAD_LETTERS_IN_A_ROW=0", |all| all.dead_letters_in_a_row == 0),
        ("TENURE_STARTUP_TIMEOUT=24h", |all| all.startup_timeout.as_secs() == 86_400),
        ("TENURE_SHUTDOWN_TIMEOUT=500ms", |all| all.shutdown_timeout.as_millis() == 500),
        ("TENURE_ATTEMPTS_MAX=3", |all| all.attempts_max == 3),
        ("TENURE_REPORT_REASONS=off", |all| !all.report_reasons),
        ("TENURE_TRANSACTION_PER_MESSAGE=off", |all| !all.transaction_per_message),
        ("TENURE_ONE_AT_A_TIME=on", |all| all.one_at_a_time),
        ("TENURE_ONE_AT_A_TIME=off", |all| all.parallel_partitions),
        ("TENURE_BATCH_BYTES=1000", |all| all.batch.bytes == 1000),
        ("TENURE_CALL_DEADLINE=1h", |all| all.call_deadline == Some(Duration::from_secs(3600))),
        ("TENURE_LOCAL=on", |all| all.local),
        ("TENURE_REPORT_RECORDS=on", |all| all.report_records),
        ("TENURE_SECOND_OPINION=off", |all| !all.second_opinion),
        ("TENURE_DEAD_LETTER_TOPIC=letters", |all| all.dead_letter_topic == "letters".parse().ok()),
        ("TENURE_MIRROR= ", |all| all.mirror.is_none()),
    ];

    for (assignment, has_effect) in cases {
        let (given, value) = assignment.split_once('=').unwrap();
        let settings =
            Settings::from_variables("shop", |name| (name == given).then(|| value.into()));
        assert!(has_effect(settings.unwrap()), "{assignment}");
    }
}
