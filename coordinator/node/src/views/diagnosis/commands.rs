//! The commands that a diagnosis suggests, ready to paste into a POSIX shell.

use tenure_core::intent::{IntentId, Scope, Selector};

use super::Known;
use crate::naming::{command, partition_name, quote};

impl Known<'_> {
    /// A command that reads the group, or `subject` in it.
    pub(super) fn query(&self, verb: &str, subject: Option<&str>) -> String {
        self.command(verb, subject, "")
    }

    /// A command that changes the group. `options` are flags with their values.
    pub(super) fn change(
        &self,
        verb: &str,
        subject: Option<&str>,
        options: &[(&str, &str)],
    ) -> String {
        let mut flags = String::new();
        for (flag, value) in options.iter().chain(&[("--reason", "TEXT")]) {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            flags += &format!(" {flag}{separator}{}", quote(value));
        }
        self.command(verb, subject, &flags)
    }

    pub(super) fn command(&self, verb: &str, subject: Option<&str>, flags: &str) -> String {
        command(verb, self.id, subject, flags)
    }

    /// The command that ends an intent.
    pub(super) fn lift(&self, id: &IntentId) -> String {
        let verb = id.action(true).as_str();
        match id {
            IntentId::Pin(partition)
            | IntentId::Freeze(Scope::Partition(partition))
            | IntentId::Pause(Scope::Partition(partition)) => {
                self.change(verb, Some(&partition_name(self.state, self.id, *partition)), &[])
            }
            IntentId::Freeze(Scope::Topic(topic)) | IntentId::Pause(Scope::Topic(topic)) => {
                self.change(verb, Some(topic.as_str()), &[])
            }
            IntentId::Fence | IntentId::Freeze(Scope::Group) | IntentId::Pause(Scope::Group) => {
                self.change(verb, None, &[])
            }
            IntentId::Drain(members) | IntentId::Cordon(members) | IntentId::Cap(members) => {
                match members {
                    Selector::Member(member) => self.change(verb, Some(member.as_str()), &[]),
                    Selector::Instance(id) => {
                        self.change(verb, None, &[("--instance", id.as_str())])
                    }
                    Selector::Label { name, value } => {
                        self.change(verb, None, &[("--label", &format!("{name}={value}"))])
                    }
                }
            }
        }
    }
}
