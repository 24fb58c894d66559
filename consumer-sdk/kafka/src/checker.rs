//! Watches whether the open topics are still the ones that were opened.
//!
//! A topic that is deleted gives its reader no error, and when it is created again the reader goes on at its offset in
//! the new one, silently (both seen on Kafka 4.3.1 with librdkafka 2.12.1). Only a look-up tells.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use tenure_model::TopicName;

use crate::command::Command;
use crate::ffi::Waker;
use crate::lookup::{Lookup, Survey};

/// Time between two checks; so long may records of a new life pass for those of the old one.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks in a row that must miss a topic before it counts as deleted: one broker may be behind.
const MISSES: u32 = 3;
/// Checks in a row without an answer from which on the brokers count as away: one may be lost with a connection.
const FAILURES: u32 = 2;

/// Hands topics to the checking thread.
pub(crate) struct Checker(SyncSender<Vec<TopicName>>);

impl Checker {
    /// Starts the thread. It ends when this handle is dropped, after the look-up it is in.
    pub(crate) fn start(
        lookup: Arc<Lookup>,
        commands: Sender<Command>,
        waker: Arc<Waker>,
    ) -> std::io::Result<Self> {
        let (sender, topics) = sync_channel(1);
        std::thread::Builder::new()
            .name("tenure-kafka-topics".into())
            .spawn(move || check(&lookup, &topics, &commands, &waker))?;
        Ok(Self(sender))
    }

    /// Asks for a check; dropped when the last one is still under way.
    pub(crate) fn ask(&self, topics: Vec<TopicName>) {
        match self.0.try_send(topics) {
            Ok(()) | Err(TrySendError::Full(_)) => {}
            Err(TrySendError::Disconnected(_)) => {
                tracing::warn!("the topic checker has stopped");
            }
        }
    }
}

fn check(
    lookup: &Lookup,
    topics: &Receiver<Vec<TopicName>>,
    commands: &Sender<Command>,
    waker: &Waker,
) {
    let mut misses: BTreeMap<TopicName, u32> = BTreeMap::new();
    let mut failures = 0;
    while let Ok(names) = topics.recv() {
        let Survey { found, failed, .. } = match lookup.survey(&names) {
            Ok(survey) => survey,
            Err(error) => {
                tracing::debug!(%error, "topics not checked");
                failures += 1;
                if failures >= FAILURES {
                    lookup.note_trouble(Some(format!("Kafka does not respond: {error}")));
                }
                continue;
            }
        };
        failures = 0;
        lookup.note_trouble(None);
        let missing = names.iter().filter(|name| found.iter().all(|info| info.topic != **name));
        misses = missing
            .filter(|name| !failed.contains_key(name))
            .map(|name| (name.clone(), misses.get(name).copied().unwrap_or(0) + 1))
            .collect();
        let gone = misses.iter().filter(|(_, count)| **count >= MISSES);
        let gone = gone.map(|(topic, _)| Command::TopicGone { topic: topic.clone() });
        for command in found.iter().map(Command::from).chain(gone) {
            if commands.send(command).is_err() {
                return;
            }
        }
        waker.wake();
    }
}
