//! One call to a peer that all entries and heartbeats of a task go through.
//!
//! Each request is answered, in order, and the next one does not wait for that. The call stays open from one stream of the
//! raft library to the next: opening one for each heartbeat costs more than the heartbeat.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::ready;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryFutureExt as _};
use openraft::RPCTypes;
use openraft::entry::RaftEntry as _;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesResponse, StreamAppendResult};
use tenure_proto::raft::Packet;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status};

use super::{Lane, Peer};
use crate::raft::types::{LogId, TypeConfig};

/// Requests on their way at the same time: what a slow peer makes this node hold in memory.
const UNANSWERED_MAX: usize = 8;
/// How long the news of a commit waits for entries that could bring it along.
const COMMIT_WAIT: Duration = Duration::from_millis(2);

/// Some entries, or none: a heartbeat, or the news of a commit.
type Request = openraft::raft::AppendEntriesRequest<TypeConfig>;

/// What became of one request.
pub(super) type Appended = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// See the module.
pub(super) struct AppendCall {
    requests: mpsc::UnboundedSender<Request>,
    answers: BoxStream<'static, Result<Packet, Status>>,
}

impl AppendCall {
    /// Opens it with the first request: waiting for an answer before that would cost a round trip.
    pub(super) fn new(peer: &Peer) -> Result<Self, Status> {
        let (requests, waiting) = mpsc::unbounded_channel();
        let (wire, target) = (peer.network.wire.clone(), peer.target);
        // One that cannot be written ends the call.
        let packets = UnboundedReceiverStream::new(waiting)
            .map(move |request| wire.pack(target, &request))
            .take_while(|packet| ready(packet.is_ok()))
            .filter_map(async |packet| packet.ok());
        let mut client = peer.network.client(&peer.network.address_of(target), peer.lane)?;
        let open = async move { client.append(packets).await.map(Response::into_inner) };
        Ok(Self { requests, answers: open.try_flatten_stream().boxed() })
    }
}

/// One stream of requests of the raft library.
pub(super) struct Appending<'a, S> {
    peer: &'a mut Peer,
    call: AppendCall,
    limit: Duration,
    /// Nothing once they have ended.
    requests: Option<S>,
    /// What the requests without an answer are about: the entry before theirs, and their last one.
    unanswered: VecDeque<(Option<LogId>, Option<LogId>)>,
    /// News of a commit, and how long it waits.
    commit: Option<(Request, Instant)>,
}

impl<'a, S> Appending<'a, S>
where
    S: Stream<Item = Request> + Unpin + Send + 'a,
{
    pub(super) fn new(peer: &'a mut Peer, call: AppendCall, limit: Duration, requests: S) -> Self {
        let (unanswered, commit) = Default::default();
        Self { peer, call, limit, requests: Some(requests), unanswered, commit }
    }

    /// The answers, in the order of the requests.
    pub(super) fn answers(self) -> impl Stream<Item = Appended> + Send + 'a {
        futures::stream::unfold(Some(self), async |state| {
            let mut appending = state?;
            let Some(appended) = appending.next_answer().await else {
                // All is answered: the call serves the next stream too.
                *appending.peer.appending.get_mut() = Some(appending.call);
                return None;
            };
            let goes_on = matches!(appended, Ok(Ok(_)));
            Some((appended, goes_on.then_some(appending)))
        })
    }

    async fn next_answer(&mut self) -> Option<Appended> {
        loop {
            if self.requests.is_none() {
                if let Some((request, _)) = self.commit.take() {
                    self.send(request);
                }
                if self.unanswered.is_empty() {
                    return None;
                }
            }
            let wait = self.commit.as_ref().map(|(_, until)| *until);
            tokio::select! {
                biased;
                answer = timeout(self.limit, self.call.answers.next()), if !self.unanswered.is_empty() => {
                    return Some(match answer {
                        Ok(answer) => self.read(answer),
                        Err(_elapsed) => Err(RPCError::Timeout(self.peer.timeout(RPCTypes::AppendEntries, self.limit))),
                    });
                }
                request = next_of(&mut self.requests), if self.unanswered.len() < UNANSWERED_MAX => match request {
                    Some(request) => self.take(request),
                    None => self.requests = None,
                },
                () = sleep_until(wait.unwrap_or_else(Instant::now)), if wait.is_some() => {
                    if let Some((request, _)) = self.commit.take() {
                        self.send(request);
                    }
                }
            }
        }
    }

    fn take(&mut self, request: Request) {
        // Whatever follows knows of the commit too.
        let waiting = self.commit.take();
        if request.entries.is_empty() {
            let until = waiting.map_or_else(|| Instant::now() + COMMIT_WAIT, |(_, until)| until);
            self.commit = Some((request, until));
        } else {
            self.send(request);
        }
    }

    fn send(&mut self, request: Request) {
        let last = request.entries.last().map(|entry| entry.log_id());
        self.unanswered.push_back((request.prev_log_id, last.or(request.prev_log_id)));
        // Where the call has ended, the answer says why.
        drop(self.call.requests.send(request));
    }

    fn read(&mut self, answer: Option<Result<Packet, Status>>) -> Appended {
        let (previous, last) = self.unanswered.pop_front().unwrap_or_default();
        let ended = || Err(Status::unavailable("the peer has ended the call"));
        let read = answer.unwrap_or_else(ended).and_then(|packet| {
            self.peer.network.unpack::<AppendEntriesResponse<TypeConfig>>(self.peer.target, &packet)
        });
        let answer = read.map_err(|status| self.peer.refused_by(&status))?;
        self.peer.refused = false;
        self.watch_for_reversion(&answer, previous, last);
        Ok(answer.into_stream_result(previous, last))
    }

    /// A conflict at an entry that the peer has acknowledged means that its log went backwards.
    fn watch_for_reversion(
        &mut self,
        answer: &AppendEntriesResponse<TypeConfig>,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) {
        let peer = &mut *self.peer;
        match answer {
            AppendEntriesResponse::Success => peer.acknowledged = peer.acknowledged.max(last),
            AppendEntriesResponse::Conflict
                if was_acknowledged(peer.lane, previous, peer.acknowledged) =>
            {
                peer.acknowledged = None;
                peer.network.reversions.lock().insert(peer.target, Instant::now());
                tracing::error!(node = %peer.target, "a node has lost entries that it had acknowledged");
            }
            AppendEntriesResponse::Conflict
            | AppendEntriesResponse::PartialSuccess(_)
            | AppendEntriesResponse::HigherVote(_) => {}
        }
    }
}

/// Whether the peer has acknowledged `previous`, given the last entry that it `acknowledged` on this lane.
///
/// A heartbeat always names an acknowledged entry, even if the acknowledgement came on another lane.
fn was_acknowledged(lane: Lane, previous: Option<LogId>, acknowledged: Option<LogId>) -> bool {
    previous.is_some() && (lane == Lane::Liveness || previous <= acknowledged)
}

/// The next one; waits for ever once there is none to come.
async fn next_of<S: Stream + Unpin>(requests: &mut Option<S>) -> Option<S::Item> {
    match requests {
        Some(requests) => requests.next().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::CommittedLeader;

    fn entry(index: u64) -> LogId {
        LogId { leader_id: CommittedLeader::new(2), index }
    }

    #[test]
    fn heartbeat_names_an_entry_that_another_lane_saw_acknowledged() {
        assert!(was_acknowledged(Lane::Liveness, Some(entry(8)), Some(entry(7))));
        assert!(was_acknowledged(Lane::Liveness, Some(entry(8)), None));
        assert!(!was_acknowledged(Lane::Liveness, None, Some(entry(7))));
    }

    #[test]
    fn search_for_the_end_of_a_log_names_entries_that_were_never_acknowledged() {
        assert!(!was_acknowledged(Lane::Entries, Some(entry(8)), Some(entry(7))));
        assert!(was_acknowledged(Lane::Entries, Some(entry(7)), Some(entry(7))));
    }
}
