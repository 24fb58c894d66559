//! Each spelling and input file gives the right result, or a message that names the cause.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tenure_harness::wait::{assert_elapsed, happens};

use crate::operate::group::{OperatedGroup, orders};

const RESET: &str = "tenure offsets reset $G -r test";

/// A running group that has committed all 300 records of each of its three partitions.
fn caught_up(name: &'static str) -> OperatedGroup {
    let operated = OperatedGroup::new(name, 3);
    for number in 0..900 {
        operated.source.append(&orders(), number % 3, number.to_string()).unwrap();
    }
    operated.member("ann");
    until_caught_up(&operated);
    operated
}

fn until_caught_up(operated: &OperatedGroup) {
    let is_done = happens(|| {
        let group = operated.described();
        (0..3)
            .map(|index| &group["partitions"][index])
            .all(|info| info["committed"] == 300 && info["end_offset"] == 300)
    });
    assert!(is_done, "{:#}", operated.described());
}

fn new_offsets(result: &Value) -> Vec<u64> {
    result["partitions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["reset"]["to_offset"].as_u64().unwrap())
        .collect()
}

#[test]
fn reset_targets_are_echoed_as_understood_or_refused_with_both_readings() {
    let operated = caught_up("spellings");
    let berlin = format!("TZ=CET-1 {RESET}");
    let noon = "2024-03-01T12:00:00.000Z";

    for (target, echoed) in [
        ("--to 2024-03-01T14:00:00.000+02:00", noon),
        ("--to 2024-03-01T17:30:00+05:30", noon),
        ("--to @1709294400", noon),
        ("--to-datetime 2024-03-01T12:00:00.000", noon),
        ("--to start", "earliest"),
        ("--to-earliest", "earliest"),
        ("--to end", "latest"),
        ("--to +10", " 310 "),
        ("--to -10", "skips 0 records and reprocesses 30"),
        ("--shift-by -1000 --topic orders:0,2", "reprocesses 600"),
        ("--to-offset 1709294400", " 1709294400 "),
    ] {
        operated.expect(&format!("{berlin} {target} --dry-run"), 0, &[echoed]);
    }

    for (target, readings) in [
        (
            "--to 1709294400000",
            ["--to @1709294400000 for the time 2024-03-01T12:00:00Z", "--to-offset"],
        ),
        ("--to 1709294400", ["--to @1709294400", "--to-offset 1709294400"]),
        ("--to 20240301", ["far beyond the end of the log, 300", "--to latest"]),
        ("--to '2024-03-01 12:00:00'", ["12:00:00Z for UTC", "12:00:00+01:00 for local time"]),
        ("--by-duration 30M", ["30m for minutes", "30months for months"]),
        ("--to -1", ["--to latest", "--shift-by -1"]),
        ("--to latest ''", ["has no topic", "tenure partitions"]),
    ] {
        operated.expect(&format!("{berlin} {target}"), 2, &readings);
    }
    assert_eq!(operated.described()["partitions"][0]["offset_reset"], Value::Null);

    operated.expect("tenure history $G orders/0 --at-time $(($(date +%s) + 1))", 0, &["ann"]);
    operated.expect("tenure replay $G --since 1709294400 --dry-run -r test", 0, &[noon]);
    operated.expect("tenure cluster settings ttl_ms=12s --dry-run -r test", 0, &["12000"]);
    operated.expect(
        "env -u TENURE_COORDINATORS tenure -c $TENURE_COORDINATORS offsets show $G",
        0,
        &["orders/2"],
    );
}

#[test]
fn offsets_move_by_file_and_by_shift() {
    let operated = caught_up("offset-files");
    let exported = operated.expect("tenure offsets export $G | tee saved.csv", 0, &[]);
    assert_eq!(exported, "orders,0,300\norders,1,300\norders,2,300\n");

    // As kafka-consumer-groups writes it, after an editor on Windows has saved it.
    operated.expect(
        r"printf '\357\273\277orders,0,120\r\norders,1,120\r\norders,2,7\r\n\r\n' > kafka.csv",
        0,
        &[],
    );
    let result = operated.json_of(&format!("{RESET} --from-file kafka.csv --execute"));
    assert_eq!(new_offsets(&result), [120, 120, 7]);
    assert_eq!(
        result["records"],
        json!({ "skipped": 0, "reprocessed": 653, "finished_beyond_offset": 0, "unknown_partitions": 0 })
    );
    assert_eq!(new_offsets(&operated.json_of(&format!("{RESET} --from-file saved.csv"))), [300; 3]);

    let unknown = format!("printf 'orders,0,1\\norders,3,1' | {RESET} --from-file -");
    operated.expect(&unknown, 1, &["no partition orders/3"]);
    assert!(happens(|| operated.described()["partitions"][0]["end_offset"] == 300));
    let time = format!("echo orders,0,1798223755322 | {RESET} --from-file -");
    operated.expect(&time, 2, &["resembles the time 2026-"]);
    assert_eq!(operated.described()["partitions"][0]["offset_reset"]["to_offset"], 300);

    // The retry finds the partition further on, and must not shift it again.
    let shift = format!("{RESET} orders/0 --shift-by -10 --request-id shift-once");
    let first = operated.json_of(&shift);
    assert_eq!(new_offsets(&first), [290]);
    operated.append(5);
    assert!(happens(|| operated.described()["partitions"][0]["committed"] == 305));
    assert_eq!(operated.json_of(&shift)["partitions"], first["partitions"]);
}

#[test]
fn huge_file_is_refused_within_a_cpu_second_under_a_memory_limit() {
    refuses_huge_file("huge-files");
}

#[test]
#[ignore = "full tier"]
fn huge_file_is_refused_within_a_second_of_wall_time() {
    assert_elapsed(
        "the slowest refusal",
        refuses_huge_file("huge-files-timed"),
        Duration::from_secs(1),
    );
}

/// Returns the longest time that a command took.
fn refuses_huge_file(name: &'static str) -> Duration {
    let operated = OperatedGroup::new(name, 1);
    operated.expect(
        "dd if=/dev/null of=huge bs=1 seek=3000000000 && tenure certs authority",
        0,
        &[],
    );

    let mut longest = Duration::ZERO;
    for (command, exit) in [
        ("offsets reset $G -r test --from-file huge", 2),
        ("serve --config huge", 2),
        ("sink check --url-file huge", 2),
        ("signing-key huge", 1),
        ("certs show huge", 2),
        ("groups --authority huge", 2),
        ("groups --authority certs/authority.pem --token-file huge", 2),
        ("report-lag --kafka $TENURE_COORDINATORS --kafka-config huge", 2),
        ("cluster verify huge", 1),
    ] {
        let cause =
            if command.starts_with("cluster") { "not a Tenure backup" } else { "too large" };
        let started = Instant::now();
        operated.expect(
            &format!("ulimit -v 1500000; ulimit -t 1; tenure {command}"),
            exit,
            &["huge", cause],
        );
        longest = longest.max(started.elapsed());
    }

    let long_line = "printf '%0900000d' 0 > long.toml; tenure serve --config long.toml";
    assert!(operated.expect(long_line, 2, &["long.toml"]).len() < 5_000);
    longest
}

#[test]
fn byte_order_mark_does_not_change_what_a_file_means() {
    let operated = OperatedGroup::new("marked-files", 1);
    operated.expect("tenure signing-key key && tenure certs authority && mkdir store && echo file:$PWD/store > url", 0, &[]);

    for (command, file) in [
        ("signing-key", "key"),
        ("certs show", "certs/authority.pem"),
        ("sink check --url-file", "url"),
    ] {
        let plain = operated.expect(&format!("tenure {command} {file}"), 0, &[]);
        let script =
            format!(r"printf '\357\273\277' | cat - {file} > marked; tenure {command} marked");
        assert_eq!(operated.expect(&script, 0, &[]).lines().next(), plain.lines().next());
    }
}
