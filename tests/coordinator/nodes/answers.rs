//! What other nodes say of a group is what the raft leader says, or that they do not know.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::figures::tell;
use tenure_harness::load::{Load, Shape};
use tenure_harness::wait::{TIMEOUT, until};
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::{error_of_status, v1};
use tonic::transport::Endpoint;

use super::{beside_others, calm_settings};

/// Comparisons that each follower must pass.
const COMPARED: usize = 20;

type Answer = Result<v1::DescribeGroupResponse, String>;

/// Asks one node, and no other; gives the error's code.
fn ask(address: &str, group: &str) -> Answer {
    block_on(async {
        let node = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let node = node.timeout(TIMEOUT).connect().await.unwrap();
        let request = v1::DescribeGroupRequest { group: group.to_owned() };
        let answer = OwnershipClient::new(node).describe_group(request).await;
        Ok(without_clocks(answer.map_err(|status| error_of_status(&status).code)?.into_inner()))
    })
}

/// Keeps of each time that is left only whether it is known.
fn without_clocks(mut answer: v1::DescribeGroupResponse) -> v1::DescribeGroupResponse {
    for member in &mut answer.members {
        member.lease_remaining_ms = member.lease_remaining_ms.map(|_| 0);
    }
    for partition in &mut answer.partitions {
        partition.still_ms = partition.still_ms.map(|_| 0);
        partition.no_progress_ms = partition.no_progress_ms.map(|_| 0);
    }
    if let Some(summary) = &mut answer.summary {
        summary.no_progress_ms = summary.no_progress_ms.map(|_| 0);
    }
    answer
}

/// Takes over what `other` does not know and the raft leader does.
fn fill(other: &mut v1::DescribeGroupResponse, leader: &v1::DescribeGroupResponse) {
    fn known<T: Clone>(other: &mut Option<T>, leader: Option<&T>) {
        if other.is_none() {
            *other = leader.cloned();
        }
    }
    fn diagnosed(other: &mut Option<v1::Diagnosis>, leader: Option<&v1::Diagnosis>) {
        other.take_if(|diagnosis| diagnosis.problem == "not-reported");
        known(other, leader);
    }
    fn judged(other: &mut i32, leader: i32) {
        if *other == i32::from(v1::Health::Unknown) {
            *other = leader;
        }
    }

    diagnosed(&mut other.diagnosis, leader.diagnosis.as_ref());
    if let (Some(other), Some(leader)) = (&mut other.summary, &leader.summary) {
        known(&mut other.not_advancing, leader.not_advancing.as_ref());
        known(&mut other.no_progress_ms, leader.no_progress_ms.as_ref());
        judged(&mut other.health, leader.health);
        diagnosed(&mut other.diagnosis, leader.diagnosis.as_ref());
    }
    for (other, leader) in other.members.iter_mut().zip(&leader.members) {
        known(&mut other.lease_remaining_ms, leader.lease_remaining_ms.as_ref());
        known(&mut other.awaited_by, leader.awaited_by.as_ref());
        diagnosed(&mut other.diagnosis, leader.diagnosis.as_ref());
    }
    for (other, leader) in other.partitions.iter_mut().zip(&leader.partitions) {
        known(&mut other.position, leader.position.as_ref());
        known(&mut other.error, leader.error.as_ref());
        known(&mut other.still_ms, leader.still_ms.as_ref());
        known(&mut other.not_advancing, leader.not_advancing.as_ref());
        known(&mut other.no_progress_ms, leader.no_progress_ms.as_ref());
        judged(&mut other.health, leader.health);
        known(&mut other.end_offset, leader.end_offset.as_ref());
        diagnosed(&mut other.diagnosis, leader.diagnosis.as_ref());
    }
}

/// Compares what `node` says between two equal answers of the raft leader.
fn compare(cluster: &Cluster, leader: u64, node: u64, group: &str) {
    let (leader, node) = (cluster.client_address(leader), cluster.client_address(node));
    until("a comparison", || {
        let (before, other, after) = (ask(&leader, group), ask(&node, group), ask(&leader, group));
        // A node that the raft leader does not answer within a second answers by itself, and knows less.
        let knows = other.as_ref().is_ok_and(|found| {
            found.summary.as_ref().is_some_and(|summary| summary.not_advancing.is_some())
        });
        if before != after || before.is_err() || !knows {
            return false;
        }
        assert_eq!(other, before, "of a follower that reaches the raft leader");
        true
    });
}

#[test]
fn other_nodes_say_of_a_group_what_the_raft_leader_says_or_that_they_do_not_know() {
    let _machine = beside_others();
    let cluster = Cluster::start_with(3, &calm_settings());
    let pause = Duration::from_millis(300);
    let load = Load::start(cluster.addresses(), Shape { pause, ..Shape::default() });
    let group = load.group().to_string();
    let (leader, _) = cluster.raft_leader();
    let mut others = cluster.running();
    others.retain(|node| *node != leader);
    for node in &others {
        for _ in 0..COMPARED {
            compare(&cluster, leader, *node, &group);
        }
    }

    // What the raft leader says of each revision, and what one says then that hears nobody any more.
    let mut said: BTreeMap<u64, Vec<v1::DescribeGroupResponse>> = BTreeMap::new();
    for _ in 0..200 {
        if let Ok(answer) = ask(&cluster.client_address(leader), &group) {
            said.entry(answer.revision).or_default().push(answer);
        }
    }
    let alone = others.remove(0);
    let silent = [leader, others[0]];
    silent.iter().for_each(|node| cluster.node(*node).pause());
    let (mut answers, mut refusal) = (0, None);
    until("a refusal", || {
        let mut answer = match ask(&cluster.client_address(alone), &group) {
            Ok(answer) => answer,
            Err(code) => return refusal.replace(code).is_none(),
        };
        answers += 1;
        let Some(leaders) = said.get(&answer.revision) else { return false };
        let agrees = leaders.iter().any(|leader| {
            fill(&mut answer, leader);
            answer == *leader
        });
        assert!(agrees, "{answer:#?}\nis none of {leaders:#?}");
        false
    });
    let code = refusal.unwrap();
    tell(format_args!("{answers} answers by itself, then {code}"));
    assert_eq!(code, "NO_LEADER");
    silent.iter().for_each(|node| cluster.node(*node).resume());
    drop(load);
}
