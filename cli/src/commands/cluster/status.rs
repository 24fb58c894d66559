//! `tenure cluster status`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tenure_proto::v1;

use crate::client::Cluster;
use crate::client::problems::{self, Problem};
use crate::client::survey::Survey;
use crate::error::{Failure, exit};
use crate::render::{Table, line, optional, shown, time};

pub(super) async fn run(cluster: &Cluster) -> Result<(), Failure> {
    let survey = Survey::take(cluster).await?;
    let (status, down) = (&survey.status, survey.down());
    let problems = problems::find(&survey, &down);

    let mut json = status_json(status, &down);
    json["last_backup_unix_ms"] = json!(survey.last_backup_unix_ms());
    json["problems"] = json!(problems);
    cluster.print(json, || {
        status_table(status, &down);
        print_notices(&survey);
        for Problem { message, next, .. } in &problems {
            line(format_args!("{}\nnext: {}", shown(message), shown(next)));
        }
    });

    availability(&survey, &down)?;
    match problems.first() {
        None => Ok(()),
        Some(first) => {
            Err(Failure::new(exit::NODE_DOWN, format!("unhealthy: {}", shown(&first.message))))
        }
    }
}

fn availability(survey: &Survey, down: &BTreeSet<u64>) -> Result<(), Failure> {
    let status = &survey.status;
    let named = down.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let unavailable = |message: &str| Failure::new(exit::NO_MAJORITY, message);

    if status.nodes.is_empty() {
        Err(unavailable(&format!("node {} is waiting to join a cluster", status.node))
            .next("run `tenure cluster add-learner` against that cluster"))
    } else if status.no_majority && down.is_empty() {
        Err(unavailable("no majority of the voters, although all nodes are running")
            .next("check the network between their Raft addresses"))
    } else if status.no_majority {
        Err(unavailable(&format!("no majority of the voters: down are {named}"))
            .next("start them, or fix the network between the nodes"))
    } else if status.leader != status.node && !down.contains(&status.leader) {
        Err(unavailable("no raft leader: an election is under way"))
    } else if !down.is_empty() {
        Err(Failure::new(exit::NODE_DOWN, format!("down: {named}")))
    } else {
        Ok(())
    }
}

/// Prints what deserves attention in a healthy cluster.
fn print_notices(survey: &Survey) {
    if survey.is_outside {
        line("no advertised address responds from here: check them from where the members run");
    }

    for own in survey.members() {
        if let Some(end) = own.certificate_expires_unix_ms.filter(|end| ends_soon(*end)) {
            line(format_args!(
                "CERTIFICATE OF NODE {} ENDS AT {}: renew it with `tenure certs node`",
                own.node,
                time(end),
            ));
        }
        if let Some(count @ 1..) = own.health.as_ref().map(|health| health.log_lines_dropped) {
            line(format_args!(
                "node {} has dropped {count} log lines: check its log reader",
                own.node
            ));
        }
    }

    if let Some(backup) = survey.last_backup_unix_ms() {
        line(format_args!("last backup {}", time(backup)));
    }
}

fn status_json(response: &v1::ClusterStatusResponse, down: &BTreeSet<u64>) -> Value {
    let nodes = response.nodes.iter().map(|node| {
        json!({
            "node": node.node,
            "client_address": node.client_address,
            "raft_address": node.raft_address,
            "voter": node.voter,
            "down": down.contains(&node.node),
            "raft_leader": node.node == response.leader,
            "last_log": node.last_log,
            "lag": node.lag,
            "acked_ago_ms": node.acked_ago_ms,
            "supported_level": node.supported_level,
            "version": node.version,
            "disk": disk(node),
        })
    });
    json!({
        "cluster": response.cluster,
        "cluster_id": response.cluster_id,
        "answered_by": response.node,
        "term": response.term,
        "raft_leader": response.leader,
        "last_log": response.last_log,
        "committed": response.committed,
        "applied": response.applied,
        "snapshot": response.snapshot,
        "wal_bytes": response.wal_bytes,
        "no_majority": response.no_majority,
        "majority_heard_ago_ms": response.majority_heard_ago_ms,
        "quorum_acked_ago_ms": response.majority_heard_ago_ms,
        "changing": response.changing,
        "feature_level": response.feature_level,
        "digest_agreed": response.digest_agreed,
        "certificate_expires_unix_ms": response.certificate_expires_unix_ms,
        "epoch_counter": response.epoch_counter,
        "incarnation": response.incarnation,
        "epoch_seen": Some(response.epoch_seen).filter(|seen| *seen > 0),
        "nodes": nodes.collect::<Vec<_>>(),
    })
}

fn status_table(response: &v1::ClusterStatusResponse, down: &BTreeSet<u64>) {
    let leader = match response.leader {
        0 if response.no_majority => "NO MAJORITY".to_owned(),
        0 => "no raft leader".to_owned(),
        leader => format!("raft leader {leader}"),
    };
    let changing = if response.changing { "  (a change of voters is under way)" } else { "" };
    line(format_args!(
        "cluster {}  {leader}  term {}  majority reached {} ms ago{changing}",
        response.cluster, response.term, response.majority_heard_ago_ms,
    ));
    line(format_args!(
        "node {} reports: log {}  committed {}  applied {}  snapshot {}  log on disk {} bytes",
        response.node,
        response.last_log,
        response.committed,
        response.applied,
        response.snapshot,
        response.wal_bytes,
    ));
    let agreed = match response.digest_agreed {
        0 => "not compared since it started".to_owned(),
        index => format!("as the majority's at {index}"),
    };
    let id = optional(response.cluster_id.as_ref());
    line(format_args!("cluster ID {id}  feature level {}  state {agreed}", response.feature_level));
    let mut table = Table::new(&[
        "NODE",
        "ROLE",
        "LOG",
        "LAG",
        "ANSWERED",
        "MAX LEVEL",
        "VERSION",
        "CLIENTS",
        "RAFT",
    ]);
    for node in &response.nodes {
        table.row(vec![
            node.node.to_string(),
            role(response, node, down.contains(&node.node)),
            optional(node.last_log),
            optional(node.lag),
            ms(node.acked_ago_ms),
            optional(node.supported_level),
            node.version.clone().unwrap_or_else(|| "-".to_owned()),
            node.client_address.clone(),
            node.raft_address.clone(),
        ]);
    }
    table.print();
}

/// Whether a certificate ends within 30 days.
fn ends_soon(end_unix_ms: u64) -> bool {
    const WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
    let end = SystemTime::UNIX_EPOCH + Duration::from_millis(end_unix_ms);
    end < SystemTime::now() + WARNING
}

fn role(response: &v1::ClusterStatusResponse, node: &v1::ClusterNode, is_down: bool) -> String {
    let role = if node.node == response.leader {
        "raft leader"
    } else if node.voter {
        "voter"
    } else {
        "learner"
    };
    if is_down { format!("{role}, DOWN") } else { role.to_owned() }
}

fn disk(node: &v1::ClusterNode) -> Option<&'static str> {
    match node.disk() {
        v1::Disk::Unspecified => None,
        v1::Disk::Enough => Some("enough"),
        v1::Disk::Reserve => Some("reserve"),
        v1::Disk::Full => Some("full"),
    }
}

fn ms(length: Option<u64>) -> String {
    length.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms"))
}
