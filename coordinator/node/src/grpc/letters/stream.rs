//! The stream of one member: passes tasks to it, and stores what it reports.

use std::time::Duration;

use tenure_core::Command;
use tenure_core::command::LetterPosition;
use tenure_model::{GroupId, MemberId, NextOffset, TopicId};
use tenure_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tonic::{Status, Streaming};

use super::attachments::Job;
use crate::error::{CallError, unexpected};
use crate::grpc::Services;

/// How often one member counts the letters in a topic, and how soon after a change.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);
const COUNT_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Stream {
    pub(super) services: Services,
    pub(super) group: GroupId,
    pub(super) member: MemberId,
    pub(super) has_topic: bool,
    pub(super) reports: Streaming<v1::LetterReport>,
    pub(super) tasks: mpsc::Sender<Result<v1::LetterTask, Status>>,
    pub(super) jobs: mpsc::Receiver<Job>,
}

/// The task at which the member works.
struct Running {
    /// `None` for a count.
    caller: Option<oneshot::Sender<v1::LetterResult>>,
    /// The group's position when the task began.
    from: Option<LetterPosition>,
}

impl Stream {
    /// Runs for as long as this node leads.
    pub(super) async fn run(self) {
        let mut closing = self.services.0.closing.clone();
        let mut leadership = self.services.0.raft.leadership();
        tokio::select! {
            _ = closing.wait_for(|closing| *closing) => {}
            _ = leadership.wait_for(|now| !now.is_me) => {}
            () = self.relay() => {}
        }
    }

    async fn relay(mut self) {
        let mut running = None;
        let mut count_at = Instant::now();
        loop {
            tokio::select! {
                () = self.tasks.closed() => return,
                report = self.reports.message() => {
                    let Ok(Some(report)) = report else { return };
                    self.services.note_letter_count(&self.group, report.stored);

                    if let Some(result) = report.result
                        && let Some(task) = running.take()
                    {
                        count_at = Instant::now() + if result.batch.is_some() { COUNT_DELAY } else { COUNT_INTERVAL };
                        self.services.finish_letter_task(&self.group, &self.member, task, result).await;
                    }
                }
                job = self.jobs.recv(), if running.is_none() => {
                    let Some(Job { task, result }) = job else { return };
                    if !result.is_closed() {
                        running = self.start(task, Some(result));
                    }
                }
                () = sleep_until(count_at), if self.has_topic && running.is_none() => {
                    count_at = Instant::now() + COUNT_INTERVAL;
                    if self.is_selected() {
                        running = self.start(v1::LetterTask::default(), None);
                    }
                }
            }
        }
    }

    fn is_selected(&self) -> bool {
        let shared = &self.services.0;
        let selected = shared
            .raft
            .with_machine(|machine| shared.attachments.select(machine.state(), &self.group));
        selected.is_some_and(|selected| selected.member == self.member)
    }

    fn start(
        &self,
        mut task: v1::LetterTask,
        caller: Option<oneshot::Sender<v1::LetterResult>>,
    ) -> Option<Running> {
        let from = self.services.0.raft.with_machine(|machine| {
            machine.state().group(&self.group).ok()?.letter_position.clone()
        });
        task.position = self.has_topic.then(|| from.as_ref().map(to_wire).unwrap_or_default());

        let shared = &self.services.0;
        let since = (self.has_topic && calls_handlers(&task)).then(|| shared.clock.now());
        self.tasks.try_send(Ok(task)).ok()?;
        shared.attachments.set_retry(&self.group, &self.member, since);
        Some(Running { caller, from })
    }
}

impl Services {
    fn note_letter_count(&self, group: &GroupId, stored: Option<v1::StoredLetters>) {
        if let Some(stored) = stored {
            self.0.attachments.set_count(group, stored, self.0.clock.now());
        }
    }

    /// Stores the new position even if the caller has given up, so that no later retry repeats these letters.
    async fn finish_letter_task(
        &self,
        group: &GroupId,
        member: &MemberId,
        Running { caller, from }: Running,
        mut result: v1::LetterResult,
    ) {
        self.0.attachments.set_retry(group, member, None);
        self.note_letter_count(group, result.stored);

        let moved = match result.passed.take() {
            Some(passed) => self.move_letter_position(group, member, from, &passed).await,
            None => Ok(()),
        };
        match moved {
            Ok(()) => {
                if let Some(caller) = caller {
                    // It may have given up.
                    drop(caller.send(result));
                }
            }
            Err(error) => {
                tracing::debug!(%group, error = error.message, "cannot move the position of the dead letters")
            }
        }
    }

    async fn move_letter_position(
        &self,
        group: &GroupId,
        member: &MemberId,
        from: Option<LetterPosition>,
        passed: &v1::LetterPosition,
    ) -> Result<(), CallError> {
        let to = from_wire(passed).ok_or_else(|| unexpected("position of letters"))?;
        if from.as_ref() == Some(&to) {
            return Ok(());
        }

        let command =
            Command::MoveLetterPosition { group: group.clone(), member: member.clone(), from, to };
        let verdict = self.0.proposer.propose(command).await?;
        verdict.result().map(drop).map_err(|rejection| self.refusal(group, rejection))
    }
}

/// Whether a member with a topic passes letters to its handlers for `task`.
pub(super) fn calls_handlers(task: &v1::LetterTask) -> bool {
    task.batch.as_ref().is_some_and(|batch| !batch.dry_run && !batch.discard)
}

fn to_wire(position: &LetterPosition) -> v1::LetterPosition {
    let offsets = position.offsets.iter().map(|offset| offset.get()).collect();
    v1::LetterPosition { topic_id: position.topic_id.to_string(), offsets }
}

fn from_wire(wire: &v1::LetterPosition) -> Option<LetterPosition> {
    let offsets = wire.offsets.iter().map(|offset| NextOffset::new(*offset).ok());
    Some(LetterPosition {
        topic_id: TopicId::parse(&wire.topic_id).ok()?,
        offsets: offsets.collect::<Option<_>>()?,
    })
}
