//! A group's only member crashes again and again.

use std::collections::BTreeSet;

use super::*;

/// Members that are lost before the first partition is withheld.
const THRESHOLD: u32 = 5;

/// A supervisor that restarts the only member. One entry takes one second.
struct Supervised {
    run: Run,
    /// What the join says besides the member's name.
    join: String,
    crash_count: u32,
}

impl Supervised {
    fn new(level: u32, join: &str) -> Self {
        let join = format!("runs at-once {join}");
        let run = Run::at_level(level, &format!("join m0 {join}"));
        Self { run, join, crash_count: 0 }
    }

    fn found(&self) -> &crate::state::Group {
        &self.run.state.groups[&group()]
    }

    fn line(&mut self, line: &str) {
        self.run.passed_ms = 1_000;
        self.run.lines(line);
    }

    /// Gives the member all that it may own, and returns the indexes of what it was granted.
    fn plan(&mut self) -> BTreeSet<u32> {
        let (found, name) = (self.found(), member(&format!("m{}", self.crash_count)));
        if found.target_epoch < found.epoch {
            let install = InstallTarget {
                group: group(),
                group_epoch: found.epoch,
                builds_on: found.target_epoch,
                changes: found.changes_to(|one| found.may_own(&name, *one).then_some(&name)),
                continues: false,
                partial: false,
            };
            self.run.passed_ms = 1_000;
            self.run.apply(&Command::InstallTarget(install)).result.unwrap();
        }
        self.found().members[&name].owned.iter().map(|owned| owned.index.get()).collect()
    }

    /// Plays until `is_done`, for ten minutes at most. The member crashes once it `crashes` with what it owns.
    fn play(&mut self, crashes: impl Fn(&BTreeSet<u32>) -> bool, is_done: impl Fn(&Self) -> bool) {
        let end = self.run.state.time.after(600_000);
        while !is_done(self) && self.run.state.time < end {
            if crashes(&self.plan()) {
                self.crash();
            } else {
                self.line("pass 1000");
            }
        }
    }

    fn crash(&mut self) {
        let verb = if self.join.contains("instance") { "reserve 60000" } else { "expire" };
        self.line(&format!("{verb} m{}", self.crash_count));
        self.crash_count += 1;
        self.line(&format!("join m{} {}", self.crash_count, self.join));
    }

    fn quarantined(&self) -> Vec<u32> {
        self.found().quarantined().map(|partition| partition.index.get()).collect()
    }

    fn until_quarantine(&mut self, bad: u32) {
        self.play(|owned| owned.contains(&bad), |this| !this.quarantined().is_empty());
    }

    fn pause_seconds(&self) -> u64 {
        self.found().deadlines.end(&Deadline::Intents).unwrap().since(self.run.state.time) / 1_000
    }
}

#[test]
fn partition_that_crashes_the_only_member_is_found_from_level_3() {
    let mut before = Supervised::new(2, "sees t=4");
    before.until_quarantine(0);
    assert_eq!(before.quarantined(), [0; 0]);

    for count in [2_u32, 3, 7, 16] {
        for bad in 0..count {
            let mut lone = Supervised::new(3, &format!("sees t={count}"));
            lone.until_quarantine(bad);
            assert_eq!(lone.quarantined(), [bad], "of {count}");

            let halvings = count.next_power_of_two().ilog2();
            assert!(lone.crash_count <= THRESHOLD + 2 * halvings, "{bad} of {count}");
            assert_eq!(lone.plan().len() as u32, count - 1);
        }
    }
}

#[test]
fn static_member_and_co_partitioned_topics_are_searched_too() {
    for join in ["instance i sees t=5", "wants t,u together t,u sees t=5 sees u=5"] {
        let mut lone = Supervised::new(3, join);
        lone.until_quarantine(3);
        assert_eq!(lone.quarantined(), [3], "{join}");
        assert_eq!(lone.plan(), [0, 1, 2, 4].into(), "{join}");
    }
}

#[test]
fn blamed_partition_is_quarantined_again_after_one_crash_for_twice_as_long() {
    let mut lone = Supervised::new(3, "sees t=4");
    lone.until_quarantine(1);
    let (crash_count, mut pauses) = (lone.crash_count, vec![lone.pause_seconds()]);

    for further in 1..=2 {
        lone.play(|owned| owned.contains(&1), |this| this.crash_count == crash_count + further);
        assert_eq!(lone.quarantined(), [1]);
        pauses.push(lone.pause_seconds());
    }
    // The join after the crash has taken a second of each.
    assert_eq!(pauses, [17, 36, 74]);
}

#[test]
fn two_bad_partitions_in_different_halves_are_both_found() {
    let mut lone = Supervised::new(3, "sees t=8");
    let crashes = |owned: &BTreeSet<u32>| owned.contains(&1) || owned.contains(&6);
    lone.play(crashes, |this| this.quarantined().len() == 2);
    assert_eq!(lone.quarantined(), [1, 6]);
}

#[test]
fn crashes_of_another_cause_blame_nothing_and_one_trial_ends_the_search() {
    let mut lone = Supervised::new(3, "sees t=8");
    lone.play(|_| true, |this| this.crash_count == 40 || !this.quarantined().is_empty());
    assert_eq!((lone.quarantined(), lone.plan().len()), (vec![], 1));

    let fixed_at = lone.run.state.time;
    lone.play(|_| false, |this| this.found().bisection.as_ref().unwrap().withheld.is_empty());
    assert!(lone.run.state.time.since(fixed_at) <= 16_000);
    assert_eq!(lone.plan().len(), 8);

    lone.play(|_| false, |this| this.found().bisection.is_none());
    assert_eq!(lone.found().bisection, None);
}

#[test]
fn members_that_run_for_a_while_before_they_crash_start_no_search() {
    let mut lone = Supervised::new(3, "sees t=4");
    for _ in 0..2 * THRESHOLD {
        assert_eq!(lone.plan().len(), 4);
        (0..45).for_each(|_| lone.line("pass 1000"));
        lone.crash();
    }
}

#[test]
fn trial_is_shorter_after_a_member_that_is_replaced_early() {
    let trial_ms = |join: &str| {
        let mut lone = Supervised::new(4, &format!("{join} home sink sinks pg sees t=4"));
        lone.play(|_| true, |this| this.crash_count == THRESHOLD);
        lone.found().bisection.as_ref().unwrap().trial_ms
    };

    assert_eq!(trial_ms("continues yes"), 15_000);
    // Each grant lasts one second.
    assert_eq!(trial_ms("continues yes silence 3000"), 6_000);
}

#[test]
fn trial_ends_soon_after_its_silent_owner_is_back_from_level_4() {
    for (level, is_expected) in [(3, false), (4, true)] {
        let mut lone = Supervised::new(level, "sees t=4");
        lone.play(|_| true, |this| this.crash_count == THRESHOLD);
        assert_eq!(lone.plan().len(), 2);
        let has_passed = |this: &Supervised| this.found().bisection.as_ref().unwrap().has_passed;

        lone.line(&format!("silent m{THRESHOLD} 600000"));
        (0..17).for_each(|_| lone.line("pass 1000"));
        assert!(!has_passed(&lone));

        lone.line(&format!("heard m{THRESHOLD}"));
        lone.line("pass 1000");
        assert_eq!(has_passed(&lone), is_expected, "at level {level}");
    }
}

#[test]
fn fence_reaches_withheld_partitions() {
    let mut lone = Supervised::new(3, "sees t=4");
    lone.play(|_| true, |this| this.crash_count == THRESHOLD);
    assert_eq!(lone.plan().len(), 2);

    lone.line("fence r1");
    assert_eq!(lone.plan().len(), 4);
}

#[test]
fn search_waits_for_a_member_and_ends_without_one() {
    let mut lone = Supervised::new(3, "sees t=4");
    lone.play(|_| true, |this| this.crash_count == THRESHOLD);
    lone.line(&format!("leave m{THRESHOLD}"));

    lone.line("pass 300000");
    assert_eq!(lone.found().bisection.as_ref().unwrap().withheld.len(), 2);
    lone.line("pass 300000");
    assert_eq!(lone.found().bisection, None);
}
