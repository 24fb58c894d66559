//! Applies an operator's request only if it still has the effect that its dry run showed.

use tenure_core::{Command, State};
use tenure_model::{ErrorCode, GroupId};
use tenure_proto::convert::Malformed;

use super::Services;
use crate::error::CallError;
use crate::proposer::Verdict;
use crate::views::dry_run::current_token;

/// Whether a request is previewed or applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode<'a> {
    DryRun,
    Apply,
    /// Applied only if its dry run would return `token` again.
    Confirm {
        request_id: &'a str,
        token: &'a str,
    },
}

impl Mode<'_> {
    /// Whether it is a dry run, for a call that has no token.
    pub(super) fn without_token(self) -> Result<bool, Malformed> {
        if let Self::Confirm { .. } = self {
            return Err(Malformed::new("context.confirm", "does not apply here: leave it out"));
        }
        Ok(self == Self::DryRun)
    }
}

impl Services {
    /// Proposes an operator's command, unless it confirms an outdated dry run.
    pub(super) async fn propose_checked(
        &self,
        group: &GroupId,
        command: Command,
        mode: Mode<'_>,
    ) -> Result<Verdict, CallError> {
        let Mode::Confirm { request_id, token } = mode else {
            let _shared = self.0.confirming.read().await;
            return Ok(self.0.proposer.propose(command).await?);
        };

        // Another operator's command must not enter the log between the check and this one.
        let _exclusive = self.0.confirming.write().await;
        self.linearize().await?;

        let id = group.clone();
        let asked = command.clone();
        let request_id = request_id.to_owned();
        let token = token.to_owned();
        let is_valid = self.look(move |state| {
            is_repeated(state, &id, &request_id) || current_token(state, &id, &asked) == Some(token)
        });
        if !is_valid.await? {
            return Err(outdated());
        }
        Ok(self.0.proposer.propose(command).await?)
    }
}

/// Whether the request is in the log. Its own effect must not refuse a repetition after a lost response.
pub(super) fn is_repeated(state: &State, group: &GroupId, request_id: &str) -> bool {
    let mut all = state.operations.iter();
    all.any(|done| done.request.as_str() == request_id && done.group.as_ref() == Some(group))
}

pub(super) fn outdated() -> CallError {
    let message = "nothing was applied, because the group or the request has changed since the dry run: review a new one";
    CallError::new(ErrorCode::StaleTarget, message)
}
