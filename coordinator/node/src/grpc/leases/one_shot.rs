//! A session that lasts one call.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_core::command::MemberRef;
use tenure_model::{Epoch, ErrorCode, Partition, Tick};
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down as DownKind;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::Status;

use super::super::Services;
use super::{Granted, granted};
use crate::driver::{Down, Request, StreamClosed};
use crate::error::CallError;
use crate::leader::member_status::{Held, Phase};
use crate::leader::sessions::{Heartbeat, Report, SessionId};
use crate::raft::ProposeError;

/// How long the raft leader may take to confirm that it leads.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// The member's session during one call. Dropped, it is closed; the membership stays.
pub(super) struct OneShotSession {
    services: Services,
    id: SessionId,
    inbound: mpsc::Receiver<Down>,
    /// The driver says its last word down the stream as well.
    _ended: oneshot::Receiver<StreamClosed>,
}

impl OneShotSession {
    /// Opens the session, which renews the member's lease as of `receipt`. Where the member has not joined just now, what
    /// is `held` runs, and leadership is confirmed first: [`OneShotSession::heartbeat_answer`] says whether it is the
    /// member's still.
    pub(super) async fn open(
        services: &Services,
        member: MemberRef,
        receipt: Tick,
        held: Option<(Partition, Epoch)>,
    ) -> Result<(Self, v1::Joined), Status> {
        let (outbound, inbound) = mpsc::channel(services.0.settings.queues.session_messages);
        let id = SessionId(services.0.sessions.fetch_add(1, Ordering::Relaxed));
        let (ended, end) = oneshot::channel();
        let open = Request::Open {
            session: id,
            member,
            receipt,
            heartbeat: held
                .map(|(partition, epoch)| first_heartbeat(id, receipt, partition, epoch)),
            outbound,
            closed: ended,
        };
        if !services.0.driver.send(open).await {
            return Err(CallError::from(ProposeError::Stopped).into());
        }
        let mut session = Self { services: services.clone(), id, inbound, _ended: end };
        let joined = session.wait(|down| match down {
            DownKind::Joined(joined) => Some(joined),
            DownKind::HeartbeatAnswer(_)
            | DownKind::Assignment(_)
            | DownKind::ActAnswer(_)
            | DownKind::Ended(_) => None,
        });
        let joined = joined.await?;
        Ok((session, joined))
    }

    /// The assignment as of the heartbeat that went with the opening.
    pub(super) async fn heartbeat_answer(&mut self) -> Result<v1::Assignment, Status> {
        let answer = self.wait(|down| match down {
            DownKind::HeartbeatAnswer(answer) => Some(answer.assignment.unwrap_or_default()),
            DownKind::Joined(_)
            | DownKind::Assignment(_)
            | DownKind::ActAnswer(_)
            | DownKind::Ended(_) => None,
        });
        answer.await
    }

    /// Waits until an assignment has the partition for good.
    pub(super) async fn until_granted(
        &mut self,
        first: Option<v1::Assignment>,
        partition: Partition,
    ) -> Result<Granted, Status> {
        let has = |assignment: &v1::Assignment| {
            granted(assignment, partition).filter(|found| found.release_within_ms.is_none())
        };
        if let Some(found) = first.as_ref().and_then(has) {
            return Ok(found);
        }
        loop {
            let down = self.next().await?;
            let assignment = match down {
                DownKind::Assignment(assignment) => Some(assignment),
                DownKind::HeartbeatAnswer(answer) => answer.assignment,
                DownKind::Joined(joined) => joined.assignment,
                DownKind::ActAnswer(_) | DownKind::Ended(_) => None,
            };
            if let Some(found) = assignment.as_ref().and_then(has) {
                return Ok(found);
            }
        }
    }

    async fn wait<T>(&mut self, mut pick: impl FnMut(DownKind) -> Option<T>) -> Result<T, Status> {
        let picked = async {
            loop {
                if let Some(picked) = pick(self.next().await?) {
                    return Ok(picked);
                }
            }
        };
        match timeout(ANSWER_WAIT, picked).await {
            Ok(result) => result,
            Err(_elapsed) => Err(CallError::not_leader(None).into()),
        }
    }

    /// The next message down; the end of the membership is an error.
    async fn next(&mut self) -> Result<DownKind, Status> {
        loop {
            let Some(message) = self.inbound.recv().await else {
                let message = "another call of the same holder took over: repeat this one";
                return Err(CallError::new(ErrorCode::Overloaded, message).into());
            };
            match message?.down {
                Some(DownKind::Ended(ended)) => {
                    let message = ended
                        .error
                        .map_or_else(|| "the lease was released".to_owned(), |error| error.message);
                    return Err(CallError::new(ErrorCode::MemberGone, message).into());
                }
                Some(down) => return Ok(down),
                None => {}
            }
        }
    }
}

fn first_heartbeat(
    session: SessionId,
    receipt: Tick,
    partition: Partition,
    epoch: Epoch,
) -> Heartbeat {
    let held = Held {
        partition,
        epoch,
        phase: Phase::Running,
        position: 0,
        phase_ms: 0,
        error: String::new(),
        still_ms: 0,
        end_offset: None,
        fault: None,
        committed: None,
        hindrance: None,
        failed_runs: 0,
        window: None,
    };
    Heartbeat {
        session,
        receipt,
        sequence: 1,
        report: Report::List(vec![held]),
        takes_as_held: false,
        setup_error: String::new(),
        checkpoints: Vec::new(),
        work: None,
        handlers: None,
        types_revision: 0,
    }
}

impl Drop for OneShotSession {
    fn drop(&mut self) {
        let (services, session) = (self.services.clone(), self.id);
        drop(tokio::spawn(async move {
            // The driver may have let go first, or ended.
            services.0.driver.send(Request::Close { session, by_peer: false }).await;
        }));
    }
}
