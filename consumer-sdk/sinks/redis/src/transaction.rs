//! Writes of one grant.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redis::{FromRedisValue, ScriptInvocation, Value};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::{FenceRow, Recorder, Role, SinkError};

use crate::command::Command;
use crate::error::{is_demoted, raised, refusal};
use crate::row::{Stored, damage, epoch_text};
use crate::script::RedisScript;
use crate::sink::Shared;

/// Most commands of one write: a script stops the whole server while it runs.
pub(crate) const COMMANDS_MAX: usize = 10_000;

/// What one write does: commands, or a script. Nothing is sent before the commit.
#[derive(Debug)]
pub struct RedisTransaction {
    shared: Arc<Shared>,
    resource: Resource,
    /// Behind a lock, so that `tx.push(… tx.key(…))` may ask while it adds.
    work: Mutex<Work>,
    recorder: Recorder,
}

#[derive(Debug)]
enum Work {
    Commands(Vec<Command>),
    Script { script: RedisScript, keys: Vec<String>, arguments: Vec<Vec<u8>> },
}

/// What a script of a write answers.
#[derive(Debug)]
enum Answer {
    /// Data and offset are in.
    Written,
    /// Nothing is in: the fence is not as it was read.
    Row(Option<FenceRow>),
    /// Nothing is in: the data.
    Refused(String),
    /// Nothing is in: a custom script raised an error.
    Raised(String),
    /// Part of it is in.
    Damaged(String),
}

impl Answer {
    fn decode(value: Value) -> Result<Self, SinkError> {
        let differs = |error: &dyn std::fmt::Display| {
            SinkError::Misconfigured(format!("the script returned an unexpected result: {error}"))
        };
        let parts = Vec::<Value>::from_redis_value(value).map_err(|error| differs(&error))?;
        let mut parts = parts.into_iter();
        let mut next = || parts.next().unwrap_or(Value::Nil);
        let kind = String::from_redis_value(next()).map_err(|error| differs(&error))?;
        let found = next();
        let mut text = || Option::<String>::from_redis_value(next()).map(Option::unwrap_or_default);
        match kind.as_str() {
            "written" => Ok(Self::Written),
            "row" => Ok(Self::Row(Stored::decode(found)?.map(|stored| stored.row))),
            "refused" => Ok(Self::Refused(text().map_err(|error| differs(&error))?)),
            "raised" => Ok(Self::Raised(text().map_err(|error| differs(&error))?)),
            "damaged" => Ok(Self::Damaged(text().map_err(|error| differs(&error))?)),
            other => Err(differs(&other)),
        }
    }
}

impl RedisTransaction {
    pub(crate) fn new(shared: Arc<Shared>, grant: &Grant) -> Self {
        Self {
            shared,
            resource: grant.resource.clone(),
            recorder: Recorder::new(grant, Role::Also),
            work: Mutex::new(Work::Commands(Vec::new())),
        }
    }

    /// Returns an application key in the partition's slot: `{group/topic id/partition}:name`.
    #[must_use]
    pub fn key(&self, name: &str) -> String {
        format!("{}:{name}", Shared::tag(&self.resource))
    }

    /// Adds a command. All commands are validated before the first one runs.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for an unsupported command or key; [`SinkError::Rejected`] for invalid arguments.
    pub fn push(&self, command: Command) -> Result<(), SinkError> {
        self.recorder.record(self.add(command))
    }

    fn add(&self, command: Command) -> Result<(), SinkError> {
        command.check()?;
        self.check_key(command.key())?;
        match &mut *self.work() {
            Work::Commands(commands) if commands.len() < COMMANDS_MAX => {
                commands.push(command);
                Ok(())
            }
            Work::Commands(_) => Err(SinkError::Misconfigured(format!(
                "more than {COMMANDS_MAX} commands in one write: make it smaller"
            ))),
            Work::Script { .. } => Err(SinkError::Misconfigured(
                "the write has a script: commands are not added to it".into(),
            )),
        }
    }

    /// Writes with a custom script instead of commands.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a key that the sink does not take, or when commands were added before.
    pub fn script(
        &self,
        script: &RedisScript,
        keys: Vec<String>,
        arguments: Vec<Vec<u8>>,
    ) -> Result<(), SinkError> {
        let mut work = self.work();
        if !matches!(&*work, Work::Commands(commands) if commands.is_empty()) {
            return Err(SinkError::Misconfigured(
                "the write has commands or a script already: it takes one of them".into(),
            ));
        }
        self.recorder.record(keys.iter().try_for_each(|key| self.check_key(key.as_bytes())))?;
        *work = Work::Script { script: script.clone(), keys, arguments };
        Ok(())
    }

    fn check_key(&self, key: &[u8]) -> Result<(), SinkError> {
        let Self { shared, resource, .. } = self;
        let text = || String::from_utf8_lossy(key).into_owned();
        if key == shared.fence_key(resource).as_bytes() {
            return Err(SinkError::Misconfigured(format!("key {:?} is the fence", text())));
        }
        let tag = Shared::tag(resource);
        if shared.settings.keys_without_tag || tag_of(key) == Some(tag.as_bytes()) {
            return Ok(());
        }
        Err(SinkError::Misconfigured(format!(
            "key {:?} is outside of the hash tag {tag}: name it by `key`, or allow keys_without_tag",
            text()
        )))
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call<'c>(
        &'c self,
        work: &'c Work,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<ScriptInvocation<'c>, SinkError> {
        let script = match work {
            Work::Commands(_) => &self.shared.scripts.commands,
            Work::Script { script, .. } => &script.0,
        };
        let mut call = script.key(self.shared.fence_key(&self.resource));
        call.arg(epoch_text(row.epoch)).arg(row.sequence).arg(next.get()).arg(row.sequence + 1);
        match work {
            Work::Commands(commands) => {
                for command in commands {
                    let checked = command.check()?;
                    call.key(command.key());
                    call.arg(checked.kind)
                        .arg(checked.left)
                        .arg(checked.check)
                        .arg(checked.words.len());
                    for word in checked.words {
                        call.arg(word.as_slice());
                    }
                }
            }
            Work::Script { keys, arguments, .. } => {
                for key in keys {
                    call.key(key);
                }
                for argument in arguments {
                    call.arg(argument.as_slice());
                }
            }
        }
        Ok(call)
    }

    /// Compares, writes and moves the offset, in one step.
    pub(crate) async fn commit(
        self,
        ours: Epoch,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let work = std::mem::replace(&mut *self.work(), Work::Commands(Vec::new()));
        let call = self.call(&work, row, next)?;
        let value = self.shared.run(&call, self.shared.settings.wait_on_write).await?;
        let answer = Answer::decode(value)?;
        if matches!(&answer, Answer::Refused(text) | Answer::Raised(text) if is_demoted(text)) {
            self.shared.link.disconnect().await;
        }

        match answer {
            Answer::Written => Ok(()),
            Answer::Refused(text) => Err(refusal(text)),
            Answer::Raised(text) => Err(raised(text)),
            Answer::Damaged(text) => Err(damage(&text)),
            // The next begin reads the row, and tells whether the offset has moved.
            Answer::Row(Some(found)) if found.epoch == row.epoch => {
                Err(SinkError::transient("another writer of the same epoch was here: begin again"))
            }
            Answer::Row(found) => Err(SinkError::of_epochs(ours, found.map(|found| found.epoch))),
        }
    }
}

/// The hash tag of a key, with its braces, as Redis finds it.
fn tag_of(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let length = key[open..].iter().position(|byte| *byte == b'}')?;
    (length > 1).then(|| &key[open..=open + length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_tag_is_the_first_pair_of_braces() {
        for (key, tag) in [
            ("{a}:b", Some("{a}")),
            ("x{a}{b}", Some("{a}")),
            ("{}{a}", None),
            ("a", None),
            ("}{a", None),
        ] {
            assert_eq!(tag_of(key.as_bytes()), tag.map(str::as_bytes), "{key}");
        }
    }
}
