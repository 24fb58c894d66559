//! A member crashes and is restarted, with the default settings and no other fault. Either one of three members crashes at
//! its first write, or the only member crashes at its first write to one partition.

use tenure_model::Partition;

use crate::invariants::Fact;
use crate::member::GrantKey;
use crate::member::work::Ask;
use crate::rng::nanos;
use crate::world::{Event, World};

/// The duration of such a run.
const DURATION_MS: u64 = 100_000;

/// Time for the crashes before the search, the search, and a retry of the partition that it finds.
const SEARCH_DURATION_MS: u64 = 300_000;

impl World {
    pub(crate) fn start_crash_loop(&mut self) {
        self.healed_at = Some(0);
        let is_search = self.plan.has_crashing_record;
        self.after(nanos(if is_search { SEARCH_DURATION_MS } else { DURATION_MS }), Event::End);
    }

    pub(crate) fn crashing_partition(&self) -> Option<Partition> {
        let position = self.plan.seed as usize % self.partitions.len();
        self.plan.has_crashing_record.then(|| self.partitions[position])
    }

    pub(crate) fn crashes_at(&self, member: usize, boot: u64, grant: GrantKey, ask: Ask) -> bool {
        (self.plan.is_crash_loop || self.crashing_partition() == Some(grant.0))
            && member == 0
            && self.is_of_member(member, boot)
            && matches!(ask, Ask::Write { .. })
    }

    pub(crate) fn crash_and_restart(&mut self, member: usize) {
        self.say(|| format!("member {member} crashes at its first write"));
        self.fault_count += 1;
        if self.plan.is_crash_loop {
            self.fact(&Fact::CrashedInLoop { partitions: &self.partitions.clone() });
        }
        self.crash_member(member);

        let delay = self.rng.millis(300, 2_000);
        self.after(delay, Event::StartMember { member });
    }
}
