//! Why no node answers: said at once where waiting is of no use, and on a terminal as long as it may be.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use tenure_model::ErrorCode;
use tenure_proto::{error_of_status, v1};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{Cluster, Ownership, handshake};
use crate::error::Failure;
use crate::render::progress::StatusLine;

/// An answer that comes sooner needs no explanation.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long one node is looked at.
const LOOK: Duration = Duration::from_millis(400);

/// What is found at one address.
enum Found {
    /// Waiting does not help.
    Nothing(String),
    /// It may answer yet.
    Something(String),
}

/// Ends when no node of `cluster` is going to answer. Until then a terminal shows what is waited for.
pub(crate) async fn explain(cluster: &Cluster) -> Failure {
    let started = Instant::now();
    sleep(PATIENCE).await;
    let mut status = StatusLine::default();
    loop {
        match look_around(cluster).await {
            Ok(found) => {
                status.show(&format!("waiting for {} s: {found}", started.elapsed().as_secs()));
            }
            Err(failure) => return failure,
        }
        sleep(PATIENCE).await;
    }
}

/// What is found at the addresses of `cluster`; fails where no node there is going to answer.
pub(crate) async fn look_around(cluster: &Cluster) -> Result<String, Failure> {
    handshake::check(&cluster.addresses, cluster.credentials.as_ref()).await?;

    let found = join_all(cluster.addresses.iter().map(|address| look(cluster, address))).await;
    let is_hopeless = found.iter().all(|found| matches!(found, Found::Nothing(_)));
    let texts = found.into_iter().map(|found| match found {
        Found::Nothing(text) | Found::Something(text) => text,
    });
    let texts = texts.collect::<Vec<_>>().join("; ");
    if is_hopeless { Err(failure(&texts, &cluster.addresses)) } else { Ok(texts) }
}

/// No node answers, and nothing happened.
pub(crate) fn failure(problem: &str, addresses: &[String]) -> Failure {
    let is_local =
        |address: &String| ["127.", "localhost:"].iter().any(|host| address.starts_with(host));
    let trial = if addresses.iter().all(is_local) {
        "; `tenure serve --dev` starts one for a trial"
    } else {
        ""
    };
    let next = format!(
        "check that {} are client addresses of running nodes (--coordinators, \
         TENURE_COORDINATORS); start the nodes that are down{trial}",
        addresses.join(",")
    );
    Failure::refused(ErrorCode::NoLeader, problem).next(next)
}

async fn look(cluster: &Cluster, address: &str) -> Found {
    match timeout(LOOK, TcpStream::connect(address)).await {
        Err(_elapsed) => return Found::Something(format!("{address} does not respond")),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Found::Nothing(format!("{address} refuses the connection, no node runs there"));
        }
        Ok(Err(error)) => return Found::Nothing(format!("{address}: {error}")),
        Ok(Ok(_connection)) => {}
    }
    let is_slow = || Found::Something(format!("{address} does not respond"));
    let channel = match timeout(LOOK, cluster.client.connect(address, LOOK * 10)).await {
        Err(_elapsed) => return is_slow(),
        Ok(Err(problem)) => return Found::Nothing(format!("{address}: {problem}")),
        Ok(Ok(channel)) => channel,
    };
    let mut node = Ownership::new(channel);
    match timeout(LOOK, node.describe_cluster(v1::DescribeClusterRequest {})).await {
        Err(_elapsed) => is_slow(),
        Ok(Ok(known)) => match known.into_inner().leader {
            0 => Found::Something(format!("{address} knows no raft leader")),
            leader => Found::Something(format!("{address} follows node {leader}")),
        },
        Ok(Err(status)) => {
            let error = error_of_status(&status);
            // A node answers this question as soon as it takes part in a cluster. Whoever refuses for another reason lives,
            // and the call that waits gets its own answer.
            if error.code == ErrorCode::NoLeader.as_str() {
                Found::Nothing(error.message)
            } else {
                Found::Something(error.message)
            }
        }
    }
}
