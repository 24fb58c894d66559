//! Conversions to wire types that several views share.

use tenure_core::fault::{Fault, LogPosition};
use tenure_core::records::Labels;
use tenure_model::{LabelName, NextOffset};
use tenure_proto::v1;

pub(super) fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(super) fn label((name, value): (&LabelName, &String)) -> v1::Label {
    v1::Label { name: name.to_string(), value: value.clone() }
}

pub(super) fn labels_to_wire(labels: &Labels) -> v1::Labels {
    v1::Labels { labels: labels.iter().map(label).collect() }
}

pub(super) fn position_to_wire(position: &LogPosition) -> v1::LogPosition {
    v1::LogPosition { next_offset: position.next_offset.get(), leader_epoch: position.leader_epoch }
}

pub(super) fn fault_to_wire(fault: Fault) -> v1::Fault {
    let (kind, offset) = match fault {
        Fault::Sink => (v1::FaultKind::Sink, None),
        Fault::SinkAt { record } => (v1::FaultKind::Sink, Some(record)),
        Fault::Source => (v1::FaultKind::Source, None),
        Fault::Handler { record } => (v1::FaultKind::Handler, record),
        Fault::LogDiverged(divergence) => (v1::FaultKind::LogDiverged, divergence.offset),
    };
    v1::Fault { kind: kind.into(), offset: offset.map(NextOffset::get) }
}
