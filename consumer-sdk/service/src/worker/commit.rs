//! Commits a batch with its dead letters.

use std::sync::Arc;

use futures::FutureExt;
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, Role, SinkError};

use super::Owner;
use crate::before::Ending;
use crate::home::{Home, Transaction, Work};
use crate::rejection;
use crate::route::Item;

impl<X: Transaction> Owner<'_, X> {
    /// Writes `items` in as few transactions as possible. A record that the handler rejects is found by bisection.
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
        let count_max = if is_singly { 1 } else { usize::MAX };
        let mut limit = count_max;

        while !items.is_empty() {
            let (count, streak) = self.admit(&items[..limit.min(items.len())])?;
            let next = batch_end.filter(|_| count == items.len());
            let next = next.unwrap_or_else(|| items[count - 1].record().next());

            match self.write(&items[..count], next).await? {
                Written::All => {
                    self.note_committed(&items[..count], next, streak);
                    items = &mut items[count..];
                }
                Written::Rejected(_) if count > 1 => limit = count / 2,
                Written::Rejected(reason) => {
                    items[0].reject(reason);
                    limit = count_max;
                }
            }

            if items.is_empty() || ending.clone().now_or_never().is_some() {
                break;
            }
            self.grant.lease.check().map_err(SinkError::from)?;
        }
        Ok(())
    }

    /// Returns how many leading items stay within the limit of consecutive dead letters, and the streak after them.
    fn admit(&self, items: &[Item]) -> Result<(usize, u32), HandlerError> {
        let known = self.worker.streaks.lock().get(&self.grant.partition).copied();
        let mut streak =
            known.filter(|(at, _)| *at == self.committed).map_or(0, |(_, count)| count);

        for (count, item) in items.iter().enumerate() {
            match item {
                Item::Accepted(_) => streak = 0,
                Item::Rejected { .. } if streak < self.worker.dead_letters_in_a_row => streak += 1,
                Item::Rejected { .. } if count > 0 => return Ok((count, streak)),
                Item::Rejected { record, reason } => {
                    return Err(HandlerError::failed_at(record, stop_message(streak, reason)));
                }
            }
        }
        Ok((items.len(), streak))
    }

    async fn write(&mut self, items: &[Item], next: NextOffset) -> Result<Written, BoxError> {
        let work = self.work(items);
        let Err(error) = self.worker.home.write(self.writer, work, next).await else {
            return Ok(Written::All);
        };

        if error.class() == ErrorClass::Fenced {
            let (topic, partition) = (&self.grant.topic, self.grant.partition.index);
            tracing::warn!(%topic, %partition, %error, "late write refused");
        }

        let recorder = Recorder::new(self.grant, Role::Also);
        match recorder.record(Err(error)) {
            Err(SinkError::Rejected(cause)) => match rejection::reason(&cause) {
                // A handler may turn every error into a rejection, including an outage.
                Some(reason) if !recorder.has_sink_failure() => Ok(Written::Rejected(reason)),
                Some(_) | None => Err(cause),
            },
            // The recorder keeps the class.
            Err(SinkError::Transient { source, .. }) => Err(source),
            other => Ok(other?),
        }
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

        Work {
            route: Arc::clone(&self.topic.route),
            entries,
            statements,
            is_urgent: self.is_urgent,
        }
    }

    fn note_committed(&mut self, items: &[Item], next: NextOffset, streak: u32) {
        self.committed = next;
        self.worker.streaks.lock().insert(self.grant.partition, (next, streak));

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

enum Written {
    All,
    /// The handler rejected one of the records, and nothing was written.
    Rejected(String),
}

fn stop_message(streak: u32, reason: &str) -> String {
    if streak == 0 {
        return format!("rejected, and the service keeps no dead letters: {reason}");
    }
    format!(
        "stopped after {streak} dead letters in a row; fix the cause or raise TENURE_DEAD_LETTERS_IN_A_ROW: {reason}"
    )
}
