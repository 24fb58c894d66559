//! Passes a task to a member of its group, and waits for the result.

use std::time::Duration;

use tenure_core::State;
use tenure_core::command::LetterChange;
use tenure_model::{ErrorCode, GroupId, Home};
use tenure_proto::v1;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::attachments::{Attachment, Job};
use crate::error::CallError;
use crate::grpc::Services;

/// Members attach shortly after their join or an election.
const ATTACH_WAIT: Duration = Duration::from_secs(10);
const ATTACH_POLL: Duration = Duration::from_millis(100);
const RESULT_WAIT: Duration = Duration::from_secs(30);

impl Services {
    pub(super) async fn run_letter_task(
        &self,
        group: &GroupId,
        Attachment { member, jobs, .. }: &Attachment,
        task: v1::LetterTask,
    ) -> Result<v1::LetterResult, CallError> {
        let (result, response) = oneshot::channel();
        if jobs.try_send(Job { task, result }).is_err() {
            let message =
                format!("{member} is busy with other requests for letters: try again shortly");
            return Err(CallError::new(ErrorCode::Overloaded, message));
        }

        let error = match timeout(RESULT_WAIT, response).await {
            Ok(Ok(result)) => {
                let Some(error) = &result.error else { return Ok(result) };
                let is_refusal = error.code == ErrorCode::Unsupported.as_str();
                let code = if is_refusal { ErrorCode::Unsupported } else { ErrorCode::Internal };
                CallError::new(code, format!("at member {member}, {:.249}", error.message))
            }
            Ok(Err(_)) | Err(_) => {
                CallError::new(ErrorCode::Unknown, format!("member {member} did not respond"))
            }
        };
        if error.code != ErrorCode::Unsupported {
            self.0.attachments.note_failure(group, member);
        }
        Err(error)
    }

    /// Waits for a member that can serve a list, or `change`.
    pub(super) async fn attached_member(
        &self,
        group: &GroupId,
        change: Option<LetterChange>,
    ) -> Result<Attachment, CallError> {
        let deadline = Instant::now() + ATTACH_WAIT;
        while Instant::now() < deadline {
            self.check_letter_request(group, change).await?;
            let selected = self
                .0
                .raft
                .with_machine(|machine| self.0.attachments.select(machine.state(), group));
            if let Some(selected) = selected {
                return Ok(selected);
            }

            // Most groups without a database never attach a member, and the others only name their topic.
            self.0.raft.with_machine(|machine| check_home(machine.state(), group))?;
            sleep(ATTACH_POLL).await;
        }
        Err(no_member(group))
    }

    /// Fails unless this node leads, and the group can serve the request now.
    pub(super) async fn check_letter_request(
        &self,
        group: &GroupId,
        change: Option<LetterChange>,
    ) -> Result<(), CallError> {
        self.at_leader().await?;
        self.0.raft.with_machine(|machine| check_group(machine.state(), group, change))
    }
}

fn check_group(state: &State, id: &GroupId, change: Option<LetterChange>) -> Result<(), CallError> {
    let group = state.group(id)?;
    if group.members.is_empty() {
        return Err(unsupported(&format!("{id} has no members: start its service")));
    }
    if change.is_some() && group.is_fenced() {
        return Err(unsupported("the members of a fenced group must not write: unfence it"));
    }
    Ok(())
}

fn check_home(state: &State, group: &GroupId) -> Result<(), CallError> {
    if state.group(group)?.settings.home == Home::Sink {
        return Ok(());
    }

    let message = format!(
        "no database has dead letters of {group}: a service without one keeps them in Kafka if TENURE_DEAD_LETTER_TOPIC is set"
    );
    Err(CallError::new(ErrorCode::Unsupported, message))
}

fn no_member(group: &GroupId) -> CallError {
    unsupported(&format!(
        "no member of {group} serves dead letters: check that its service runs and is of 0.1.7 or later"
    ))
}

fn unsupported(advice: &str) -> CallError {
    let message = format!("{advice}, or run `tenure letters` with --database on PostgreSQL");
    CallError::new(ErrorCode::Unsupported, message)
}
