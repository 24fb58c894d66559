//! One of three members crashes at its first write and is restarted, with the default settings and no other fault.

use crate::invariants::Fact;
use crate::member::work::Ask;
use crate::rng::nanos;
use crate::world::{Event, World};

/// The duration of such a run.
const DURATION_MS: u64 = 100_000;

impl World {
    pub(crate) fn start_crash_loop(&mut self) {
        self.healed_at = Some(0);
        self.after(nanos(DURATION_MS), Event::End);
    }

    pub(crate) fn crashes_at(&self, member: usize, boot: u64, ask: Ask) -> bool {
        self.plan.is_crash_loop
            && member == 0
            && self.is_of_member(member, boot)
            && matches!(ask, Ask::Write { .. })
    }

    pub(crate) fn crash_and_restart(&mut self, member: usize) {
        self.say(|| format!("member {member} crashes at its first write"));
        self.fault_count += 1;
        self.fact(&Fact::CrashedInLoop { partitions: &self.partitions.clone() });
        self.crash_member(member);

        let delay = self.rng.millis(300, 2_000);
        self.after(delay, Event::StartMember { member });
    }
}
