//! The nodes of the cluster: how far they are, and who they are.

mod args;
mod migrate;
mod recovery;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use serde_json::{Value, json};
use tenure_proto::v1;
use tenure_sdk::session::{CoordinatorClient, Repeat};

use self::args::{ChangeArgs, ClusterCommand, SettingsArgs};
use crate::client::operator::actor;
use crate::client::{Cluster, Nodes, Operator, request_id};
use crate::error::{Failure, exit};
use crate::render::{Table, line, optional, time};

pub(crate) use self::args::ClusterArgs;

/// A node that has not answered the raft leader for so long is down.
const DOWN_AFTER_MS: u64 = 3_000;

/// How long each node is waited for when there is no raft leader to ask.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

pub(crate) async fn run(args: &ClusterArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    match &args.command {
        None | Some(ClusterCommand::Status) => status(&cluster).await,
        Some(ClusterCommand::Backup(args)) => recovery::backup(&cluster, &args.file).await,
        Some(ClusterCommand::Verify(args)) => recovery::verify(&cluster, &args.file),
        Some(ClusterCommand::Restore(args)) => {
            recovery::restore(&cluster, &args.file, &args.node.config).await
        }
        Some(ClusterCommand::Recover(args)) => recovery::recover(&cluster, &args.config).await,
        Some(ClusterCommand::Migrate(args)) => migrate::run(&cluster, args).await,
        Some(ClusterCommand::Settings(args)) => {
            settings(&cluster, args).await.map_err(|failure| match failure.exit {
                exit::UNKNOWN => Failure {
                    message: "UNKNOWN: the change was not confirmed in time\n\
                              next: look with `tenure cluster settings`, or repeat it"
                        .to_owned(),
                    ..failure
                },
                _ => failure,
            })
        }
        Some(command) => change(&cluster, command).await.map_err(|failure| match failure.exit {
            exit::UNKNOWN => Failure {
                message: "UNKNOWN: the change was not confirmed in time\n\
                          next: look with `tenure cluster`, or repeat it: a change that is done is not done twice"
                    .to_owned(),
                ..failure
            },
            _ => failure,
        }),
    }
}

async fn change(cluster: &Cluster, command: &ClusterCommand) -> Result<(), Failure> {
    let done = match command {
        ClusterCommand::Status
        | ClusterCommand::Settings(_)
        | ClusterCommand::Backup(_)
        | ClusterCommand::Verify(_)
        | ClusterCommand::Migrate(_)
        | ClusterCommand::Restore(_)
        | ClusterCommand::Recover(_) => return Ok(()),
        ClusterCommand::AddLearner(args) => {
            let request = v1::AddLearnerRequest {
                change: Some(context(&args.change)),
                node: args.node,
                raft_address: args.raft_address.clone(),
                client_address: args.client_address.clone(),
            };
            (args.node, cluster.change(Nodes::add_learner, request).await?, "is in the cluster")
        }
        ClusterCommand::Promote(args) => {
            let request =
                v1::PromoteRequest { change: Some(context(&args.change)), node: args.node };
            (args.node, cluster.change(Nodes::promote, request).await?, "is a voter")
        }
        ClusterCommand::Remove(args) => {
            let known =
                cluster.read(Nodes::status, v1::ClusterStatusRequest { local: false }).await?;
            let was_there = known.nodes.iter().any(|node| node.node == args.node);
            let request =
                v1::RemoveRequest { change: Some(context(&args.change)), node: args.node };
            let now =
                if was_there { "is removed" } else { "is not in the cluster: nothing changed" };
            (args.node, cluster.change(Nodes::remove, request).await?, now)
        }
        ClusterCommand::Transfer(args) => {
            let request = v1::TransferLeaderRequest {
                change: Some(context(&args.change)),
                to: args.to.unwrap_or(0),
            };
            let response = cluster.change(Nodes::transfer_leader, request).await?;
            cluster.print(json!({ "raft_leader": response.leader }), || {
                line(format_args!("node {} is the raft leader", response.leader));
            });
            return Ok(());
        }
    };
    let (node, response, now) = done;
    cluster.print(json!({ "node": node, "index": response.index }), || {
        line(format_args!("node {node} {now}, as of index {}", response.index));
    });
    Ok(())
}

/// Shows the settings of the whole cluster, after the changes that are asked for.
async fn settings(cluster: &Cluster, args: &SettingsArgs) -> Result<(), Failure> {
    let settings = if args.changes.is_empty() {
        cluster.read(Nodes::status, v1::ClusterStatusRequest { local: false }).await?.settings
    } else {
        let to_wire =
            |(name, value): &(String, u64)| v1::Setting { name: name.clone(), value: *value };
        let request = v1::ChangeSettingsRequest {
            context: Some(v1::OperatorContext {
                request_id: request_id(),
                reason: args.reason.clone().unwrap_or_default(),
                actor: actor(args.actor.as_ref()),
                dry_run: args.dry_run,
            }),
            changes: args.changes.iter().map(to_wire).collect(),
        };
        cluster.change(Operator::change_settings, request).await?.settings
    };
    let values = settings.iter().map(|setting| (setting.name.clone(), json!(setting.value)));
    cluster.print(json!({ "settings": values.collect::<serde_json::Map<_, _>>() }), || {
        let mut table = Table::new(&["SETTING", "VALUE"]);
        for setting in &settings {
            table.row(vec![setting.name.clone(), setting.value.to_string()]);
        }
        table.print();
    });
    Ok(())
}

fn context(args: &ChangeArgs) -> v1::ClusterChange {
    v1::ClusterChange { reason: args.reason.clone(), actor: actor(args.actor.as_ref()) }
}

/// What the raft leader knows; without one, what the node that answers knows.
async fn status(cluster: &Cluster) -> Result<(), Failure> {
    let mut response =
        cluster.read(Nodes::status, v1::ClusterStatusRequest { local: true }).await?;
    if response.leader != 0 && response.leader != response.node {
        let request = v1::ClusterStatusRequest { local: false };
        match cluster.read(Nodes::status, request).await {
            Ok(better) => response = better,
            Err(failure) => {
                tracing::warn!(error = failure.message, "the raft leader does not answer");
            }
        }
    }
    let mut silent = BTreeSet::new();
    if response.leader != response.node {
        let answers = ask_each(cluster, &response).await;
        silent = answers.iter().filter(|(_, said)| said.is_none()).map(|(node, _)| *node).collect();
        let leads = |said: &v1::ClusterStatusResponse| said.leader == said.node;
        if let Some(better) = answers.into_iter().filter_map(|(_, said)| said).find(leads) {
            response = better;
        }
    }
    let down = down(&response, &silent);
    cluster.print(status_json(&response, &down), || status_table(&response, &down));
    let named = down.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let (message, exit) = if response.no_majority {
        let next = "start them, or mend the network between the nodes";
        (format!("no majority of the voters: down are {named}\nnext: {next}"), exit::NO_MAJORITY)
    } else if response.leader == 0 {
        ("no raft leader: an election is under way".to_owned(), exit::NO_MAJORITY)
    } else if !down.is_empty() {
        (format!("down: {named}"), exit::NODE_DOWN)
    } else {
        return Ok(());
    };
    Err(Failure { message, exit })
}

/// What each node says by itself; nothing where it does not answer.
async fn ask_each(
    cluster: &Cluster,
    known: &v1::ClusterStatusResponse,
) -> Vec<(u64, Option<v1::ClusterStatusResponse>)> {
    let asked = known.nodes.iter().map(|node| async {
        let client = CoordinatorClient::identified(
            vec![node.client_address.clone()],
            cluster.credentials.clone(),
        );
        let answer = client.call(Repeat::Safe, ANSWER_WAIT, |channel| async move {
            let request = v1::ClusterStatusRequest { local: true };
            Ok(Nodes::new(channel).status(request).await?.into_inner())
        });
        (node.node, answer.await.ok())
    });
    join_all(asked).await
}

/// The nodes that do not answer the raft leader; without one, `silent`.
fn down(response: &v1::ClusterStatusResponse, silent: &BTreeSet<u64>) -> BTreeSet<u64> {
    if response.leader != response.node {
        return silent.clone();
    }
    let others = response.nodes.iter().filter(|node| node.node != response.leader);
    let is_down = |node: &&v1::ClusterNode| node.acked_ago_ms.is_none_or(|ago| ago > DOWN_AFTER_MS);
    others.filter(is_down).map(|node| node.node).collect()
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
        "cluster {}  {leader}  term {}  majority heard {} ms ago{changing}",
        response.cluster, response.term, response.majority_heard_ago_ms,
    ));
    line(format_args!(
        "node {} answers: log {}  committed {}  applied {}  snapshot {}  log on disk {} bytes",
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
    line(format_args!("feature level {}  state {agreed}", response.feature_level));
    if let Some(end) = response.certificate_expires_unix_ms.filter(|end| ends_soon(*end)) {
        line(format_args!(
            "CERTIFICATE OF NODE {} ENDS AT {}: `tenure certs node` makes the next one",
            response.node,
            time(end),
        ));
    }
    if response.epoch_seen > 0 {
        line(format_args!(
            "EPOCH ABOVE THE COUNTER: a sink has seen e{seen}, this cluster has given none above e{}: it has lost \
             history; raise the floor with `tenure raise-epoch-floor {seen} --reason TEXT`",
            response.epoch_counter,
            seen = response.epoch_seen,
        ));
    }
    let full = response
        .nodes
        .iter()
        .filter(|node| matches!(node.disk(), v1::Disk::Reserve | v1::Disk::Full));
    for node in full {
        line(format_args!(
            "DISK FULL: node {} has less free space than limits.disk_reserve_mib: give it some, it goes on by itself",
            node.node,
        ));
    }
    let mut table = Table::new(&[
        "NODE",
        "ROLE",
        "LOG",
        "LAG",
        "ANSWERED",
        "KNOWS LEVEL",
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
