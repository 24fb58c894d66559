//! Closed connections, and processes that wait for the place of a static member.

use super::*;

fn rig(takeover: Takeover, member_count: usize, is_static: bool) -> Rig {
    let mut rig = Rig::of(&Shape { takeover, member_count, is_static, ..SHAPE });
    for name in &NAMES[..member_count] {
        rig.open(name);
    }
    rig
}

/// The session that `rig` opened for the member at this position.
const fn session(position: u64) -> SessionId {
    SessionId(position + 1)
}

impl Rig {
    fn close(&mut self, session: SessionId) {
        self.step(vec![Input::SessionClosed { session, by_peer: true }]);
    }

    fn claim(&mut self, name: &str) -> Place {
        let (member, client) = (name.parse().unwrap(), "host:1".to_owned());
        self.step(vec![Input::PlaceClaimed(Claim { old: self::member("ann"), member, client })]);
        self.places.pop().unwrap()
    }

    /// When the lease of a member ends, if it is not heard before.
    fn end(&self, name: &str) -> u64 {
        let id = self.leader.leases.id(&member(name)).unwrap();
        self.leader.leases.end(id).unwrap().0
    }
}

const fn waits(remaining_ms: u64) -> Place {
    Place::Waits { remaining_ms }
}

#[test]
fn closed_connection_ends_the_lease_after_the_grace_only_where_the_epoch_protects() {
    for (takeover, end) in [(Takeover::Fence, 1_250), (Takeover::Lease, TTL_MS)] {
        let mut rig = rig(takeover, 2, false);
        rig.pass_to(1_000);
        rig.close(session(0));
        assert_eq!((rig.end("ann"), rig.end("bob")), (end, TTL_MS));
        rig.pass_to(1_240);
        assert!(rig.is_member("ann"));
        rig.pass_to(1_300);
        assert_eq!(rig.is_member("ann"), takeover == Takeover::Lease);
    }
}

#[test]
fn reconnect_within_the_grace_gives_the_lease_its_length_back() {
    let mut rig = rig(Takeover::Fence, 2, false);
    rig.pass_to(1_000);
    rig.close(session(0));
    rig.pass_to(1_200);
    let second = rig.open("ann");
    assert_eq!(rig.end("ann"), 1_200 + TTL_MS);
    // The end of the first connection is heard late: the second lives.
    rig.pass_to(1_300);
    rig.close(session(0));
    assert_eq!(rig.end("ann"), 1_200 + TTL_MS);
    rig.pass_to(1_400);
    assert!(rig.is_member("ann"));
    rig.close(second);
    assert_eq!(rig.end("ann"), 1_650);
}

#[test]
fn leases_are_shortened_only_a_few_at_a_time() {
    let mut rig = rig(Takeover::Fence, 12, false);
    rig.pass_to(1_000);
    for position in 0..12 {
        rig.close(session(position));
    }
    let short = NAMES.iter().filter(|name| rig.end(name) == 1_250).count();
    assert_eq!(short, 8);
    rig.pass_to(3_900);
    let again = rig.open("leo");
    rig.pass_to(4_100);
    rig.close(again);
    assert_eq!(rig.end("leo"), 4_350, "the window has passed");
}

#[test]
fn static_member_keeps_its_whole_lease_until_its_successor_asks() {
    let mut rig = rig(Takeover::Fence, 2, true);
    rig.pass_to(1_000);
    rig.close(session(0));
    assert_eq!(rig.end("ann"), TTL_MS);
    rig.pass_to(1_100);
    assert_eq!(rig.claim("new"), waits(150));
    rig.pass_to(1_300);
    let absence = rig.state.groups[&group()].members[&member("ann").member].absence;
    assert!(absence.is_some(), "its place is kept for the successor");
}

#[test]
fn order_of_a_claim_and_a_heartbeat_decides_within_one_millisecond() {
    let mut rig = rig(Takeover::Lease, 1, true);
    rig.pass_to(1_000);

    rig.beat(session(0), 1, none(), false);
    assert_eq!(rig.claim("new"), waits(TTL_MS));

    rig.beat(session(0), 2, none(), false);
    assert_eq!(rig.claim("new"), Place::Taken);
}

#[test]
fn successor_waits_while_nothing_is_heard_and_is_refused_once_something_is() {
    let mut rig = rig(Takeover::Lease, 1, true);
    rig.pass_to(1_000);
    assert_eq!(rig.claim("new"), waits(9_000), "heard before it asked: says nothing");
    rig.pass_to(2_000);
    rig.beat(session(0), 1, none(), false);
    rig.pass_to(2_100);
    assert_eq!(rig.claim("new"), Place::Taken);
    rig.pass_to(2_200);
    assert_eq!(rig.claim("newer"), waits(9_800), "another process asks anew");
    rig.pass_to(3_000);
    rig.close(session(0));
    rig.pass_to(3_100);
    assert_eq!(rig.claim("newer"), waits(8_900));
    rig.pass_to(11_000);
    assert_eq!(rig.claim("newer"), waits(1_000));
    rig.pass_to(12_040);
    assert!(rig.state.groups[&group()].members[&member("ann").member].absence.is_some());
}

#[test]
fn place_is_not_kept_for_a_process_that_stopped_asking() {
    let mut rig = rig(Takeover::Lease, 1, true);
    rig.pass_to(1_000);
    rig.close(session(0));
    rig.pass_to(4_000);
    assert_eq!(rig.claim("new"), waits(6_000));
    rig.pass_to(10_100);
    assert!(!rig.state.groups[&group()].members.contains_key(&member("ann").member));
}

fn continuing(member_count: usize, is_static: bool) -> Rig {
    let mut rig = Rig::of(&Shape { member_count, is_static, continues: true, ..SHAPE });
    for name in &NAMES[..member_count] {
        rig.open(name);
    }
    rig.pass_to(1_000);
    rig
}

#[test]
fn continuing_member_is_replaced_after_the_grace_without_the_rebalance_delay() {
    let mut rig = continuing(2, false);
    rig.close(session(0));
    rig.pass_to(1_240);
    assert!(rig.is_member("ann") && rig.plans.is_empty());

    rig.pass_to(1_300);
    assert!(!rig.is_member("ann"));
    assert_eq!(rig.plans.len(), 1);
}

#[test]
fn restarting_proxy_costs_continuing_members_nothing() {
    let mut rig = continuing(3, false);
    for position in 0..3 {
        rig.close(session(position));
        rig.pass_to(1_030 + position * 30);
    }

    for (name, ms) in [("cec", 1_100), ("ann", 2_000), ("bob", 5_000)] {
        rig.pass_to(ms);
        assert!(rig.is_member(name), "{name}");
        rig.open(name);
    }
}

#[test]
fn only_member_is_replaced_once_another_one_connects() {
    let mut rig = Rig::of(&Shape { continues: true, ..SHAPE });
    let ann = rig.open("ann");
    rig.close(ann);
    rig.pass_to(2_000);
    assert!(rig.is_member("ann"));

    rig.open("bob");
    rig.pass_to(2_100);
    assert!(!rig.is_member("ann"));
}

#[test]
fn successor_of_a_continuing_static_member_waits_only_for_the_grace() {
    let mut rig = continuing(2, true);
    rig.close(session(0));
    rig.pass_to(1_200);
    assert_eq!(rig.end("ann"), TTL_MS);
    assert_eq!(rig.claim("new"), waits(50));
}

#[test]
fn group_of_a_stopping_member_is_planned_at_once() {
    let mut rig = continuing(2, false);
    rig.apply(&Command::AnnounceStop { group: group(), member: member("ann").member });
    rig.step(vec![]);
    rig.pass_to(1_020);
    assert_eq!(rig.plans.len(), 1);
}
