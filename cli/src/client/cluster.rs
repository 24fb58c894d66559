//! Calls to the Raft leader, with retries and explained failures.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tenure_model::ErrorCode;
use tenure_sdk::session::{CallError, CoordinatorClient, Credentials};
use tonic::{Response, Status};

use crate::client::connect::CONNECTION;
use crate::client::{ConnectArgs, Service, handshake, silence};
use crate::error::Failure;
use crate::input::time::milliseconds_in;
use crate::render::{Output, line, structured, structured_rows};

/// How to reach the cluster and how to print.
#[derive(Clone, Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    /// Output format.
    #[arg(long, short = 'o', global = true, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
    /// Show all columns, full text and absolute times.
    #[arg(long, global = true)]
    pub(crate) wide: bool,
    /// Timeout, in milliseconds or with a unit such as 5s. Default: 10s.
    #[arg(long, global = true, help_heading = CONNECTION, value_parser = milliseconds_in(1..=3_600_000))]
    pub(crate) timeout_ms: Option<u64>,
}

impl QueryArgs {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.unwrap_or(10_000))
    }
}

/// One cluster as the commands see it.
pub(crate) struct Cluster {
    pub(crate) client: CoordinatorClient,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) addresses: Vec<String>,
    pub(crate) timeout: Duration,
    output: Output,
    /// Tables show everything.
    pub(crate) wide: bool,
}

impl Cluster {
    pub(crate) fn new(query: &QueryArgs) -> Self {
        let ConnectArgs { coordinators, credentials } = query.connect.clone();
        // Commands that join a group pass the unchanged credentials to their member.
        let credentials = credentials.map(Credentials::accepting_proxies);
        Self {
            client: CoordinatorClient::identified(coordinators.clone(), credentials.clone()),
            credentials,
            addresses: coordinators,
            timeout: query.timeout(),
            output: query.output,
            wide: query.wide,
        }
    }

    /// Makes a call that changes nothing in the replicated state.
    pub(crate) async fn read<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, Failure> {
        Box::pin(self.call(method, request, true)).await
    }

    /// Makes a call whose outcome is unknown if the response is lost.
    pub(crate) async fn change<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, Failure> {
        Box::pin(self.call(method, request, false)).await
    }

    async fn call<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
        is_read: bool,
    ) -> Result<T, Failure> {
        let is_sent = AtomicBool::new(false);
        let send = async |service: &mut S, request| {
            is_sent.store(true, Ordering::Relaxed);
            method(service, request).await
        };
        let call = super::call(&self.client, self.timeout, send, request);

        let explained = async {
            let failure = silence::explain(self).await;
            // A change that was sent may have happened: only the call itself can say.
            if !is_read && is_sent.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            failure
        };

        tokio::select! {
            biased;
            response = call => match response {
                Ok(response) => Ok(response),
                Err(error) => Err(self.explained(&error, is_read).await),
            },
            failure = explained => Err(failure),
        }
    }

    /// Why a call failed. Without a raft leader, what is found at each address: the last one that was asked may be the one
    /// that is down.
    pub(crate) async fn explained(&self, error: &CallError, is_read: bool) -> Failure {
        match error {
            CallError::Refused(refused) if refused.code == ErrorCode::NoLeader => {
                let found = silence::look_around(self).await;
                found.map_or_else(
                    |failure| failure,
                    |found| silence::failure(&found, &self.addresses),
                )
            }
            CallError::Refused(refused) if refused.code == ErrorCode::Unauthenticated => {
                let cause = handshake::check(&self.addresses, self.credentials.as_ref()).await;
                cause.err().unwrap_or_else(|| self.failure(error, is_read))
            }
            CallError::Refused(_) | CallError::Unknown { .. } => self.failure(error, is_read),
        }
    }

    fn failure(&self, error: &CallError, is_read: bool) -> Failure {
        match error {
            CallError::Refused(refused) => Failure::refused(
                refused.code,
                format!("{}{}", refused.message, next_step(refused.code)),
            ),
            CallError::Unknown { .. } if is_read => Failure::failed(format!("UNKNOWN: {error}")),
            CallError::Unknown { .. } => Failure::unknown(format!(
                "UNKNOWN: {error}\nnext: the request may have been applied; check with `tenure describe`, or repeat it with the same \
                     --request-id (by default {})",
                request_id()
            )),
        }
    }

    pub(crate) fn prints_tables(&self) -> bool {
        self.output == Output::Table
    }

    /// Like [`Self::print`], for a list that can be long. `rows` are added to `head` under `key`.
    pub(crate) fn print_rows(
        &self,
        head: Value,
        key: &str,
        rows: impl Iterator<Item = Value>,
        table: impl FnOnce(),
    ) {
        match self.output {
            Output::Json | Output::Yaml => line(structured_rows(self.output, &head, key, rows)),
            Output::Table => table(),
        }
    }

    pub(crate) fn print(&self, json: Value, table: impl FnOnce()) {
        match self.output {
            Output::Json | Output::Yaml => structured(self.output, &json),
            Output::Table => table(),
        }
    }
}

fn next_step(code: ErrorCode) -> &'static str {
    const STEPS: [(ErrorCode, &str); 3] = [
        (ErrorCode::UnknownGroup, "\nnext: `tenure groups` lists the groups"),
        (ErrorCode::UnknownMember, "\nnext: `tenure members GROUP` lists the members"),
        (ErrorCode::UnknownPartition, "\nnext: `tenure partitions GROUP` lists the partitions"),
    ];
    STEPS.iter().find(|(known, _)| *known == code).map_or("", |(_, step)| step)
}

/// A name for the request of this process, so that a repetition after a lost answer is the same request.
pub(crate) fn request_id() -> String {
    static MADE_UP: LazyLock<String> =
        LazyLock::new(|| format!("cli-{:016x}", rand::random::<u64>()));
    MADE_UP.clone()
}
