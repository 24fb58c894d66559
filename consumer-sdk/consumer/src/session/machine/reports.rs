//! What a member reports in its heartbeats, in addition to the partitions that it holds.

use tenure_model::{Epoch, NextOffset, Partition, limits};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

use crate::opinion::Objection;
use crate::partition::Fault;
use crate::session::wire;
use crate::source::Hindrance;

/// Committed progress of one grant, and what prevents more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The committed offset; `None` if unknown.
    pub committed: Option<NextOffset>,
    /// Its leader epoch, if the coordinator is to store it.
    pub leader_epoch: Option<i32>,
    /// What keeps the grant from making progress.
    pub fault: Option<Fault>,
    /// The grant has ended with no write in flight or in doubt, so the home stays at `committed`.
    pub is_final: bool,
    /// Why the source delivers nothing.
    pub hindrance: Option<Hindrance>,
    /// Why the grant returns to its lender.
    pub objection: Option<Box<Objection>>,
    /// The failed runs of the handler.
    pub failed_runs: u32,
    /// The record at which the grant waits for another member.
    pub awaited_type: Option<Box<v1::AwaitedType>>,
    /// Set if records finish out of order.
    pub window: Option<Box<crate::report::WindowState>>,
}

impl Status {
    /// A status without a leader epoch.
    #[must_use]
    pub const fn new(committed: Option<NextOffset>, fault: Option<Fault>) -> Self {
        Self {
            committed,
            leader_epoch: None,
            fault,
            is_final: false,
            hindrance: None,
            objection: None,
            failed_runs: 0,
            awaited_type: None,
            window: None,
        }
    }

    /// Whether it can cause a trial or a handoff.
    pub(super) fn is_urgent_after(&self, earlier: &Self) -> bool {
        self.failed_runs > earlier.failed_runs || self.awaited_type != earlier.awaited_type
    }

    pub(super) fn awaited_type(&self) -> Option<v1::AwaitedType> {
        let awaited = self.awaited_type.as_deref()?.clone();
        Some(v1::AwaitedType { conditions: wire::error_text(awaited.conditions), ..awaited })
    }

    pub(super) fn window(&self) -> Option<v1::Window> {
        self.window.as_deref().map(super::window::to_wire)
    }

    pub(super) fn unavailable(&self) -> Option<&str> {
        match self.hindrance.as_ref()? {
            Hindrance::Unavailable { reason } => Some(reason),
            Hindrance::OpenTransaction { .. } => None,
        }
    }

    pub(super) fn open_transaction(&self) -> Option<u64> {
        match self.hindrance.as_ref()? {
            Hindrance::Unavailable { .. } => None,
            Hindrance::OpenTransaction { from, .. } => Some(from.get()),
        }
    }

    pub(super) fn position(&self) -> Option<v1::LogPosition> {
        Some(v1::LogPosition {
            next_offset: self.committed?.get(),
            leader_epoch: self.leader_epoch?,
        })
    }
}

/// Reports about the process. They outlast a membership: a stale owner has usually lost its own.
#[derive(Debug, Default)]
pub(super) struct Reports {
    setup_error: String,
    pub(super) work: Option<v1::WorkReport>,
    handlers: Option<v1::HandlerReport>,
    /// Whether the current stream has carried them.
    pub(super) has_sent_handlers: bool,
    /// Each with the sequence of the last heartbeat that carried it.
    refused_writes: Vec<(v1::RefusedWrite, Option<u64>)>,
}

impl Reports {
    pub(super) fn set_setup_error(&mut self, error: Option<String>) {
        self.setup_error = wire::error_text(error.unwrap_or_default());
    }

    pub(super) fn set_handlers(&mut self, report: v1::HandlerReport) {
        self.has_sent_handlers &= self.handlers.as_ref() == Some(&report);
        self.handlers = Some(report);
    }

    pub(super) fn add_refused_write(
        &mut self,
        partition: Partition,
        epoch: Epoch,
        seen: Option<Epoch>,
    ) {
        if self.refused_writes.len() < limits::REQUEST_PARTITIONS_MAX {
            let write = v1::RefusedWrite {
                partition: Some(partition_to_wire(partition)),
                epoch: epoch.get(),
                seen_epoch: seen.map_or(0, Epoch::get),
            };
            self.refused_writes.push((write, None));
        }
    }

    pub(super) fn attach_to(&mut self, heartbeat: &mut v1::Heartbeat) {
        heartbeat.setup_error.clone_from(&self.setup_error);
        heartbeat.work.clone_from(&self.work);
        if !std::mem::replace(&mut self.has_sent_handlers, true) {
            heartbeat.handlers.clone_from(&self.handlers);
        }
        for (write, sequence) in &mut self.refused_writes {
            heartbeat.refused_writes.push(write.clone());
            *sequence = Some(heartbeat.sequence);
        }
    }

    pub(super) fn acknowledged(&mut self, sequence: u64) {
        self.refused_writes.retain(|(_, sent)| *sent != Some(sequence));
    }
}
