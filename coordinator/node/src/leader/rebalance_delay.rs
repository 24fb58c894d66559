//! When a group is planned: once it was quiet for a while, and never later than a cap.

use std::collections::BTreeMap;

use tenure_model::{ClusterSettings, ClusterTime, GroupEpoch, GroupId};

use super::member_status::RefusedTarget;

/// How many times a target may be refused as stale before its lines are taken one by one.
pub const REFUSALS_MAX: u32 = 3;

/// Pause before a target that was lost is planned again, in milliseconds.
const LOST_PAUSE_MS: u64 = 100;

/// First pause before a target that is wrong is planned again, in milliseconds. It doubles each time, up to
/// [`WRONG_PAUSE_MAX_MS`].
const WRONG_PAUSE_MS: u64 = 1_000;
const WRONG_PAUSE_MAX_MS: u64 = 60_000;

/// How many targets in a row are refused before somebody should look.
const WRONG_SAID_FROM: u32 = 2;

/// Groups that wait for a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RebalanceDelay(BTreeMap<GroupId, Wait>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Wait {
    epoch: GroupEpoch,
    first_change: ClusterTime,
    last_change: ClusterTime,
    not_before: ClusterTime,
    refusals: u32,
    /// Set while the last target was wrong.
    wrong: Option<RefusedTarget>,
    is_planned: bool,
    /// It is not waited for a quiet group.
    is_urgent: bool,
}

impl Wait {
    /// When the group is planned, if nothing changes before.
    fn due(&self, settings: &ClusterSettings) -> ClusterTime {
        if self.is_urgent {
            return self.not_before;
        }
        let quiet = self.last_change.after(settings.rebalance_delay_ms);
        quiet.min(self.first_change.after(settings.rebalance_delay_max_ms)).max(self.not_before)
    }
}

impl RebalanceDelay {
    /// Takes over which groups are due for a plan, with their group epochs.
    pub fn follow<'a>(
        &mut self,
        due: impl Iterator<Item = (&'a GroupId, GroupEpoch)>,
        now: ClusterTime,
    ) {
        let mut before = std::mem::take(&mut self.0);
        for (group, epoch) in due {
            let mut wait = before.remove(group).unwrap_or(Wait {
                epoch,
                first_change: now,
                last_change: now,
                not_before: now,
                refusals: 0,
                wrong: None,
                is_planned: false,
                is_urgent: false,
            });
            if wait.epoch != epoch {
                wait.epoch = epoch;
                wait.last_change = now;
            }
            self.0.insert(group.clone(), wait);
        }
    }

    /// Plans the group at once: partitions lie idle, and whoever is to have them need not be waited for.
    pub fn hurry(&mut self, group: &GroupId) {
        if let Some(wait) = self.0.get_mut(group) {
            wait.is_urgent = true;
        }
    }

    /// Groups to plan now, each with whether those lines of its target are taken that hold. Each is given once, until its
    /// plan has ended.
    pub fn take_due(
        &mut self,
        now: ClusterTime,
        settings: &ClusterSettings,
    ) -> Vec<(GroupId, bool)> {
        let mut due = Vec::new();
        for (group, wait) in &mut self.0 {
            if !wait.is_planned && wait.due(settings) <= now {
                wait.is_planned = true;
                due.push((group.clone(), wait.refusals >= REFUSALS_MAX));
            }
        }
        due
    }

    /// When the first group is to be planned.
    pub fn next_due(&self, settings: &ClusterSettings) -> Option<ClusterTime> {
        self.0.values().filter(|wait| !wait.is_planned).map(|wait| wait.due(settings)).min()
    }

    /// The group moved on while it was planned.
    pub fn refused(&mut self, group: &GroupId) {
        if let Some(wait) = self.0.get_mut(group) {
            wait.refusals = wait.refusals.saturating_add(1);
            wait.is_planned = false;
        }
    }

    /// The target was installed. A group that moved on meanwhile is due again.
    pub fn installed(&mut self, group: &GroupId) {
        if let Some(wait) = self.0.get_mut(group) {
            wait.refusals = 0;
            wait.wrong = None;
            wait.is_planned = false;
        }
    }

    /// Nobody knows whether the target was installed.
    pub fn lost(&mut self, group: &GroupId, now: ClusterTime) {
        self.plan_after(group, now.after(LOST_PAUSE_MS));
    }

    /// The target was refused for another reason than its age.
    pub fn wrong(&mut self, group: &GroupId, why: String, now: ClusterTime) {
        let Some(wait) = self.0.get_mut(group) else { return };
        let before = wait.wrong.as_ref().map_or(0, |wrong| wrong.count);
        let pause_ms = (WRONG_PAUSE_MS << before.min(6)).min(WRONG_PAUSE_MAX_MS);
        wait.wrong = Some(RefusedTarget { count: before.saturating_add(1), why });
        self.plan_after(group, now.after(pause_ms));
    }

    /// Groups whose targets are refused again and again: nobody gets their partitions before somebody looks.
    pub fn refused_targets(&self) -> BTreeMap<GroupId, RefusedTarget> {
        let refused = self.0.iter().filter_map(|(group, wait)| {
            let wrong = wait.wrong.as_ref().filter(|wrong| wrong.count >= WRONG_SAID_FROM)?;
            Some((group.clone(), wrong.clone()))
        });
        refused.collect()
    }

    fn plan_after(&mut self, group: &GroupId, not_before: ClusterTime) {
        if let Some(wait) = self.0.get_mut(group) {
            wait.not_before = not_before;
            wait.is_planned = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: fn() -> ClusterSettings = ClusterSettings::default;

    fn delay() -> (RebalanceDelay, GroupId) {
        (RebalanceDelay::default(), GroupId::new("g").unwrap())
    }

    fn follow(delay: &mut RebalanceDelay, group: &GroupId, epoch: u64, ms: u64) {
        delay.follow([(group, GroupEpoch(epoch))].into_iter(), ClusterTime(ms));
    }

    fn take(delay: &mut RebalanceDelay, ms: u64) -> Vec<(GroupId, bool)> {
        delay.take_due(ClusterTime(ms), &SETTINGS())
    }

    #[test]
    fn group_is_planned_once_it_was_quiet() {
        let (mut delay, group) = delay();
        follow(&mut delay, &group, 1, 0);
        follow(&mut delay, &group, 2, 200);
        follow(&mut delay, &group, 2, 400);
        assert!(take(&mut delay, 499).is_empty());
        assert_eq!(delay.next_due(&SETTINGS()), Some(ClusterTime(500)));
        assert_eq!(take(&mut delay, 500), [(group, false)]);
        assert!(take(&mut delay, 501).is_empty(), "it is being planned");
    }

    #[test]
    fn urgent_group_is_planned_at_once_and_the_next_change_waits_again() {
        let (mut delay, group) = delay();
        delay.hurry(&group);
        follow(&mut delay, &group, 1, 0);
        assert!(take(&mut delay, 0).is_empty(), "nothing was due when it was urgent");
        delay.hurry(&group);
        assert_eq!(take(&mut delay, 0), [(group.clone(), false)]);
        delay.installed(&group);
        delay.follow(std::iter::empty(), ClusterTime(10));
        follow(&mut delay, &group, 2, 20);
        assert!(take(&mut delay, 319).is_empty());
    }

    #[test]
    fn group_that_never_settles_is_planned_at_the_cap_from_its_first_change() {
        let (mut delay, group) = delay();
        for step in 0..30 {
            follow(&mut delay, &group, step, step * 100);
            assert!(take(&mut delay, step * 100).is_empty());
        }
        follow(&mut delay, &group, 31, 3_000);
        assert_eq!(take(&mut delay, 3_000).len(), 1);
    }

    #[test]
    fn after_repeated_refusals_the_lines_that_hold_are_taken() {
        let (mut delay, group) = delay();
        follow(&mut delay, &group, 1, 0);
        for _ in 0..REFUSALS_MAX {
            assert_eq!(take(&mut delay, 5_000), [(group.clone(), false)]);
            delay.refused(&group);
        }
        assert_eq!(take(&mut delay, 5_000), [(group.clone(), true)]);
        delay.installed(&group);
        assert_eq!(take(&mut delay, 5_000), [(group, false)]);
    }

    #[test]
    fn lost_target_is_planned_again_after_a_pause() {
        let (mut delay, group) = delay();
        follow(&mut delay, &group, 1, 0);
        assert_eq!(take(&mut delay, 300).len(), 1);
        delay.lost(&group, ClusterTime(300));
        assert!(take(&mut delay, 399).is_empty());
        assert_eq!(take(&mut delay, 400).len(), 1);
    }

    #[test]
    fn target_that_is_refused_again_is_said_until_one_is_installed() {
        let (mut delay, group) = delay();
        follow(&mut delay, &group, 1, 0);
        let mut refuse = |ms| {
            assert_eq!(take(&mut delay, ms).len(), 1, "at {ms} ms");
            delay.wrong(&group, format!("full at {ms}"), ClusterTime(ms));
            delay.refused_targets()
        };
        assert!(refuse(300).is_empty(), "once may be chance");
        let refused = refuse(1_300);
        assert_eq!(refused[&group], RefusedTarget { count: 2, why: "full at 1300".to_owned() });
        assert!(take(&mut delay, 3_299).is_empty(), "the pause grows");
        assert_eq!(take(&mut delay, 3_300).len(), 1);
        delay.installed(&group);
        assert!(delay.refused_targets().is_empty());
    }

    #[test]
    fn planned_group_is_forgotten() {
        let (mut delay, group) = delay();
        follow(&mut delay, &group, 1, 0);
        delay.follow(std::iter::empty(), ClusterTime(100));
        assert!(take(&mut delay, 10_000).is_empty());
    }
}
