//! Metrics of a node, as Prometheus reads them; docs/reference/metrics.md has the same list.
//!
//! Times and refusals are counted as they happen. Everything else is a fact about the state, and is read when somebody
//! asks for it.

use std::sync::atomic::Ordering;

use prometheus::{Encoder as _, Gauge, GaugeVec, IntCounterVec, Opts, Registry, TextEncoder};
use tenure_proto::v1;

use crate::access::Call;
use crate::activity::events::Counts;
use crate::grpc::Services;

/// Everything that this node has to tell now, of groups as far as the caller may see them.
pub(super) async fn scrape(services: &Services, call: &Call) -> Result<Vec<u8>, prometheus::Error> {
    let facts = Registry::new();
    let gauge = |name: &str, help: &str, value: f64| {
        let gauge = Gauge::new(name, help)?;
        gauge.set(value);
        facts.register(Box::new(gauge))
    };
    let status = services.cluster_status(call);
    let leads = status.leader == status.node;
    gauge("tenure_raft_leader", "1 on the raft leader", f64::from(u8::from(leads)))?;
    gauge(
        "tenure_majority",
        "1 while this node can reach a majority",
        f64::from(u8::from(services.hears_a_majority())),
    )?;
    gauge("tenure_raft_term", "Newest term that this node knows", number(status.term))?;
    gauge(
        "tenure_applied_entries",
        "Index of the last entry that this node has applied",
        number(status.applied),
    )?;
    gauge("tenure_log_bytes", "Size of the log on disk", number(status.wal_bytes))?;
    gauge("tenure_nodes", "Nodes of the cluster", number(status.nodes.len() as u64))?;
    if let Some(free) = services.disk_free_bytes() {
        gauge(
            "tenure_disk_free_bytes",
            "Free space in the file system of the data directory",
            number(free),
        )?;
    }
    for (name, help, fact) in OF_NODE {
        if let Some(value) = fact(&status) {
            gauge(name, help, value)?;
        }
    }
    of_peers(&facts, &status.nodes)?;
    of_node_problems(&facts, &status.problems)?;

    let mut groups = services.groups().await;
    groups.retain(|group| call.sees(&group.group));
    gauge("tenure_groups", "Groups of consumers", number(groups.len() as u64))?;
    of_groups(&facts, &groups)?;
    of_rows(&facts, &groups)?;
    of_events(&facts, services, &groups)?;
    of_identities(&facts, call)?;
    let mut text = Vec::new();
    let encoder = TextEncoder::new();
    encoder.encode(&services.metrics().registry.gather(), &mut text)?;
    encoder.encode(&facts.gather(), &mut text)?;
    Ok(text)
}

/// A gauge of this node; absent where it does not apply.
type OfNode = (&'static str, &'static str, fn(&v1::ClusterStatusResponse) -> Option<f64>);

const OF_NODE: [OfNode; 4] = [
    (
        "tenure_certificate_expiry_timestamp_seconds",
        "When the certificate of this node expires",
        |status| status.certificate_expires_unix_ms.map(seconds),
    ),
    (
        "tenure_last_backup_timestamp_seconds",
        "When this node last sent a complete backup",
        |status| status.health.as_ref()?.last_backup_unix_ms.map(seconds),
    ),
    ("tenure_access_errors", "Errors in the access and TLS files of this node", |status| {
        Some(number(status.health.as_ref()?.access_errors.len() as u64))
    }),
    ("tenure_access_digest", "Hash of the access rules in effect at this node", |status| {
        status.health.as_ref()?.access_digest.map(number)
    }),
];

fn of_peers(facts: &Registry, nodes: &[v1::ClusterNode]) -> Result<(), prometheus::Error> {
    let help = "1 if the Raft leader cannot reach the node";
    let gauges = GaugeVec::new(Opts::new("tenure_node_unreachable", help), &["node_id"])?;
    for node in nodes {
        if let Some(unreachable) = node.unreachable {
            gauges.with_label_values(&[&node.node.to_string()]).set(u8::from(unreachable).into());
        }
    }
    facts.register(Box::new(gauges))
}

fn of_node_problems(
    facts: &Registry,
    problems: &[v1::NodeProblem],
) -> Result<(), prometheus::Error> {
    let help = "1 for each problem of a node, as `tenure cluster` names it";
    let gauges = GaugeVec::new(Opts::new("tenure_node_problem", help), &["node_id", "problem"])?;
    for v1::NodeProblem { node, kind, .. } in problems {
        gauges.with_label_values(&[&node.to_string(), kind]).set(1.0);
    }
    facts.register(Box::new(gauges))
}

type OfEvents = (&'static str, &'static str, fn(Counts) -> u64);

const OF_EVENTS: [OfEvents; 4] = [
    ("tenure_group_moves_total", "Partitions that changed owner", |counts| counts.moves),
    ("tenure_group_expired_leases_total", "Members whose lease expired", |counts| {
        counts.expired_leases
    }),
    ("tenure_group_fenced_commits_total", "Offset commits of stale owners", |counts| {
        counts.fenced_commits
    }),
    (
        "tenure_group_fenced_sink_writes_total",
        "Grants under which a sink refused a write",
        |counts| counts.fenced_sink_writes,
    ),
];

/// Every group has these counters from the start, so that `increase()` sees its first event.
fn of_events(
    facts: &Registry,
    services: &Services,
    groups: &[v1::GroupSummary],
) -> Result<(), prometheus::Error> {
    for (name, help, count) in OF_EVENTS {
        let counters = IntCounterVec::new(Opts::new(name, help), &["group"])?;
        for group in groups {
            let Ok(id) = group.group.parse() else { continue };
            counters.with_label_values(&[&group.group]).inc_by(count(services.event_counts(&id)));
        }
        facts.register(Box::new(counters))?;
    }
    Ok(())
}

/// A fact about each group; nothing where it is not known.
type OfGroup = (&'static str, &'static str, fn(&v1::GroupSummary) -> Option<f64>);

const OF_GROUPS: [OfGroup; 29] = [
    (
        "tenure_group_healthy",
        "1 while there is evidence that all partitions make progress",
        |group| {
            let is_known = group.no_progress_ms.is_some() && group.health() != v1::Health::Unknown;
            // Stored letters do not concern progress, and their notice hides no other.
            let has_only_letters = group.diagnosis.as_ref().is_some_and(|found| {
                ["letters-retrying", "letters-stored"].contains(&found.problem.as_str())
            });
            is_known
                .then(|| u8::from(group.health() == v1::Health::Healthy || has_only_letters).into())
        },
    ),
    (
        "tenure_group_no_progress_seconds",
        "Longest time that a partition has waited for a commit",
        |group| group.no_progress_ms.map(seconds),
    ),
    (
        "tenure_group_unfenced_attempts",
        "Attempts that may have committed rows outside the fence, of members with one in the last hour",
        |group| Some(number(group.unfenced_attempts)),
    ),
    ("tenure_group_dead_letters", "Dead letters since the running members started", |group| {
        Some(number(group.dead_letters.as_ref()?.count))
    }),
    (
        "tenure_group_stored_letters",
        "Open dead letters in the database or topic, up to 10000",
        |group| Some(number(group.stored_letters?.count)),
    ),
    (
        "tenure_group_stored_letters_age_seconds",
        "How old the count of stored letters is",
        |group| Some(seconds(group.stored_letters?.age_ms)),
    ),
    (
        "tenure_group_stored_letters_is_upper_bound",
        "1 if that count of a topic includes other groups' letters",
        |group| {
            Some(number(u64::from(
                group.stored_letters.filter(|stored| stored.in_topic)?.is_upper_bound,
            )))
        },
    ),
    (
        "tenure_group_stored_letters_expiry_seconds",
        "Time until retention may remove the oldest letter in a topic",
        |group| Some(seconds(group.stored_letters?.expires_in_ms?)),
    ),
    ("tenure_group_removed_letters", "The most open letters that Kafka has removed", |group| {
        let stored = group.stored_letters.filter(|stored| stored.in_topic)?;
        Some(number(stored.removed.max(stored.was_replaced.into())))
    }),
    ("tenure_group_dead_letters_per_minute", "Dead letters in the last minute", |group| {
        Some(number(group.dead_letters.as_ref()?.last_minute))
    }),
    (
        "tenure_group_deferrals_per_minute",
        "Records that handlers deferred in the last minute",
        |group| Some(number(group.deferrals.as_ref()?.last_minute)),
    ),
    (
        "tenure_group_handled_per_minute",
        "Records that handlers committed in the last minute, in a group that defers",
        |group| group.deferrals.as_ref().map(|_| number(group.handled_last_minute)),
    ),
    ("tenure_group_outbox_oldest_seconds", "How long the oldest outbox row has waited", |group| {
        Some(seconds(group.outbox.as_ref()?.oldest_ms))
    }),
    (
        "tenure_group_deferred_oldest_seconds",
        "How long the oldest deferred row has been due",
        |group| Some(seconds(group.deferred.as_ref()?.oldest_ms)),
    ),
    ("tenure_group_handled_per_second", "Records that handlers commit per second", |group| {
        Some(number(group.handled_last_minute) / 60.0)
    }),
    ("tenure_group_handler_seconds", "Mean time of the handlers for a record", |group| {
        Some(number(group.handler_us?) / 1e6)
    }),
    ("tenure_group_failing_members", "Members that fail where another member does not", |group| {
        Some(group.failing_members.into())
    }),
    ("tenure_group_slow_members", "Members that are drained because they are slow", |group| {
        Some(group.slow_members.into())
    }),
    ("tenure_group_members", "Members of a group", |group| Some(group.members.into())),
    ("tenure_group_partitions", "Partitions of a group", |group| Some(group.partitions.into())),
    (
        "tenure_group_unowned_partitions",
        "Partitions without an owner, excluding paused ones",
        |group| Some(group.unowned.into()),
    ),
    ("tenure_group_paused_partitions", "Partitions that operators have paused", |group| {
        Some(group.paused.into())
    }),
    ("tenure_group_revoking_partitions", "Partitions that are being revoked", |group| {
        Some(group.revoking.into())
    }),
    ("tenure_group_stalled_partitions", "Partitions that are owned and do not advance", |group| {
        group.not_advancing.map(f64::from)
    }),
    ("tenure_group_halted", "1 while a group waits for an operator", |group| {
        Some(u8::from(!group.halted.is_empty()).into())
    }),
    ("tenure_group_lag_records", "Records that a group has not read, as far as known", |group| {
        // A zero would hide the partitions whose lag is unknown.
        group.lag.filter(|lag| lag.records > 0 || lag.unknown == 0).map(|lag| number(lag.records))
    }),
    ("tenure_group_lag_seconds", "How long the oldest of these has waited", |group| {
        group.lag?.waiting_ms.map(|waiting_ms| number(waiting_ms) / 1_000.0)
    }),
    ("tenure_group_lag_age_seconds", "How old the lag of a group is", |group| {
        group.lag.map(|lag| number(lag.age_ms) / 1_000.0)
    }),
    ("tenure_group_lag_unknown_partitions", "Partitions whose lag is not known", |group| {
        group.lag.map(|lag| lag.unknown.into())
    }),
];

fn of_groups(facts: &Registry, groups: &[v1::GroupSummary]) -> Result<(), prometheus::Error> {
    for (name, help, fact) in OF_GROUPS {
        let gauges = GaugeVec::new(Opts::new(name, help), &["group"])?;
        for group in groups {
            if let Some(value) = fact(group) {
                gauges.with_label_values(&[&group.group]).set(value);
            }
        }
        facts.register(Box::new(gauges))?;
    }
    let help = "1 and the gravest problem of a group, as `tenure why` names it; 0 without one";
    let problems = GaugeVec::new(Opts::new("tenure_group_problem", help), &["group", "problem"])?;
    for group in groups {
        let found = group.diagnosis.as_ref().filter(|found| !found.passes);
        let problem = found.map_or("", |found| found.problem.as_str());
        problems
            .with_label_values(&[group.group.as_str(), problem])
            .set(f64::from(u8::from(found.is_some())));
    }
    facts.register(Box::new(problems))
}

type OfRows = (&'static str, &'static str, fn(&v1::GroupSummary) -> Option<&v1::RowQueue>);

const OF_ROWS: [OfRows; 2] = [
    ("tenure_group_outbox_rows", "Rows that wait to be published", |group| group.outbox.as_ref()),
    ("tenure_group_deferred_rows", "Rows that wait to be handled", |group| group.deferred.as_ref()),
];

fn of_rows(facts: &Registry, groups: &[v1::GroupSummary]) -> Result<(), prometheus::Error> {
    for (name, help, rows) in OF_ROWS {
        let gauges = GaugeVec::new(Opts::new(name, help), &["group", "state"])?;
        for group in groups {
            let Some(&v1::RowQueue { pending, refused, overdue, .. }) = rows(group) else {
                continue;
            };
            for (state, count) in [("pending", pending), ("refused", refused), ("overdue", overdue)]
            {
                gauges.with_label_values(&[group.group.as_str(), state]).set(number(count));
            }
        }
        facts.register(Box::new(gauges))?;
    }
    Ok(())
}

fn of_identities(facts: &Registry, call: &Call) -> Result<(), prometheus::Error> {
    let counter = |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &["identity"]);
    let calls = counter("tenure_identity_calls_total", "Calls of an identity")?;
    let bytes = counter("tenure_identity_request_bytes_total", "What an identity has sent")?;
    let refused =
        counter("tenure_identity_refused_calls_total", "Calls of an identity above its quota")?;
    for (name, usage) in call.usages() {
        for (counter, count) in
            [(&calls, &usage.calls), (&bytes, &usage.bytes), (&refused, &usage.refused)]
        {
            counter.with_label_values(&[&name]).inc_by(count.load(Ordering::Relaxed));
        }
    }
    for counter in [calls, bytes, refused] {
        facts.register(Box::new(counter))?;
    }
    Ok(())
}

const fn seconds(ms: u64) -> f64 {
    number(ms) / 1_000.0
}

#[allow(clippy::cast_precision_loss, reason = "Prometheus has no other numbers")]
const fn number(value: u64) -> f64 {
    value as f64
}
