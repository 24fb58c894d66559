//! What the Raft leader keeps in memory of the members that have dead letters.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::State;
use tenure_model::{GroupId, MemberId, Tick};
use tenure_proto::v1;
use tokio::sync::{mpsc, oneshot};

use crate::clock::millis;

/// A count outlasts a deployment. It must end some time, because the next release may report none.
const COUNT_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The tasks that may wait for one member.
const JOBS_MAX: usize = 8;

#[derive(Default)]
pub(in crate::grpc) struct Attachments {
    /// The newest count of each group, and when it arrived.
    counts: Mutex<BTreeMap<GroupId, (v1::StoredLetters, Tick)>>,
    /// When the running batch of each group's retry in a topic has begun.
    retries: Mutex<BTreeMap<GroupId, (MemberId, Tick)>>,
    members: Mutex<BTreeMap<GroupId, BTreeMap<MemberId, Attachment>>>,
}

/// A member that serves requests.
#[derive(Clone)]
pub(super) struct Attachment {
    pub(super) member: MemberId,
    pub(super) jobs: mpsc::Sender<Job>,
    /// Whether its letters are in a topic.
    pub(super) has_topic: bool,
    failure_count: u64,
}

/// A task, and the call that waits for it.
pub(super) struct Job {
    pub(super) task: v1::LetterTask,
    pub(super) result: oneshot::Sender<v1::LetterResult>,
}

impl Attachments {
    pub(in crate::grpc) fn counts(&self, now: Tick) -> BTreeMap<GroupId, v1::StoredLetters> {
        let mut recent = BTreeMap::new();
        for (group, (stored, at)) in self.counts.lock().iter() {
            let age = now.since(*at);
            if age < COUNT_AGE_MAX {
                let age_ms = millis(age);
                let expires_in_ms = stored.expires_in_ms.map(|ms| ms.saturating_sub(age_ms));
                let retry_ms = self.retry_ms(group, now);
                recent.insert(
                    group.clone(),
                    v1::StoredLetters { age_ms, expires_in_ms, retry_ms, ..*stored },
                );
            }
        }
        recent
    }

    /// Forgets what the state no longer has.
    pub(in crate::grpc) fn prune(&self, state: &State, is_leader: bool) {
        self.counts.lock().retain(|group, _| is_leader && state.groups.contains_key(group));
        self.retries
            .lock()
            .retain(|group, (member, _)| is_leader && state.member(group, member).is_ok());
        self.members.lock().retain(|group, members| {
            members.retain(|_, attached| attached.is_usable(state, group));
            !members.is_empty()
        });
    }

    pub(super) fn set_count(&self, group: &GroupId, stored: v1::StoredLetters, now: Tick) {
        self.counts.lock().insert(group.clone(), (stored, now));
    }

    /// Notes when `member` has begun a batch of a retry, or with `None` that it has none.
    pub(super) fn set_retry(&self, group: &GroupId, member: &MemberId, since: Option<Tick>) {
        let mut retries = self.retries.lock();
        match since {
            Some(since) => drop(retries.insert(group.clone(), (member.clone(), since))),
            None => retries.retain(|id, (known, _)| id != group || known != member),
        }
    }

    pub(super) fn retry_ms(&self, group: &GroupId, now: Tick) -> u64 {
        let running = self.retries.lock().get(group).map(|(_, since)| now.since(*since));
        running.map_or(0, millis)
    }

    /// Replaces an earlier stream of the member, which then ends.
    pub(super) fn attach(
        &self,
        group: &GroupId,
        member: MemberId,
        has_topic: bool,
    ) -> mpsc::Receiver<Job> {
        let (jobs, queue) = mpsc::channel(JOBS_MAX);
        let attached = Attachment { member: member.clone(), jobs, has_topic, failure_count: 0 };
        self.members.lock().entry(group.clone()).or_default().insert(member, attached);
        queue
    }

    /// Selects the same member until it fails, because the changes of two members would fence each other.
    pub(super) fn select(&self, state: &State, group: &GroupId) -> Option<Attachment> {
        let members = self.members.lock();
        let usable = members.get(group)?.values().filter(|each| each.is_usable(state, group));
        usable.min_by_key(|each| each.failure_count).cloned()
    }

    pub(super) fn note_failure(&self, group: &GroupId, member: &MemberId) {
        let mut members = self.members.lock();
        if let Some(attached) = members.get_mut(group).and_then(|all| all.get_mut(member)) {
            attached.failure_count += 1;
        }
    }
}

impl Attachment {
    pub(super) fn is_usable(&self, state: &State, group: &GroupId) -> bool {
        !self.jobs.is_closed() && state.member(group, &self.member).is_ok()
    }
}
