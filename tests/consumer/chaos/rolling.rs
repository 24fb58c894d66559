//! A rolling restart of six members: who owns what before, between and after.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::feed::{Feed, Rate};
use tenure_harness::figures::tell;
use tenure_harness::process::Process;
use tenure_harness::wait::{TIMEOUT, eventually, happens};
use tenure_harness::zombie::{OffsetHome, WorkerGroup};
use tenure_proto::v1;

use crate::chaos::parts;

const MEMBERS: usize = 6;
const PARTITIONS: u16 = 24;
const RATE: Rate = Rate { pause: Duration::from_millis(500), records: 1 };

/// How a member is ended before it comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Clean,
    Killed,
}

/// Owner by name and epoch of each partition.
type Owners = BTreeMap<u32, (String, u64)>;

struct Deployment {
    cluster: Cluster,
    group: String,
    members: Vec<Process>,
}

impl Deployment {
    /// All partitions, once each is at work.
    fn owners(&self, what: &str) -> Owners {
        let mut owners = Owners::new();
        let settled = happens(|| {
            owners = self.look();
            owners.len() == usize::from(PARTITIONS)
        });
        let tails: Vec<String> = self.members.iter().map(Process::tail).collect();
        assert!(
            settled,
            "{what}: {owners:?}\n{}\n{}",
            tails.join("\n---\n"),
            self.cluster.output()
        );
        owners
    }

    /// Partitions that are held, at work, and where they should be.
    fn look(&self) -> Owners {
        let group = self.cluster.group(&self.group);
        let name_of = |id: &str| {
            let member = group.members.iter().find(|member| member.member == id);
            member.map_or_else(String::new, |member| member.client.clone())
        };
        let is_settled = |found: &&v1::PartitionInfo| {
            found.state() == v1::OwnershipState::Held
                && found.acquired
                && found.member == found.target_member
        };
        let settled = group.partitions.iter().filter(is_settled);
        let owners = settled.filter_map(|found| {
            let index = found.partition.as_ref()?.index;
            Some((index, (name_of(&found.member), found.epoch)))
        });
        let owners: Owners = owners.collect();
        // An absent member's partitions may be elsewhere for a while, and one that has just joined gets its share with the
        // next plan.
        let count = |name: &str| owners.values().filter(|(owner, _)| owner == name).count();
        let share = usize::from(PARTITIONS) / MEMBERS;
        let mut names = group.members.iter().map(|member| &member.client);
        let is_even = group.members.len() == MEMBERS && names.all(|name| count(name) == share);
        if is_even { owners } else { Owners::new() }
    }

    /// How often each partition came to another process since `first`: the fewest and the most, each with the grants.
    fn moves(&self, first: &Owners) -> [(usize, String); 2] {
        let group = self.cluster.group(&self.group);
        let moves = group.partitions.iter().filter_map(|found| {
            let partition = found.partition.as_ref()?;
            let (_, since) = &first[&partition.index];
            let grants = self.cluster.history(&self.group, partition).unwrap();
            let grants: Vec<_> = grants.iter().filter(|grant| grant.epoch >= *since).collect();
            let count = grants.windows(2).filter(|pair| pair[0].member != pair[1].member).count();
            Some((count, format!("{}: {grants:#?}", partition.index)))
        });
        let mut moves: Vec<(usize, String)> = moves.collect();
        assert_eq!(moves.len(), usize::from(PARTITIONS));
        moves.sort();
        [moves.swap_remove(0), moves.pop().unwrap()]
    }
}

/// Whether each partition of `member` has a new grant. A killed member is shown as the owner until its lease expires.
fn is_replaced(member: &str, before: &Owners, now: &Owners) -> bool {
    let mut owned = before.iter().filter(|(_, (owner, _))| owner == member);
    owned.all(|(partition, (_, epoch))| now.get(partition).is_some_and(|(_, later)| later > epoch))
}

/// Restarts all members one by one; `check` compares before and after for the member with a name. Answers how it was
/// before the first restart, too.
fn roll(
    end: End,
    with_instances: bool,
    check: impl Fn(&str, &Owners, &Owners),
) -> Option<(Deployment, Owners)> {
    let (postgres, kafka) = parts()?;
    let cluster = Cluster::start_patient(1);
    let group = WorkerGroup::new(crate::WORKER, postgres, kafka, &cluster, PARTITIONS);
    let feed = Feed::start(kafka, &group.name, PARTITIONS.into(), RATE);
    let spawn = |slot: usize| {
        let name = format!("member-{slot}");
        let mut command = group.worker(&name, OffsetHome::Sink);
        // An eviction would also give up the place of a static member.
        if end == End::Killed {
            command.args(["--ttl-ms", "10000"]);
        }
        if with_instances {
            command.args(["--instance", &name]);
        }
        Process::spawn(&name, &mut command)
    };
    let members = (0..MEMBERS).map(spawn).collect();
    let mut deployment = Deployment { cluster, group: group.name.clone(), members };
    let first = deployment.owners("the first assignment");
    let mut before = first.clone();
    for slot in 0..MEMBERS {
        let member = &mut deployment.members[slot];
        match end {
            End::Clean => {
                member.terminate();
                let ended = member.wait(TIMEOUT);
                assert!(ended.is_some_and(|status| status.success()), "{}", member.tail());
            }
            End::Killed => drop(member.kill()),
        }
        deployment.members[slot] = spawn(slot);
        eventually(
            || deployment.look(),
            |now| is_replaced(&format!("member-{slot}"), &before, now),
        );
        let after = deployment.owners(&format!("member {slot} restarted"));
        check(&format!("member-{slot}"), &before, &after);
        before = after;
    }
    let _records = feed.end();
    Some((deployment, first))
}

fn nobody_else_is_touched(end: End) {
    let check = |restarted: &str, before: &Owners, after: &Owners| {
        for (partition, (owner, epoch)) in before {
            let (owner_after, epoch_after) = &after[partition];
            assert_eq!(owner, owner_after, "partition {partition}, {restarted} was restarted");
            if owner != restarted {
                assert_eq!(epoch, epoch_after, "partition {partition} was taken and given again");
            }
        }
    };
    if roll(end, true, check).is_some() {
        tell(format_args!(
            "rolling restart of {MEMBERS} static members, {end:?}: no other partition moved"
        ));
    }
}

#[test]
fn clean_rolling_restart_of_static_members_moves_no_partition_of_the_others() {
    nobody_else_is_touched(End::Clean);
}

#[test]
#[ignore = "full tier"]
fn rolling_restart_of_static_members_by_sigkill_moves_no_partition_of_the_others() {
    nobody_else_is_touched(End::Killed);
}

#[test]
#[ignore = "full tier"]
fn rolling_restart_without_instance_ids_moves_each_partition_at_most_twice() {
    let Some((deployment, first)) = roll(End::Clean, false, |_, _, _| {}) else { return };
    let [(fewest, grants_of_fewest), (most, grants_of_most)] = deployment.moves(&first);
    tell(format_args!(
        "rolling restart of {MEMBERS} members: a partition moved {fewest} to {most} times"
    ));
    // Each was owned by a process that was restarted.
    assert!(fewest >= 1, "a partition that has lost its owner did not move: {grants_of_fewest}");
    assert!(most <= 2, "a partition moved {most} times: {grants_of_most}");
}
