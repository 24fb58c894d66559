//! Decides what a local member owns, from the fences of its home. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{
    Epoch, FenceRow, GroupId, MemberId, Partition, PartitionIndex, TopicId, TopicName,
};

use crate::grant::{Grant, Resource};
use crate::session::{LostCause, SessionEvent};
use crate::source::TopicInfo;

/// Starts the holder of each local epoch. The size of an epoch proves nothing, because a cluster can count from 1.
const HOLDER_PREFIX: &str = "tenure-local-";

/// Rows of the fence table, by resource. Those of other groups are ignored.
pub type Fences = BTreeMap<String, FenceRow>;

/// The fence that names the last local member of `group`.
#[must_use]
pub fn claim_resource(group: &GroupId) -> Resource {
    Resource::named(&format!("local:{group}")).expect("a group's name is a word of a resource")
}

/// Fails with the cause if a cluster has granted any partition of `group`.
pub fn check_no_cluster(group: &GroupId, fences: &Fences) -> Result<(), String> {
    let is_partition = |resource: &str| match Vec::from_iter(resource.split('/'))[..] {
        [name, topic_id, _] => name == group.as_str() && TopicId::parse(topic_id).is_ok(),
        _ => false,
    };
    let mut partitions = fences.iter().filter(|(resource, _)| is_partition(resource));

    match partitions.find(|(_, row)| !row.holder.starts_with(HOLDER_PREFIX)) {
        None => Ok(()),
        Some((resource, row)) => Err(format!(
            "group {group} belongs to a cluster, which has registered epoch {} for {resource}: \
             turn off the local mode, or use another database",
            row.epoch.get()
        )),
    }
}

/// | Fences | Decision |
/// |---|---|
/// | A partition has a cluster's epoch | `Stop` |
/// | This member has not claimed the group yet | `Claim` |
/// | The claim has another holder, or is gone | `Stop` |
/// | Otherwise | `Announce`, with a grant for each partition that has none |
#[derive(Debug)]
pub(super) enum Decision {
    Stop(String),
    Claim(Box<Grant>),
    Announce(Vec<SessionEvent>),
}

pub(super) struct LocalGrants {
    group: GroupId,
    member: MemberId,
    has_claimed: bool,
    /// The partitions that exist.
    partitions: BTreeMap<Partition, TopicName>,
    /// Those of the first report.
    initial: Option<BTreeSet<Partition>>,
    granted: BTreeMap<Partition, Grant>,
    acquired: BTreeSet<Partition>,
}

impl LocalGrants {
    pub(super) fn new(group: GroupId) -> Self {
        let member = format!("{HOLDER_PREFIX}{:016x}", rand::random::<u64>());
        Self {
            group,
            member: MemberId::new(&member).expect("letters, dashes and digits are a name"),
            has_claimed: false,
            partitions: BTreeMap::new(),
            initial: None,
            granted: BTreeMap::new(),
            acquired: BTreeSet::new(),
        }
    }

    /// A topic that a report omits may only be unreachable, so it keeps its partitions.
    pub(super) fn note_topics(&mut self, found: Vec<TopicInfo>, deleted: &[TopicName]) {
        self.partitions.retain(|_, topic| !deleted.contains(topic));
        for TopicInfo { topic, topic_id, partition_count, .. } in found {
            self.partitions.retain(|known, name| *name != topic || known.topic_id == topic_id);
            for index in (0..partition_count).filter_map(PartitionIndex::new) {
                self.partitions.insert(Partition { topic_id, index }, topic.clone());
            }
        }

        self.initial.get_or_insert_with(|| self.partitions.keys().copied().collect());
    }

    pub(super) const fn note_claim(&mut self) {
        self.has_claimed = true;
    }

    pub(super) fn note_acquired(&mut self, partition: Partition) {
        self.acquired.insert(partition);
    }

    pub(super) fn note_release(&mut self, partition: Partition, epoch: Epoch) {
        self.granted.retain(|other, grant| *other != partition || grant.epoch != epoch);
    }

    pub(super) fn end_leases(&self) {
        self.granted.values().for_each(|grant| grant.lease.stop());
    }

    /// Whether a record that is sent now reaches this member, whatever the reset policy is.
    pub(super) fn has_acquired_all(&self) -> bool {
        self.has_claimed
            && self.initial.is_some()
            && self.partitions.keys().all(|partition| self.acquired.contains(partition))
    }

    /// Whether the partition was created while this member ran.
    pub(super) fn has_appeared(&self, partition: Partition) -> bool {
        self.initial.as_ref().is_some_and(|initial| !initial.contains(&partition))
    }

    pub(super) fn decide(&mut self, fences: &Fences) -> Decision {
        let group = &self.group;
        if let Err(cause) = check_no_cluster(group, fences) {
            return Decision::Stop(cause);
        }

        let claim = claim_resource(group);
        match fences.get(claim.as_str()) {
            _ if !self.has_claimed => Decision::Claim(Box::new(self.next_grant(claim, fences))),
            Some(row) if row.holder == self.member.as_str() => {
                Decision::Announce(self.assign(fences))
            }
            Some(_) => Decision::Stop(format!(
                "a later service in the local mode has taken over group {group} in this database; \
                 replicas need a coordinator"
            )),
            // Continuing would handle all records again.
            None => Decision::Stop(format!(
                "the offsets of group {group} have been deleted: stop the service first, or keep Tenure's tables"
            )),
        }
    }

    pub(super) fn assign(&mut self, fences: &Fences) -> Vec<SessionEvent> {
        let mut events = Vec::new();
        self.granted.retain(|&partition, grant| {
            let exists = self.partitions.contains_key(&partition);
            if !exists {
                grant.lease.stop();
                events.push(SessionEvent::Lost {
                    partition,
                    epoch: grant.epoch,
                    cause: LostCause::Gone,
                });
            }
            exists
        });

        for (&partition, topic) in &self.partitions {
            if !self.granted.contains_key(&partition) {
                let resource = Resource::of_partition(&self.group, partition);
                let grant =
                    Grant { topic: topic.clone(), partition, ..self.next_grant(resource, fences) };
                self.granted.insert(partition, grant.clone());
                events.push(SessionEvent::Granted(grant));
            }
        }
        events
    }

    /// A cluster that registers meanwhile has at least this epoch, so the database refuses the grant's registration.
    fn next_grant(&self, resource: Resource, fences: &Fences) -> Grant {
        let row = fences.get(resource.as_str());
        let epoch =
            row.and_then(|row| Epoch::new(row.epoch.get() + 1).ok()).unwrap_or(Epoch::FIRST);
        Grant {
            group: self.group.clone(),
            member: self.member.clone(),
            home_initialised: row.is_some_and(|row| row.next_offset.is_some()),
            ..Grant::external(resource, epoch)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(id: &str, partition_count: u32) -> Vec<TopicInfo> {
        let topic = "orders".parse().unwrap();
        let racks = Default::default();
        vec![TopicInfo { topic, topic_id: TopicId::of_text(id), partition_count, racks }]
    }

    fn register(grant: &Grant, fences: &mut Fences) {
        let row = FenceRow::new(grant.epoch, grant.member.to_string());
        fences.insert(grant.resource.to_string(), row);
    }

    fn start(fences: &mut Fences) -> LocalGrants {
        let mut member = LocalGrants::new("billing".parse().unwrap());
        member.note_topics(topic("first", 1), &[]);

        let Decision::Claim(claim) = member.decide(fences) else { panic!("no claim") };
        register(&claim, fences);
        member.note_claim();
        member
    }

    fn last_grant(member: &mut LocalGrants, fences: &Fences) -> Grant {
        let Decision::Announce(mut events) = member.decide(fences) else { panic!("no events") };
        let Some(SessionEvent::Granted(grant)) = events.pop() else { panic!("no grant") };
        grant
    }

    fn stops_with(member: &mut LocalGrants, fences: &Fences, text: &str) -> bool {
        matches!(member.decide(fences), Decision::Stop(cause) if cause.contains(text))
    }

    #[test]
    fn later_member_wins_although_the_earlier_one_registers_their_epoch_first() {
        let mut fences = Fences::new();
        let mut earlier = start(&mut fences);
        let won = last_grant(&mut earlier, &fences);
        let mut later = start(&mut fences);
        let refused = last_grant(&mut later, &fences);
        assert_eq!(won.epoch, refused.epoch);

        register(&won, &mut fences);
        later.note_release(refused.partition, refused.epoch);

        assert_eq!(last_grant(&mut later, &fences).epoch.get(), 2);
        assert!(stops_with(&mut earlier, &fences, "a later service"));
    }

    #[test]
    fn small_epoch_of_a_cluster_and_a_deleted_claim_stop_the_member() {
        let mut fences = Fences::new();
        let mut member = start(&mut fences);
        let grant = last_grant(&mut member, &fences);

        register(&Grant { member: "ann".parse().unwrap(), ..grant }, &mut fences);

        assert!(stops_with(&mut member, &fences, "belongs to a cluster"));
        assert!(stops_with(&mut member, &Fences::new(), "have been deleted"));
        check_no_cluster(&"bill".parse().unwrap(), &fences).unwrap();
    }

    #[test]
    fn recreated_topic_ends_its_grant_and_is_read_from_its_start() {
        let mut fences = Fences::new();
        let mut member = start(&mut fences);
        let old = last_grant(&mut member, &fences);

        member.note_topics(topic("second", 1), &[]);
        let new = last_grant(&mut member, &fences);

        assert!(!old.lease.is_live());
        assert_eq!([old, new].map(|grant| member.has_appeared(grant.partition)), [false, true]);
    }
}
