//! Commits a batch with its dead letters.

use std::sync::Arc;

use futures::FutureExt;
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, Role, SinkError};

use super::{Owner, watchdog};
use crate::batch::{Cut, Cutter};
use crate::before::Ending;
use crate::home::{Home, Transaction};
use crate::rejection::Verdict;
use crate::route::{Item, Work};

/// Why a transaction did not commit.
enum Failure {
    /// The handler rejected one of the records.
    Rejected(String),
    /// An outage after the fence was locked, which one of the records may have caused.
    InHandler(BoxError),
    /// The partition ended before the transaction got its turn.
    Ended,
    Other(BoxError),
}

impl<X: Transaction> Owner<'_, X> {
    /// Writes `items` in as few transactions as possible.
    ///
    /// `batch_end` is the offset after the last item, if markers or a gap may follow it.
    pub(super) async fn commit(
        &mut self,
        mut items: &mut [Item],
        batch_end: Option<NextOffset>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        // Without a rollback, a failure would repeat the effects of the messages before it.
        let is_singly = self.worker.letters.is_none() && !self.topic.route.takes_batches();
        let mut cutter = self.cutter();

        while let Some(first) = items.first() {
            let candidates = if is_singly { &items[..1] } else { &*items };
            let are_rejected = candidates.iter().map(|item| item.reason().is_some());
            let (count, streak) = match cutter.cut(are_rejected, self.worker.dead_letters_in_a_row)
            {
                Cut::Write { count, streak } => (count, streak),
                Cut::Stop { streak } => return Err(stop(first, streak).into()),
            };
            let next = batch_end.filter(|_| count == items.len());
            let next = next.unwrap_or_else(|| items[count - 1].record().next());

            match self.write(&items[..count], next, ending).await {
                Ok(()) => {
                    cutter.committed(next, streak);
                    self.keep(cutter);
                    self.report_dead_letters(&items[..count]);
                    items = &mut items[count..];
                }
                Err(Failure::Rejected(reason)) => {
                    if cutter.rejected(count) {
                        items[0].reject(reason);
                    }
                }
                Err(Failure::InHandler(error)) => {
                    let is_named = cutter.met_outage(count, next);
                    self.keep(cutter);
                    let named = |error| HandlerError::failed_at(first.record(), error).into();
                    return Err(if is_named { named(error) } else { error });
                }
                Err(Failure::Ended) => break,
                Err(Failure::Other(error)) => return Err(error),
            }

            if items.is_empty() || ending.clone().now_or_never().is_some() {
                break;
            }
            self.grant.lease.check().map_err(SinkError::from)?;
        }
        Ok(())
    }

    /// Moves the offset over transaction markers and aborted records, which retention would otherwise overtake.
    pub(super) async fn commit_gap(&mut self, next: NextOffset) -> Result<(), BoxError> {
        let mut cutter = self.cutter();
        let work = self.work(&[]);
        self.worker.home.write(self.writer, work, next).await?;

        self.committed = next;
        cutter.passed(next);
        self.keep(cutter);
        Ok(())
    }

    async fn write(
        &mut self,
        items: &[Item],
        next: NextOffset,
        ending: &Ending<'_>,
    ) -> Result<(), Failure> {
        let (home, work) = (&self.worker.home, self.work(items));
        let attempts = Arc::clone(&work.attempts);
        let written = tokio::select! {
            biased;
            written = home.write(self.writer, work, next) => written,
            error = watchdog::abandoned(home, self.grant, &attempts).boxed() => Err(error),
            () = watchdog::left_waiting(ending, &attempts).boxed() => return Err(Failure::Ended),
        };

        let recorder = Recorder::new(self.grant, Role::Also);
        let Err(error) = recorder.record(written) else {
            self.committed = next;
            return Ok(());
        };

        if error.class() == ErrorClass::Fenced {
            let (topic, partition) = (&self.grant.topic, self.grant.partition.index);
            tracing::warn!(%topic, %partition, %error, "late write refused");
        }

        // The recorder keeps the class. It also knows of an outage that the handler has turned into text.
        let cause = match error {
            SinkError::Rejected(cause) | SinkError::Transient { source: cause, .. } => cause,
            SinkError::Misconfigured(_) => error.into(),
            SinkError::Fenced { .. }
            | SinkError::LeaseEnded(_)
            | SinkError::OffsetConflict { .. }
            | SinkError::Unknown(_)
            | SinkError::FenceRegressed { .. } => return Err(Failure::Other(error.into())),
        };
        let verdict =
            if recorder.has_sink_failure() { Verdict::Outage } else { Verdict::of(&cause, home) };

        Err(match verdict {
            Verdict::DeadLetter(reason) => Failure::Rejected(reason),
            Verdict::Outage if attempts.total() > 0 => Failure::InHandler(cause),
            Verdict::Outage | Verdict::Failure => Failure::Other(cause),
        })
    }

    fn work(&self, items: &[Item]) -> Work<X> {
        let (mut entries, mut statements) = (Vec::with_capacity(items.len()), Vec::new());
        for item in items {
            match item {
                Item::Accepted(entry) => entries.push(entry.clone()),
                Item::Rejected { record, reason } => {
                    let table = self.worker.letters.as_ref().expect("admitted only with a table");
                    statements.extend(table.put(record, reason));
                }
            }
        }

        let replayed =
            entries.iter().take_while(|entry| Some(entry.record.offset) <= self.last_letter);
        let ids: Vec<_> = replayed.map(|entry| entry.record.idempotency_key()).collect();
        if let Some(table) = self.worker.letters.as_ref().filter(|_| !ids.is_empty()) {
            statements.push(table.delete(&ids));
        }
        Work::new(&self.topic.route, entries, statements, self.is_urgent)
    }

    fn cutter(&self) -> Cutter {
        Cutter::at(self.committed, self.worker.cutters.lock().get(&self.grant.partition).copied())
    }

    fn keep(&self, cutter: Cutter) {
        self.worker.cutters.lock().insert(self.grant.partition, cutter);
    }

    fn report_dead_letters(&self, items: &[Item]) {
        for item in items {
            if let Item::Rejected { record, reason } = item {
                let (topic, partition, offset) =
                    (&record.topic, record.partition.index, record.offset);
                tracing::warn!(%topic, %partition, %offset, reason, "record became a dead letter");

                let group = self.worker.group.to_string();
                metrics::counter!("tenure_consumer_dead_letters_total", "group" => group)
                    .increment(1);
            }
        }
    }
}

fn stop(item: &Item, streak: u32) -> HandlerError {
    let reason = item.reason().unwrap_or_default();
    let message = if streak == 0 {
        format!("rejected, and the service keeps no dead letters: {reason}")
    } else {
        format!(
            "stopped after {streak} dead letters in a row; fix the cause or raise TENURE_DEAD_LETTERS_IN_A_ROW: {reason}"
        )
    };
    HandlerError::failed_at(item.record(), message)
}
