//! Conversions to wire types that several views share.

use tenure_core::records::Labels;
use tenure_model::LabelName;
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
