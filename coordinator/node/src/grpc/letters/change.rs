//! Retries, takes back or discards letters: counts them, logs the request, and has a member change them in batches.
//!
//! A request covers the letters that were stored before its first call. It can therefore be repeated at any member and
//! under any Raft leader, although no node remembers its progress.

use tenure_core::Command;
use tenure_core::command::LetterChange;
use tenure_model::{ErrorCode, GroupId, RequestId};
use tenure_proto::convert::name;
use tenure_proto::v1;
use tonic::{Request, Status};

use super::attachments::Attachment;
use super::requests;
use crate::access::Call;
use crate::error::{CallError, unexpected};
use crate::grpc::Services;
use crate::grpc::confirm::{Mode, is_repeated, outdated};
use crate::grpc::operator::asked;
use crate::views::dry_run::digest;

/// A member that was suspended must not start a batch long after its operator has given up.
const BATCH_LIFETIME_MS: u64 = 60_000;

impl Services {
    pub(super) async fn change_letters(
        &self,
        request: &Request<v1::ChangeLettersRequest>,
        change: LetterChange,
    ) -> Result<v1::ChangeLettersResponse, Status> {
        let call = Call::of(request)?;
        let wire = request.get_ref();
        let (operator, mode) = asked(request, wire.context.as_ref(), Some(&wire.group))?;
        let group: GroupId = name("group", &wire.group)?;
        let mut selection = requests::change(wire, change)?;

        let id = operator.request.clone();
        let subject = requests::subject(&selection, Some(change));
        let action = change.action().as_str();
        call.describe(action, &subject, format!("request {id}"));

        // A token starts with the time of its dry run, which has not counted later letters.
        let mut previewed_ms = None;
        if let Mode::Confirm { token, .. } = mode {
            let time_ms = token.split_once('-').and_then(|(ms, _)| ms.parse::<u64>().ok());
            let time_ms = time_ms.ok_or_else(outdated)?;
            selection = as_first_requested(change, selection, time_ms, None)?;
            previewed_ms = Some(time_ms);
        }

        // Only its author interprets a `last_id`, so one member runs all batches.
        let member = self.attached_member(&group, Some(change)).await?;
        let count = v1::LetterBatch {
            selection: Some(selection.clone()),
            discard: change == LetterChange::Discard,
            undo: change == LetterChange::Undo,
            dry_run: true,
            ..Default::default()
        };
        let v1::LetterBatchResult {
            changed,
            left,
            skipped,
            as_of_unix_ms,
            database,
            topic,
            end,
            ..
        } = self.run_letter_batch(&group, &member, count.clone()).await?;

        let preview = v1::ChangeLettersResponse {
            request_id: id.to_string(),
            changed,
            left,
            skipped,
            database,
            topic,
            ..Default::default()
        };

        // An undo competes with the owners for the retried letters, so their number keeps falling.
        let expected = (change != LetterChange::Undo).then_some(changed);
        let effect = digest(&format!("{group} {action} {subject} {expected:?}"));
        let confirm = format!("{}-{effect}", previewed_ms.unwrap_or(as_of_unix_ms));
        if mode == Mode::DryRun {
            return Ok(v1::ChangeLettersResponse { confirm, ..preview });
        }
        if let Mode::Confirm { request_id, token } = mode
            && token != confirm
            && !self.0.raft.with_machine(|machine| is_repeated(machine.state(), &group, request_id))
        {
            return Err(outdated().into());
        }

        let command = Command::ChangeLetters {
            operator,
            group: group.clone(),
            change,
            subject: subject.clone(),
        };
        let age_ms = self.log_letter_change(&group, &id, command).await?;
        let first = v1::LetterBatch {
            selection: Some(as_first_requested(change, selection, as_of_unix_ms, age_ms)?),
            dry_run: false,
            expires_unix_ms: as_of_unix_ms.saturating_add(BATCH_LIFETIME_MS),
            end,
            ..count
        };
        let (changed, rejected) =
            self.run_letter_batches(&group, &member, change, first).await.map_err(interrupted)?;

        call.describe(action, &subject, format!("request {id}, {changed} changed"));
        Ok(v1::ChangeLettersResponse { changed, rejected, repeated: age_ms.is_some(), ..preview })
    }

    /// Returns the milliseconds since the first call, if this one repeats it.
    async fn log_letter_change(
        &self,
        group: &GroupId,
        id: &RequestId,
        command: Command,
    ) -> Result<Option<u64>, CallError> {
        let verdict = self.0.proposer.propose(command).await?;
        verdict.result().map_err(|rejection| self.refusal(group, rejection))?;

        Ok(self.0.raft.with_machine(|machine| {
            let state = machine.state();
            let mut earlier = state.operations.iter().filter(|done| done.index < verdict.index);
            let first =
                earlier.find(|done| done.request == *id && done.group.as_ref() == Some(group))?;
            Some(state.now.0.saturating_sub(first.time.0))
        }))
    }

    /// Returns the number of changed letters, and of those that were rejected again.
    async fn run_letter_batches(
        &self,
        group: &GroupId,
        member: &Attachment,
        change: LetterChange,
        mut batch: v1::LetterBatch,
    ) -> Result<(u64, u64), CallError> {
        let mut changed = 0_u64;
        let mut rejected = 0_u64;
        loop {
            self.check_letter_request(group, Some(change)).await?;
            let result = self.run_letter_batch(group, member, batch.clone()).await?;
            changed = changed.saturating_add(result.changed);
            rejected = rejected.saturating_add(result.rejected);
            if result.last_id.is_empty() {
                return Ok((changed, rejected));
            }

            batch.after_id = result.last_id;
            batch.expires_unix_ms = result.as_of_unix_ms.saturating_add(BATCH_LIFETIME_MS);
        }
    }

    async fn run_letter_batch(
        &self,
        group: &GroupId,
        member: &Attachment,
        batch: v1::LetterBatch,
    ) -> Result<v1::LetterBatchResult, CallError> {
        let task = v1::LetterTask { batch: Some(batch), ..Default::default() };
        let result = Box::pin(self.run_letter_task(group, member, task)).await?;
        result.batch.ok_or_else(|| unexpected("change of letters"))
    }
}

/// Excludes the letters that were stored or retried after the first call, which was `age_ms` before the database's `now_ms`.
fn as_first_requested(
    change: LetterChange,
    selection: v1::LetterSelection,
    now_ms: u64,
    age_ms: Option<u64>,
) -> Result<v1::LetterSelection, CallError> {
    let is_undo = change == LetterChange::Undo;

    // The due time of a retried letter is the time of its retry.
    if !selection.deferred || (is_undo && selection.ids.is_empty()) {
        let requested_ms = now_ms.saturating_sub(age_ms.unwrap_or(0));
        let until_ms = selection.until_unix_ms.unwrap_or(u64::MAX).min(requested_ms);
        return Ok(v1::LetterSelection { until_unix_ms: Some(until_ms), ..selection });
    }

    // The table does not show which records were deferred after the first call. An undo deletes nothing, and must be
    // repeatable while a record crashes the members.
    if age_ms.is_some() && !is_undo {
        return Err(CallError::new(
            ErrorCode::NothingToDo,
            "this request has run before: list the deferred records, and change the rest under a new request ID",
        ));
    }
    Ok(selection)
}

/// Once a batch may have committed, no code may claim that nothing happened.
fn interrupted(error: CallError) -> CallError {
    let code = if error.code == ErrorCode::Internal { error.code } else { ErrorCode::Unknown };
    let cause = error.message;
    CallError::new(
        code,
        format!("{cause}; some letters may have changed, so repeat the request with the same ID"),
    )
}
