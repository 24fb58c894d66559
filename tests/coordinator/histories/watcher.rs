//! A watcher over all groups: every grant that it is told of belongs to a history.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tenure_proto::v1;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::v1::watch_response::Message;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

use crate::histories::{Call, Kind, Outcome, micros};

/// Longest silence of a node before another one is asked: a watch says something every 3 s.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// How long it goes on after the last call was answered.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Grants by the group that they are of.
type Grants = BTreeMap<String, Vec<Call>>;

pub(crate) struct Watcher {
    ending: watch::Sender<bool>,
    task: JoinHandle<Grants>,
}

pub(crate) fn start(addresses: Vec<String>, started: Instant) -> Watcher {
    let (ending, ended) = watch::channel(false);
    let following = follow(addresses, started, ended);
    let task = tenure_harness::cluster::block_on(async move {
        // Inside the runtime that all callers share.
        tokio::runtime::Handle::current()
    })
    .spawn(following);
    Watcher { ending, task }
}

impl Watcher {
    pub(crate) async fn finish(self) -> Grants {
        sleep(LAST_WORDS).await;
        self.ending.send_replace(true);
        self.task.await.unwrap()
    }
}

async fn follow(
    addresses: Vec<String>,
    started: Instant,
    mut ended: watch::Receiver<bool>,
) -> Grants {
    let mut seen = Seen { started, whole: 0, grants: Grants::new() };
    let end = async move { drop(ended.wait_for(|ended| *ended).await) };
    tokio::select! {
        () = end => {}
        () = seen.follow(addresses) => {}
    }
    seen.grants
}

struct Seen {
    started: Instant,
    /// Everything up to this revision was told.
    whole: u64,
    grants: Grants,
}

impl Seen {
    /// Follows one node after the other, for ever.
    async fn follow(&mut self, addresses: Vec<String>) {
        for address in addresses.iter().cycle() {
            self.follow_at(address).await;
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Follows one node until it says no more.
    async fn follow_at(&mut self, address: &str) {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let Ok(Ok(channel)) = timeout(SILENCE_MAX, endpoint.connect()).await else { return };
        let request =
            v1::WatchRequest { from_revision: self.whole + 1, ..v1::WatchRequest::default() };
        let watched = OwnershipClient::new(channel).watch(request).await;
        let Ok(mut stream) = watched.map(tonic::Response::into_inner) else { return };
        while let Ok(Ok(Some(response))) = timeout(SILENCE_MAX, stream.message()).await {
            match response.message {
                Some(Message::Progress(progress)) => self.whole = self.whole.max(progress.revision),
                Some(Message::Revision(part)) => {
                    for change in &part.changes {
                        self.take(change);
                    }
                    if part.last_of_revision {
                        self.whole = part.revision;
                    }
                }
                Some(Message::Compacted(_)) | None => panic!("nothing is forgotten: {response:?}"),
            }
        }
    }

    fn take(&mut self, change: &v1::Change) {
        if change.kind() != v1::ChangeKind::Granted {
            return;
        }
        let told = Call {
            client: usize::MAX >> 1,
            kind: Kind::Watch,
            outcome: Outcome::Done,
            holder: change.member.clone(),
            epoch: change.epoch,
            offset: -1,
            valid_us: 0,
            // The grant came at some time after the start.
            called_us: 0,
            returned_us: micros(self.started),
        };
        self.grants.entry(change.group.clone()).or_default().push(told);
    }
}
