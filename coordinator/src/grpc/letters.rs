//! Service `Letters`. It runs beside the driver, so that it delays no heartbeat.

mod attachments;

use std::time::Duration;

use tenure_model::{ErrorCode, GroupId, MemberId};
use tenure_proto::convert::{Malformed, name};
use tenure_proto::v1;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

pub(super) use self::attachments::Attachments;
use super::Services;
use super::status_layer::with_error_code;
use crate::access::Call;
use crate::error::CallError;
use crate::session::validate::secret;

/// How long a new stream may take to name its member.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(10);

#[tonic::async_trait]
impl v1::letters_server::Letters for Services {
    type AttachStream = ReceiverStream<Result<v1::LetterTask, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::LetterReport>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let call = Call::of(&request)?.clone();
        let mut reports = request.into_inner();
        let first = timeout(FIRST_REPORT_WAIT, reports.message()).await.unwrap_or(Ok(None));
        let first = first.map_err(|status| with_error_code(&status))?;
        let first = first.ok_or_else(|| Malformed::new("member", "is missing: send it first"))?;

        call.permit(&first.group)?;
        let group: GroupId = name("group", &first.group)?;
        let member: MemberId = name("member", &first.member)?;
        let secret = secret("secret", &first.secret)?;
        self.at_leader().await?;
        self.check_legacy_call(secret)?;
        if !self.knows_member(&group, &member, secret)? {
            let message = format!("{member} is not a member of {group}: join first");
            return Err(CallError::new(ErrorCode::UnknownMember, message).into());
        }

        let (tasks, outbound) = mpsc::channel(1);
        tokio::spawn(Stream { services: self.clone(), group, reports, tasks }.run());
        Ok(Response::new(ReceiverStream::new(outbound)))
    }
}

/// The stream of one member.
struct Stream {
    services: Services,
    group: GroupId,
    reports: Streaming<v1::LetterReport>,
    tasks: mpsc::Sender<Result<v1::LetterTask, Status>>,
}

impl Stream {
    /// Runs for as long as this node leads.
    async fn run(self) {
        let mut closing = self.services.0.closing.clone();
        let mut leadership = self.services.0.raft.leadership();
        tokio::select! {
            _ = closing.wait_for(|closing| *closing) => {}
            _ = leadership.wait_for(|now| !now.is_me) => {}
            () = self.relay() => {}
        }
    }

    async fn relay(mut self) {
        loop {
            tokio::select! {
                () = self.tasks.closed() => return,
                report = self.reports.message() => {
                    let Ok(Some(report)) = report else { return };
                    if let Some(stored) = report.stored {
                        let shared = &self.services.0;
                        shared.attachments.set_count(&self.group, stored, shared.clock.now());
                    }
                }
            }
        }
    }
}
