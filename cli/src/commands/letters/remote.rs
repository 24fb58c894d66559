//! Dead letters through the cluster, which passes each request to a running member.

use std::time::Duration;

use tenure_model::ErrorCode;
use tenure_proto::{error_of_status, v1};
use tenure_sdk::session::{Channel, Repeat};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

use super::{Change, ChangeArgs, TargetArgs};
use crate::client::operator::actor;
use crate::client::{Cluster, Letters, Nodes, QueryArgs, Service as _, request_id};
use crate::error::Failure;
use crate::render::shown;

/// A cluster that is down is reported long before the timeout of a request.
const CONNECT_MS_MAX: u64 = 20_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const TIMED_OUT: &str = "no response within --timeout-ms, so the request stops where it is; `tenure why` reports a call that hangs";

pub(super) struct Remote {
    cluster: Cluster,
    group: String,
    timeout: Duration,
}

/// The configured cluster, with a timeout of at most `timeout_ms_max`.
pub(super) fn cluster(target: &TargetArgs, timeout_ms_max: u64) -> Result<Cluster, Failure> {
    let connect = *target.cluster.connect.clone().map_err(Failure::usage)?;
    let timeout_ms = Some(target.timeout_ms.min(timeout_ms_max));
    Ok(Cluster::new(&QueryArgs { connect, output: target.output, wide: false, timeout_ms }))
}

impl Remote {
    pub(super) async fn open(target: &TargetArgs) -> Result<Self, Failure> {
        let cluster = cluster(target, CONNECT_MS_MAX)?;
        let group = target.group.to_string();

        cluster.overview(&group).await?;
        Ok(Self { cluster, group, timeout: Duration::from_millis(target.timeout_ms) })
    }

    pub(super) fn addresses(&self) -> String {
        self.cluster.addresses.join(",")
    }

    pub(super) async fn list(
        &self,
        request: v1::ListLettersRequest,
    ) -> Result<v1::ListLettersResponse, Failure> {
        let request = v1::ListLettersRequest { group: self.group.clone(), ..request };
        Box::pin(self.call(Letters::list, request, None)).await
    }

    pub(super) async fn change(
        &self,
        args: &ChangeArgs,
        change: Change,
        selection: v1::LetterSelection,
    ) -> Result<v1::ChangeLettersResponse, Failure> {
        let id = args.request_id.clone().unwrap_or_else(request_id);
        let context = v1::OperatorContext {
            request_id: id.clone(),
            reason: args.reason.clone(),
            actor: actor(args.actor.as_ref()),
            dry_run: args.dry_run,
            confirm: args.confirm.clone().unwrap_or_default(),
        };
        let request = v1::ChangeLettersRequest {
            context: Some(context),
            group: self.group.clone(),
            selection: Some(selection),
            all: args.all,
        };

        let change_id = (!args.dry_run).then_some(id.as_str());
        match change {
            Change::Retry => Box::pin(self.call(Letters::retry, request, change_id)).await,
            Change::Undo => Box::pin(self.call(Letters::undo, request, change_id)).await,
            Change::Discard => Box::pin(self.call(Letters::discard, request, change_id)).await,
        }
    }

    /// Repeats a call after the loss of a node or a member. [`Cluster::change`] would also repeat one that is only slow.
    async fn call<R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut Letters, R) -> Result<Response<T>, Status>,
        request: R,
        change_id: Option<&str>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut is_in_doubt = false;

        let failure = loop {
            let mut client = match Box::pin(self.channel()).await {
                Ok(channel) => Letters::open(channel),
                Err(failure) => break failure,
            };
            let status = match timeout_at(deadline, method(&mut client, request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded(TIMED_OUT),
            };

            let error = error_of_status(&status);
            let code = ErrorCode::parse(&error.code).unwrap_or(ErrorCode::Unknown);
            is_in_doubt |= [ErrorCode::Unknown, ErrorCode::Internal].contains(&code);
            let may_pass = code.is_retryable() || code == ErrorCode::Unknown;
            if !may_pass || Instant::now() + RETRY_PAUSE >= deadline {
                break Failure::refused(code, shown(&error.message));
            }
            sleep(RETRY_PAUSE).await;
        };

        Err(match change_id.filter(|_| is_in_doubt) {
            Some(id) => Failure::unknown(failure.message).next(format_args!(
                "check with `tenure letters list`, or repeat the command with --request-id {id}"
            )),
            None => failure,
        })
    }

    /// A connection to the Raft leader, or to a node that has just forwarded a call to it.
    async fn channel(&self) -> Result<Channel, Failure> {
        let probe =
            self.cluster.client.call(Repeat::Safe, self.cluster.timeout, |channel| async move {
                let mut nodes = Nodes::open(channel.clone());
                let status = nodes.status(v1::ClusterStatusRequest { local: false }).await;
                status.map(|_| channel)
            });

        match Box::pin(probe).await {
            Ok(channel) => Ok(channel),
            Err(error) => Err(Box::pin(self.cluster.explained(&error, true)).await),
        }
    }
}
