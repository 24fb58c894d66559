//! The nodes of the cluster: how far they are, and who they are.

mod args;
mod migrate;
mod owner;
mod recovery;
mod status;

use std::time::{Duration, Instant};

use serde_json::json;
use tenure_model::ErrorCode;
use tenure_proto::{error_of_status, v1};
use tonic::{Response, Status};

use self::args::{ChangeArgs, ClusterCommand, SettingsArgs};
use crate::client::operator::actor;
use crate::client::{Cluster, Nodes, Operator, request_id};
use crate::error::{Failure, exit};
use crate::render::{Table, line};

pub(crate) use self::args::ClusterArgs;

/// How long the leader may take to refuse a change.
const ATTEMPT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn run(args: &ClusterArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    match &args.command {
        None | Some(ClusterCommand::Status) => status::run(&cluster).await,
        Some(ClusterCommand::Backup(args)) => recovery::backup(&cluster, &args.file).await,
        Some(ClusterCommand::Verify(args)) => recovery::verify(&cluster, &args.file),
        Some(ClusterCommand::Restore(args)) => {
            recovery::restore(&cluster, &args.file, &args.node).await
        }
        Some(ClusterCommand::Migrate(args)) => migrate::run(&cluster, args).await,
        Some(ClusterCommand::Recover(args)) => recovery::recover(&cluster, args).await,
        Some(ClusterCommand::ConfirmMove(args)) => recovery::confirm_move(&cluster, args).await,
        Some(ClusterCommand::Settings(args)) => {
            let next = "look with `tenure cluster settings`, or repeat it";
            settings(&cluster, args).await.map_err(|failure| explain_unknown(failure, next))
        }
        Some(command) => {
            let next =
                "look with `tenure cluster`, or repeat it: a change that is done is not done twice";
            change(&cluster, command).await.map_err(|failure| explain_unknown(failure, next))
        }
    }
}

/// Replaces the usual advice for an unknown outcome, which names a request ID.
fn explain_unknown(failure: Failure, next: &str) -> Failure {
    if failure.exit != exit::UNKNOWN {
        return failure;
    }
    Failure::unknown("UNKNOWN: the change was not confirmed in time").next(next)
}

async fn change(cluster: &Cluster, command: &ClusterCommand) -> Result<(), Failure> {
    let done = match command {
        ClusterCommand::Status
        | ClusterCommand::Settings(_)
        | ClusterCommand::Backup(_)
        | ClusterCommand::Verify(_)
        | ClusterCommand::Migrate(_)
        | ClusterCommand::Restore(_)
        | ClusterCommand::ConfirmMove(_)
        | ClusterCommand::Recover(_) => return Ok(()),
        ClusterCommand::AddLearner(args) => {
            let request = v1::AddLearnerRequest {
                change: Some(context(&args.change)),
                node: args.node,
                raft_address: args.raft_address.clone(),
                client_address: args.client_address.clone(),
            };
            (args.node, submit(cluster, Nodes::add_learner, request).await?, "is in the cluster")
        }
        ClusterCommand::Promote(args) => {
            let request =
                v1::PromoteRequest { change: Some(context(&args.change)), node: args.node };
            (args.node, submit(cluster, Nodes::promote, request).await?, "is a voter")
        }
        ClusterCommand::Remove(args) => {
            let known =
                cluster.read(Nodes::status, v1::ClusterStatusRequest { local: false }).await?;
            let was_there = known.nodes.iter().any(|node| node.node == args.node);
            let request =
                v1::RemoveRequest { change: Some(context(&args.change)), node: args.node };
            let now =
                if was_there { "is removed" } else { "is not in the cluster: nothing changed" };
            (args.node, submit(cluster, Nodes::remove, request).await?, now)
        }
        ClusterCommand::Transfer(args) => {
            let request = v1::TransferLeaderRequest {
                change: Some(context(&args.change)),
                to: args.to.unwrap_or(0),
            };
            let response = submit(cluster, Nodes::transfer_leader, request).await?;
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
                confirm: String::new(),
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

/// Repeats a change that the leader refuses for the moment, while there is time for a whole attempt.
///
/// An attempt that the timeout cuts short would turn a definite refusal into an unknown outcome.
async fn submit<R: Clone, T>(
    cluster: &Cluster,
    method: impl AsyncFn(&mut Nodes, R) -> Result<Response<T>, Status>,
    request: R,
) -> Result<T, Failure> {
    let attempt = async |nodes: &mut Nodes, request: R| match method(nodes, request).await {
        Ok(response) => Ok(response.map(Ok)),
        Err(status) if error_of_status(&status).code == ErrorCode::Overloaded.as_str() => {
            Ok(Response::new(Err(error_of_status(&status))))
        }
        Err(status) => Err(status),
    };

    let started = Instant::now();
    loop {
        match cluster.change(&attempt, request.clone()).await? {
            Ok(response) => return Ok(response),
            Err(refusal) if started.elapsed() + ATTEMPT > cluster.timeout => {
                return Err(Failure::failed(format!("{}: {}", refusal.code, refusal.message)));
            }
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

fn context(args: &ChangeArgs) -> v1::ClusterChange {
    v1::ClusterChange { reason: args.reason.clone(), actor: actor(args.actor.as_ref()) }
}
