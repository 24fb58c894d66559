//! Quotas of the whole cluster. They are settings of the cluster, so that all replicas refuse the same.

use super::{Draft, Verdict};
use crate::event::Event;
use crate::rejection::Rejection;
use crate::state::{Group, State};

impl State {
    /// Refuses members that would make the state larger than the cluster's settings allow.
    pub(super) fn check_quotas(&self, draft: &Draft) -> Verdict {
        let (mut joined, mut left) = (0, 0);
        for event in &draft.events {
            if let Event::MemberJoined(member) | Event::MemberUpdated(member) = event {
                let group = self.groups.get(&member.group);
                let known = group.and_then(|group| group.members.get(&member.member));
                joined += u64::from(known.is_none());
                if known.is_none_or(|known| known.ttl_ms < member.ttl_ms) {
                    let most = self.settings.member_ttl_max_ms;
                    check("ttl_ms", member.ttl_ms, "member_ttl_max_ms", most)?;
                }
            } else if let Event::MemberLeft { .. } = event {
                // A static member that returns takes the place of the one before.
                left += 1;
            }
        }
        // Nothing is counted for what makes nothing larger.
        if joined > left {
            let all = self.sizes.members + joined - left;
            let most = self.settings.members_max;
            check("members of the cluster", all, "members_max", most)?;
        }
        Ok(())
    }

    /// Refuses so many new partitions of a group, before anything is made for them: a few hundred bytes may ask for a
    /// million.
    pub(super) fn check_partition_quotas(&self, group: Option<&Group>, new: usize) -> Verdict {
        let new = new as u64;
        let of_group = group.map_or(0, |group| group.partitions.len() as u64) + new;
        let most = self.settings.group_partitions_max;
        check("partitions of the group", of_group, "group_partitions_max", most)?;
        let most = self.settings.partitions_max;
        check("partitions of the cluster", self.sizes.partitions + new, "partitions_max", most)
    }
}

fn check(what: &str, count: u64, setting: &str, limit: u64) -> Verdict {
    if count <= limit {
        return Ok(());
    }
    let what = format!("{what}: {count}, more than the cluster setting {setting} allows");
    Err(Rejection::LimitReached { what, limit })
}
