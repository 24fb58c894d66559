//! Members that joined without a secret, as clients of release 0.1.0 did.
//!
//! A node refuses such a join, but logs up to feature level 7 and migrated states contain them. Such a member would read
//! through an operator's fence or past an offset reset, so it is granted no partition that has one pending.

use tenure_model::{GroupId, MemberId, Partition, SecretHash};

use crate::decide::Draft;
use crate::event::Event;
use crate::state::{Group, Member, PartitionState};

/// Stands for an empty secret. It is the hash of no known secret.
pub const NO_SECRET: SecretHash = SecretHash([0xff; 32]);

impl Member {
    pub(crate) fn has_no_secret(&self) -> bool {
        self.secret == NO_SECRET
    }
}

impl Group {
    /// Whether `member` would ignore a fence or an offset reset that the next owner of a partition has to carry out.
    pub(crate) fn would_ignore_pending(&self, member: &MemberId, state: &PartitionState) -> bool {
        let is_pending =
            self.is_fenced() || state.offset_reset.as_ref().is_some_and(|reset| reset.is_pending());
        is_pending && self.members.get(member).is_some_and(Member::has_no_secret)
    }
}

/// After a reset was requested or cancelled: plans the partition of such a member again, and retries its grant.
pub(crate) fn replan_for_secretless_target(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    draft: &mut Draft,
) {
    let Some(target) = group.target.get(&partition) else { return };
    if group.members.get(target).is_some_and(Member::has_no_secret) {
        let member = Some(target.clone());
        draft.push(Event::PartitionPlanned { group: id.clone(), partition, member });
        draft.replan(id);
    }
}
