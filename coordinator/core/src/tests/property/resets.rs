//! Operators that move offsets, and owners that do so for them, or would.

use tenure_model::{NextOffset, OffsetMove, OffsetTarget};

use super::*;
use crate::command::{AdvanceReset, ResetOffsets};

pub(super) fn offset(at: u8) -> NextOffset {
    NextOffset::new(u64::from(at)).unwrap()
}

impl World {
    pub(super) fn reset(&mut self, a: u8, b: u8, c: u8, d: u8) -> Command {
        let mut partitions = vec![partition(a), partition(b)];
        partitions.sort_unstable();
        partitions.dedup();
        let to = |one: Partition| {
            let place = offset(d.wrapping_add(c * u8::from(one == partition(a))));
            match d % 3 {
                0 => None,
                1 => Some(OffsetTarget::At(place)),
                _ => Some(OffsetTarget::BackTo(place)),
            }
        };
        Command::ResetOffsets(ResetOffsets {
            shift: None,
            operator: self.operator(c),
            group: group(),
            partitions: partitions.into_iter().map(|one| (one, to(one))).collect(),
        })
    }

    pub(super) fn advance_reset(&self, a: u8, b: u8, c: u8, d: u8) -> Command {
        let GrantRef { partition, epoch, .. } = self.grant(a, b);
        let state = self.group().and_then(|group| group.partitions.get(&partition));
        let reset = state.and_then(|state| state.offset_reset.as_ref());
        let request = reset.filter(|_| !c.is_multiple_of(8)).map(|reset| reset.request.clone());
        let found = OffsetMove { from: Some(offset(d)), to: offset(c) };
        Command::AdvanceReset(AdvanceReset {
            group: group(),
            member: self.owner(partition, c),
            partition,
            epoch,
            request: request.unwrap_or_else(|| RequestId::new("r0").unwrap()),
            found: (!d.is_multiple_of(2)).then_some(found),
            is_kept: false,
        })
    }
}
