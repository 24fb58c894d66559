//! Service `Letters`. It runs beside the driver, so that it delays no heartbeat.

mod attachments;
mod change;
mod dispatch;
mod requests;
mod stream;

use std::time::Duration;

use tenure_core::command::LetterChange;
use tenure_model::{ErrorCode, GroupId, MemberId};
use tenure_proto::convert::{Malformed, name};
use tenure_proto::v1;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

pub(super) use self::attachments::Attachments;
use self::stream::Stream;
use super::Services;
use super::status_layer::with_error_code;
use crate::access::Call;
use crate::error::{CallError, unexpected};
use crate::session::validate::secret;

/// How long a new stream may take to name its member.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(10);

#[tonic::async_trait]
impl v1::letters_server::Letters for Services {
    type AttachStream = ReceiverStream<Result<v1::LetterTask, Status>>;

    async fn list(
        &self,
        request: Request<v1::ListLettersRequest>,
    ) -> Result<Response<v1::ListLettersResponse>, Status> {
        let call = Call::of(&request)?;
        let wire = request.get_ref();
        call.permit(&wire.group)?;
        let group: GroupId = name("group", &wire.group)?;
        let list = requests::list(wire)?;

        // Letters can hold personal data, so reading them has an audit line too.
        let _actor = call.change(&wire.group, "", "");
        call.describe(
            "list-letters",
            list.selection.as_ref().map(|all| requests::subject(all, None)).unwrap_or_default(),
            "",
        );

        let member = self.attached_member(&group, None).await?;
        let task = v1::LetterTask { list: Some(list), ..Default::default() };
        let result = self.run_letter_task(&group, &member, task).await?;
        Ok(Response::new(result.list.ok_or_else(|| unexpected("list of letters"))?))
    }

    async fn retry(
        &self,
        request: Request<v1::ChangeLettersRequest>,
    ) -> Result<Response<v1::ChangeLettersResponse>, Status> {
        self.change_letters(&request, LetterChange::Retry).await.map(Response::new)
    }

    async fn discard(
        &self,
        request: Request<v1::ChangeLettersRequest>,
    ) -> Result<Response<v1::ChangeLettersResponse>, Status> {
        self.change_letters(&request, LetterChange::Discard).await.map(Response::new)
    }

    async fn undo(
        &self,
        request: Request<v1::ChangeLettersRequest>,
    ) -> Result<Response<v1::ChangeLettersResponse>, Status> {
        self.change_letters(&request, LetterChange::Undo).await.map(Response::new)
    }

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
        // Such a member would reorder a large retry, and take an undo for a retry.
        if !first.keeps_order {
            let problem = "is not set: upgrade the service to 0.1.8 or later";
            return Err(Malformed::new("keeps_order", problem).into());
        }

        self.at_leader().await?;
        if !self.knows_member(&group, &member, secret)? {
            let message = format!("{member} is not a member of {group}: join first");
            return Err(CallError::new(ErrorCode::UnknownMember, message).into());
        }

        let (tasks, outbound) = mpsc::channel(1);
        let has_topic = first.has_topic;
        let jobs = self.0.attachments.attach(&group, member.clone(), has_topic);
        tokio::spawn(
            Stream { services: self.clone(), group, member, has_topic, reports, tasks, jobs }.run(),
        );
        Ok(Response::new(ReceiverStream::new(outbound)))
    }
}
