//! Passes a task to a member of its group, and waits for the result.

use std::time::Duration;

use tenure_core::State;
use tenure_core::command::LetterChange;
use tenure_core::intent::IntentId;
use tenure_model::letters::SLOW_RETRY_MS;
use tenure_model::{ErrorCode, GroupId, Home};
use tenure_proto::v1;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::attachments::{Attachment, Job};
use super::stream::calls_handlers;
use crate::error::CallError;
use crate::grpc::Services;

/// Members attach shortly after their join or an election.
const ATTACH_WAIT: Duration = Duration::from_secs(10);
const ATTACH_POLL: Duration = Duration::from_millis(100);
const RESULT_WAIT: Duration = Duration::from_secs(30);

/// A group without a database that has no position in a topic has no member to attach, unless it has just started.
const FIRST_ATTACH_WAIT: Duration = Duration::from_secs(3);

impl Services {
    pub(super) async fn run_letter_task(
        &self,
        group: &GroupId,
        attached: &Attachment,
        task: v1::LetterTask,
    ) -> Result<v1::LetterResult, CallError> {
        let Attachment { member, jobs, has_topic, .. } = attached;
        let calls_handlers = *has_topic && calls_handlers(&task);

        let retry_ms = self.0.attachments.retry_ms(group, self.0.clock.now());
        if retry_ms >= SLOW_RETRY_MS {
            let message = format!(
                "a member has been handling a retried letter for {} s: see `tenure why {group}`",
                retry_ms / 1000
            );
            return Err(CallError::new(ErrorCode::Unsupported, message));
        }

        let (result, mut response) = oneshot::channel();
        if jobs.try_send(Job { task, result }).is_err() {
            let message =
                format!("{member} is busy with other requests for letters: try again shortly");
            return Err(CallError::new(ErrorCode::Overloaded, message));
        }

        // A handler has its own deadline, and a second member would call it for the same letter.
        let is_member =
            || self.0.raft.with_machine(|machine| attached.is_usable(machine.state(), group));
        let mut responded = timeout(RESULT_WAIT, &mut response).await;
        while responded.is_err() && calls_handlers && is_member() {
            responded = timeout(ATTACH_POLL, &mut response).await;
        }

        let error = match responded {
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
        let started = Instant::now();
        while started.elapsed() < ATTACH_WAIT {
            self.check_letter_request(group, change).await?;
            let selected = self
                .0
                .raft
                .with_machine(|machine| self.0.attachments.select(machine.state(), group));
            if let Some(selected) = selected {
                return Ok(selected);
            }

            if started.elapsed() >= FIRST_ATTACH_WAIT {
                self.0.raft.with_machine(|machine| check_home(machine.state(), group))?;
            }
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
    let is_in_sink = group.settings.home == Home::Sink;
    let is_pause = |intent: &IntentId| matches!(intent, IntentId::Pause(_));

    let problem = if group.members.is_empty() {
        format!("{id} has no members: start its service")
    } else if change.is_some() && group.is_fenced() {
        "the members of a fenced group must not write: unfence it".to_owned()
    } else if change == Some(LetterChange::Retry)
        && !is_in_sink
        && group.intents.keys().any(is_pause)
    {
        "letters in a topic are not retried while any partition is paused: resume it".to_owned()
    } else {
        return Ok(());
    };
    Err(if is_in_sink {
        unsupported(&problem)
    } else {
        CallError::new(ErrorCode::Unsupported, problem)
    })
}

fn check_home(state: &State, group: &GroupId) -> Result<(), CallError> {
    let found = state.group(group)?;
    if found.settings.home == Home::Sink || found.letter_position.is_some() {
        return Ok(());
    }

    let message = format!(
        "no member of {group} serves dead letters: a service without a database needs TENURE_DEAD_LETTER_TOPIC, and 0.1.8 or later"
    );
    Err(CallError::new(ErrorCode::Unsupported, message))
}

fn no_member(group: &GroupId) -> CallError {
    unsupported(&format!(
        "no member of {group} serves dead letters: check that its service runs and is of 0.1.8 or later"
    ))
}

fn unsupported(advice: &str) -> CallError {
    let message = format!("{advice}, or run `tenure letters` with --database on PostgreSQL");
    CallError::new(ErrorCode::Unsupported, message)
}
