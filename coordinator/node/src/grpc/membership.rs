//! Service `Membership`: the session of one member.
//!
//! One task per stream carries messages between the member, its [`Session`], the driver and the log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use tenure_core::command::MemberRef;
use tenure_model::{Incarnation, Tick};
use tenure_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::Services;
use super::signing::{Holder, sign_stream};
use super::status_layer::with_error_code;
use crate::access::{Call, Peer};
use crate::driver::{Down, Request as DriverRequest, StreamClosed};
use crate::error::CallError;
use crate::leader::sessions::SessionId;
use crate::net::connection::PeerClosed;
use crate::proposer::Verdict;
use crate::raft::ProposeError;
use crate::session::join::{self, Admission};
use crate::session::{ActionId, Received, Session, validate};

/// How long a new stream may take to send its join.
const JOIN_WAIT: Duration = Duration::from_secs(10);

/// From the end of a session's stream to the end of its connection, where both have one cause.
const CLOSE_WAIT: Duration = Duration::from_millis(50);

/// How long the answers to acts are waited for after the driver let go of the session.
const LAST_ANSWERS_WAIT: Duration = Duration::from_secs(2);

type Outcome = (ActionId, Result<Verdict, ProposeError>);

#[tonic::async_trait]
impl v1::membership_server::Membership for Services {
    type SessionStream = BoxStream<'static, Down>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionUp>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (outbound, stream) = mpsc::channel(self.0.settings.queues.session_messages);
        let services = self.clone();
        let call = Call::of(&request)?.clone();
        // Absent where something else than a socket carries the call.
        let peer = request.extensions().get::<Peer>();
        let closed = peer.map(|peer| peer.closed.clone()).unwrap_or_default();
        let inbound = request.into_inner();
        let (holder, stream) = sign_stream(ReceiverStream::new(stream), &self.0.signer);
        tokio::spawn(async move {
            if let Err(status) = services.serve(&call, inbound, &closed, &outbound, &holder).await {
                // A member that is gone needs no reason.
                drop(outbound.send(Err(status)).await);
            }
        });
        Ok(Response::new(stream))
    }
}

impl Services {
    /// Serves one session to its end; an error is the stream's last word.
    async fn serve(
        &self,
        call: &Call,
        mut inbound: Streaming<v1::SessionUp>,
        closed: &PeerClosed,
        outbound: &mpsc::Sender<Down>,
        holder: &Holder,
    ) -> Result<(), Status> {
        let (join, receipt) = self.read_join(&mut inbound).await?;
        call.permit(&join.group)?;
        let joined = self.join(&join).await;
        let member = joined.inspect_err(|status| self.note_refused_join(&join, status))?;
        self.note_joined(&member.group, &member.member);
        call.member("join", &join.group, &join.member, &join.client);
        // Before the driver sends anything: the stream signs for this member. A stream has one join.
        drop(holder.set((member.group.clone(), member.member.clone())));
        let id = SessionId(self.0.sessions.fetch_add(1, Ordering::Relaxed));
        let (ended, mut end) = oneshot::channel();
        let outbound_of_driver = outbound.clone();
        let open = DriverRequest::Open {
            session: id,
            member: member.clone(),
            receipt,
            heartbeat: None,
            outbound: outbound_of_driver,
            closed: ended,
        };
        self.send_to_driver(open).await?;

        let session = Session::new(id, member);
        let proposals = FuturesUnordered::new();
        let mut task = SessionTask { services: self, session, outbound, proposals };
        let served = task.run(&mut inbound, &mut end).await;
        if task.session.has_left() {
            call.member("leave", &join.group, &join.member, "");
        }

        // The driver may have let go first, or ended.
        let by_peer = closed.within(CLOSE_WAIT).await;
        self.0.driver.send(DriverRequest::Close { session: id, by_peer }).await;
        served
    }

    async fn read_join(
        &self,
        inbound: &mut Streaming<v1::SessionUp>,
    ) -> Result<(v1::Join, Tick), Status> {
        let first = timeout(JOIN_WAIT, inbound.message()).await;
        let first = first.unwrap_or(Ok(None)).map_err(|status| with_error_code(&status))?;
        Ok((join::first_message(first)?, self.0.clock.now()))
    }

    async fn join(&self, wire: &v1::Join) -> Result<MemberRef, Status> {
        // What is not given follows from the cluster's settings, which a new raft leader may have to bring first.
        self.at_leader().await?;
        let join = validate::join(wire, self.settings().lease())?;
        let seen = Incarnation(wire.incarnation);

        let admission =
            self.0.raft.with_machine(|machine| join::admit(machine.state(), join, seen));
        match admission? {
            Admission::Propose(command, joining) => {
                let verdict = self.0.proposer.propose(*command).await?;
                Ok(joining.decided(verdict.result())?)
            }
            Admission::Claim(claim, conflict) => {
                let (answer, answered) = oneshot::channel();
                self.send_to_driver(DriverRequest::Claim { claim, answer }).await?;
                let place = answered.await.map_err(|_leads_no_more| CallError::not_leader(None))?;
                Err(conflict.error(place).into())
            }
        }
    }

    async fn send_to_driver(&self, request: DriverRequest) -> Result<(), CallError> {
        if self.0.driver.send(request).await { Ok(()) } else { Err(CallError::stopped()) }
    }
}

/// Performs the IO of a [`Session`].
struct SessionTask<'a> {
    services: &'a Services,
    session: Session,
    outbound: &'a mpsc::Sender<Down>,
    proposals: FuturesUnordered<BoxFuture<'static, Outcome>>,
}

impl SessionTask<'_> {
    async fn run(
        &mut self,
        inbound: &mut Streaming<v1::SessionUp>,
        end: &mut oneshot::Receiver<StreamClosed>,
    ) -> Result<(), Status> {
        let pending_max = self.services.0.settings.queues.session_acts;
        while self.respond().await {
            tokio::select! {
                ended = &mut *end => {
                    if ended.is_err() {
                        // Whoever gets no answer asks again.
                        drop(timeout(LAST_ANSWERS_WAIT, self.answer_the_rest()).await);
                    }
                    break;
                }
                Some(outcome) = self.proposals.next() => self.decided(outcome),
                message = inbound.message(), if self.session.is_reading(pending_max) => {
                    match message.map_err(|status| with_error_code(&status))? {
                        None => break,
                        Some(message) => self.receive(message).await?,
                    }
                }
            }
        }
        Ok(())
    }

    /// The driver let go of the session without a last word: another session took over, or the member left.
    async fn answer_the_rest(&mut self) {
        self.session.detach();
        while self.respond().await
            && let Some(outcome) = self.proposals.next().await
        {
            self.decided(outcome);
        }
    }

    /// Sends the responses that are ready. Returns whether the session continues.
    async fn respond(&mut self) -> bool {
        for down in self.session.take_responses() {
            if self.outbound.send(Ok(v1::SessionDown { down: Some(down) })).await.is_err() {
                return false;
            }
        }
        !self.session.is_finished()
    }

    async fn receive(&mut self, message: v1::SessionUp) -> Result<(), CallError> {
        if let Some(v1::session_up::Up::Heartbeat(beat)) = &message.up {
            self.services
                .record_refused_writes(&self.session.member().group, &beat.refused_writes)?;
        }

        let shared = &self.services.0;
        match self.session.receive(message, shared.clock.now())? {
            Received::Heartbeat(heartbeat) => {
                self.services.send_to_driver(DriverRequest::Heartbeat(heartbeat)).await?;
            }
            Received::Action(id, action) => {
                let command =
                    shared.raft.with_machine(|machine| action.into_command(machine.state()));
                let submitted = shared.proposer.submit(command);
                let verdict = async move { submitted?.outcome().await };
                self.proposals.push(Box::pin(async move { (id, verdict.await) }));
            }
            Received::Rejected => {}
        }
        Ok(())
    }

    fn decided(&mut self, (id, verdict): Outcome) {
        let result = match &verdict {
            Ok(verdict) => verdict.result().map_err(CallError::from),
            Err(error) => Err(error.clone().into()),
        };
        self.services
            .0
            .raft
            .with_machine(|machine| self.session.decided(id, result, machine.state()));
    }
}
