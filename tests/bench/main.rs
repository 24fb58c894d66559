//! The bench program in small: that each scenario works and what its last line says, not how fast anything is.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tenure_harness::process::tenure_bin;

/// Each starts nodes and ends with an error when their raft leader changes: not beside each other.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Runs one scenario, and gives its metrics. Those named are there; a missed bound is no failure here.
fn metrics(scenario: &str, more: &[&str], names: &[&str]) -> Value {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let output = Command::new(env!("CARGO_BIN_EXE_bench"))
        .args([scenario, "--small", "--json"])
        .args(more)
        .env("TENURE_BIN", tenure_bin())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let all = || format!("{text}{}", String::from_utf8_lossy(&output.stderr));
    let last = text.lines().last().unwrap_or_default();
    let json: Value = serde_json::from_str(last).unwrap_or_else(|_| panic!("{}", all()));
    assert_eq!(json["scenario"], scenario);
    assert!(json["setup"]["machine"].is_object(), "{json}");
    for name in names {
        assert!(json["metrics"][name].as_f64() >= Some(0.0), "{name} is missing in {json}");
    }
    json["metrics"].clone()
}

fn is_above_0(metrics: &Value, name: &str) {
    assert!(metrics[name].as_f64() > Some(0.0), "{name}: {metrics}");
}

#[test]
#[ignore = "full tier"]
fn bench_of_commits_says_rates_and_times() {
    let metrics = metrics(
        "commits",
        &[],
        &["rate_per_s", "p50_ms", "p99_ms", "lone_p50_ms", "fdatasync_p50_ms"],
    );
    is_above_0(&metrics, "rate_per_s");
    is_above_0(&metrics, "requests_per_entry");
    is_above_0(&metrics, "nodes_cpu_us_per_partition");
    assert!(metrics["p50_ms"].as_f64() <= metrics["p99_ms"].as_f64(), "{metrics}");
}

#[test]
#[ignore = "full tier"]
fn bench_of_tls_says_the_lower_of_its_ratios() {
    let metrics = metrics("commits", &["--tls"], &["tls_ratio", "tls_heartbeats_per_s"]);
    let ratio = |name: &str| metrics[name].as_f64().unwrap();
    let lower = ratio("tls_commits_ratio").min(ratio("tls_heartbeats_ratio"));
    assert!((ratio("tls_ratio") - lower).abs() < 0.001 && lower > 0.0, "{metrics}");
}

#[test]
#[ignore = "full tier"]
fn bench_of_heartbeats_says_rates_and_times() {
    let metrics =
        metrics("heartbeats", &[], &["rate_per_s", "p50_ms", "p99_ms", "fdatasync_p50_ms"]);
    is_above_0(&metrics, "rate_per_s");
    is_above_0(&metrics, "nodes_cpu_us_per_heartbeat");
}

#[test]
#[ignore = "full tier"]
fn bench_of_failover_says_gaps() {
    let metrics = metrics("failover", &[], &["gap_p50_ms", "gap_max_ms", "transfer_gap_max_ms"]);
    is_above_0(&metrics, "gap_p50_ms");
    assert!(metrics["gap_p50_ms"].as_f64() <= metrics["gap_max_ms"].as_f64(), "{metrics}");
}

#[test]
#[ignore = "full tier"]
fn bench_of_recovery_says_how_long_and_how_large() {
    let metrics = metrics("recovery", &[], &["reload_s", "rss_mib"]);
    is_above_0(&metrics, "reload_s");
    is_above_0(&metrics, "rss_mib");
}

#[test]
#[ignore = "full tier"]
fn bench_of_the_largest_group_says_when_all_is_owned() {
    let metrics = metrics("scale", &[], &["owned_s", "late_heartbeats", "rss_peak_mib"]);
    is_above_0(&metrics, "owned_s");
}

#[test]
#[ignore = "full tier"]
fn bench_of_a_full_machine_counts_elections() {
    metrics("steady", &[], &["elections", "p50_ms", "p99_ms"]);
}

#[test]
#[ignore = "full tier"]
fn bench_of_locks_says_rates_and_times() {
    let metrics = metrics("locks", &[], &["lone_p50_ms", "busy_p50_ms"]);
    is_above_0(&metrics, "lone_per_s");
    is_above_0(&metrics, "busy_per_s");
}

#[test]
#[ignore = "full tier"]
fn each_language_is_compared_with_its_loop() {
    let rows = "single-raw,trickle-postgres,network,shared-rows-processes,consumer-1000";
    let metrics = metrics("loops", &["--row", rows], &[]);
    assert_eq!(metrics["failed_rows"], 0.0, "{metrics}");

    for language in ["rust", "python", "spring"] {
        is_above_0(&metrics, &format!("{language}_single_raw_cpu_us_ratio"));
    }
    is_above_0(&metrics, "python_trickle_postgres_p50_ms_ratio");
    is_above_0(&metrics, "rust_shared_rows_processes_per_s_ratio");
    is_above_0(&metrics, "rust_consumer_1000_memory_mib_ratio");

    for language in ["rust", "python", "java", "spring"] {
        let figure = |name: &str| metrics[format!("{language}_network_{name}")].as_f64().unwrap();
        let ratio = figure("tenure_per_s") / figure("peer_per_s");
        assert!((figure("per_s_ratio") / ratio - 1.0).abs() < 0.05, "{metrics}");

        // The loop needs at least three round trips of 1 ms for a record.
        assert!(figure("peer_per_s") <= 350.0, "{metrics}");
        assert!(figure("peer_database_cpu_us") > 0.0, "{metrics}");
    }
}

#[test]
#[ignore = "full tier"]
fn parallel_keys_are_compared_with_both_peers() {
    let rows = "loop-wait,confluent-wait,webhooks,deployment-postgres";
    let metrics = metrics("keys", &["--row", rows], &[]);
    assert_eq!(metrics["failed_rows"], 0.0, "{metrics}");

    for language in ["rust", "python", "java", "spring"] {
        is_above_0(&metrics, &format!("{language}_confluent_wait_per_s_ratio"));
        is_above_0(&metrics, &format!("{language}_deployment_postgres_tenure_max_ms"));

        // A call takes over 20 ms, so only concurrent calls exceed 50 records per second.
        let rate = |side: &str| metrics[format!("{language}_loop_wait_{side}_per_s")].as_f64();
        assert!(rate("peer") < Some(50.0) && rate("tenure") > Some(50.0), "{metrics}");
    }
    for language in ["rust", "python", "java"] {
        is_above_0(&metrics, &format!("{language}_webhooks_rate_tenure_per_s"));
        assert_eq!(metrics[format!("{language}_webhooks_down_tenure_repeated")], 0.0, "{metrics}");
    }
}
