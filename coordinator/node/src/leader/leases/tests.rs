use std::fmt::Write as _;

use tenure_core::shared_map::SharedSet;
use tenure_model::{GroupId, MemberEpoch, MemberId, Timestamp};

use super::*;

fn settings() -> ClusterSettings {
    ClusterSettings { vanished_share_percent: 100, ..ClusterSettings::default() }
}

fn member(name: &str) -> MemberRef {
    MemberRef {
        group: GroupId::new("g").unwrap(),
        member: MemberId::new(name).unwrap(),
        member_epoch: MemberEpoch(1),
    }
}

fn record(silent_until: Option<ClusterTime>) -> Member {
    Member {
        epoch: MemberEpoch(1),
        instance: None,
        topics: vec![],
        ttl_ms: 10_000,
        heartbeat_interval_ms: 3_000,
        client: String::new(),
        partitions_max: None,
        prepares: false,
        runs_at_once: false,
        silence_max_ms: None,
        standing: None,
        drain_ms: None,
        selection_id: None,
        inherited_epoch: None,
        continues: false,
        weight: 1,
        secret: tenure_model::SecretHash::default(),
        labels: std::collections::BTreeMap::new(),
        label_set: tenure_core::records::LabelSetId::default(),
        draining: false,
        joined_at: Timestamp(0),
        assignment_version: tenure_model::Index(0),
        owned: SharedSet::default(),
        silent_until,
        absence: None,
        disputed_topics: BTreeMap::new(),
    }
}

/// Runs a script of `TIME ACT [MEMBER] [NUMBER]`, in milliseconds; what the table has to say is one line per act.
fn run(settings: &ClusterSettings, script: &str) -> String {
    let mut table = Leases::default();
    let mut told = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split(' ').collect();
        let now = ClusterTime(words[0].parse().unwrap());
        let named = member(words.get(2).copied().unwrap_or("-"));
        let number = || ClusterTime(words[3].parse().unwrap());
        let id = table.id(&named).unwrap_or_default();
        let said = match words[1] {
            // The state has no silence of the member.
            "follow" => {
                table.follow(&named, &record(None), now);
                String::new()
            }
            "silent-until" => {
                table.follow(&named, &record(Some(number())), now);
                String::new()
            }
            // As "follow", with no proposal under way.
            "settle" => {
                table.settle(&named, &record(None), now);
                String::new()
            }
            "hear" => format!("{:?}", table.renew(id, now)),
            "ask" => format!("{:?}", table.answer(id)),
            "shorten" => {
                table.shorten(id, number());
                String::new()
            }
            "mark" => {
                table.begin_marks(&[named]);
                String::new()
            }
            "marked" => {
                table.end_marks(&[named]);
                String::new()
            }
            "gone" => {
                table.remove(&named);
                String::new()
            }
            "check" => check_line(&mut table, now, settings),
            other => panic!("no act {other}"),
        };
        writeln!(told, "{}", format!("{line} -> {said}").trim_end_matches(" -> ")).unwrap();
    }
    told
}

fn check_line(table: &mut Leases, now: ClusterTime, settings: &ClusterSettings) -> String {
    let mut parts = Vec::new();
    if let Some(notice) = table.check(now, settings) {
        parts.push(format!("{notice:?}"));
    }
    let names = |members: Vec<MemberRef>| {
        members.iter().map(|m| m.member.to_string()).collect::<Vec<_>>().join(",")
    };
    let (due, heard) = (names(table.due()), names(table.heard_to_log()));
    if !due.is_empty() {
        parts.push(format!("expire {due}"));
    }
    for silent in table.silences_to_log() {
        parts.push(format!("silent {} until {}", silent.member.member, silent.until.0));
    }
    if !heard.is_empty() {
        parts.push(format!("heard {heard}"));
    }
    if parts.is_empty() { "nothing".to_owned() } else { parts.join("; ") }
}

fn expect(settings: &ClusterSettings, told: &str) {
    let tidy = told.lines().map(str::trim).filter(|line| !line.is_empty());
    let tidy: String = tidy.map(|line| format!("{line}\n")).collect();
    let script = tidy.lines().map(|line| format!("{}\n", line.split(" -> ").next().unwrap()));
    assert_eq!(run(settings, &script.collect::<String>()), tidy);
}

#[test]
fn member_is_silent_after_an_interval_and_the_slack_and_expires_by_its_ttl() {
    expect(
        &settings(),
        "
        5000 follow ann
        8999 check -> nothing
        9000 check -> silent ann until 15000
        9010 silent-until ann 15000
        14999 check -> nothing
        15000 check -> expire ann
        30000 check -> expire ann
        30001 gone ann
        30002 hear ann -> Gone
        30003 check -> nothing
        ",
    );
}

#[test]
fn heartbeat_renews_from_its_receipt() {
    expect(
        &settings(),
        "
        0 follow ann
        2000 hear ann -> Now
        5999 check -> nothing
        5999 hear ann -> Now
        9998 check -> nothing
        9999 check -> silent ann until 15999
        ",
    );
}

#[test]
fn silent_member_is_answered_only_once_heard_is_applied() {
    expect(
        &settings(),
        "
        0 follow ann
        4000 check -> silent ann until 10000
        4100 silent-until ann 10000
        4200 check -> nothing
        5000 hear ann -> Later
        5001 check -> heard ann
        5002 ask ann -> Later
        5100 follow ann
        5101 ask ann -> Now
        9000 check -> silent ann until 15000
        ",
    );
}

#[test]
fn heartbeat_that_comes_when_the_expiry_is_proposed_is_answered_by_what_the_log_says() {
    expect(
        &settings(),
        "
        0 silent-until ann 3000
        3000 check -> expire ann
        3001 hear ann -> Later
        3002 check -> heard ann
        3003 follow ann
        3004 ask ann -> Now
        ",
    );
}

#[test]
fn silence_on_its_way_into_the_log_is_not_forgotten_because_the_state_has_none() {
    expect(
        &settings(),
        "
        0 follow ann
        4000 check -> silent ann until 10000
        4001 follow ann
        4002 ask ann -> Later
        4500 hear ann -> Later
        4501 check -> heard ann
        4502 follow ann
        4503 ask ann -> Later
        4504 settle ann
        4505 ask ann -> Now
        ",
    );
}

/// Nobody heard what became of the first entry, so a second one says the same, and comes after the member has joined again.
#[test]
fn silence_goes_on_while_another_entry_that_says_so_may_come() {
    expect(
        &settings(),
        "
        0 follow ann
        4000 check -> silent ann until 10000
        4000 mark ann
        9000 check -> silent ann until 10000
        9001 silent-until ann 10000
        9002 follow ann
        9003 hear ann -> Later
        9004 check -> silent ann until 10000
        9005 silent-until ann 10000
        9006 marked ann
        9007 check -> heard ann
        10001 check -> heard ann
        10002 follow ann
        10003 ask ann -> Now
        ",
    );
}

#[test]
fn member_that_the_log_calls_silent_expires_by_what_the_log_says() {
    expect(
        &settings(),
        "
        7000 silent-until ann 13000
        7001 follow bob
        12999 check -> silent bob until 17001
        13000 check -> expire ann; silent bob until 17001
        ",
    );
}

#[test]
fn shortened_lease_is_logged_with_its_nearer_end_and_a_heartbeat_takes_it_back() {
    expect(
        &settings(),
        "
        0 follow ann
        1000 shorten ann 1250
        1001 check -> silent ann until 1250
        1002 silent-until ann 1250
        1250 check -> expire ann
        1251 hear ann -> Later
        1252 check -> heard ann
        1253 follow ann
        1254 ask ann -> Now
        5000 check -> nothing
        5251 check -> silent ann until 11251
        5252 silent-until ann 11251
        6000 shorten ann 6250
        6001 check -> silent ann until 6250
        6002 shorten ann 7000
        6003 check -> silent ann until 6250
        ",
    );
}

#[test]
fn expiry_pauses_when_too_many_vanish_and_goes_on_after_the_pause() {
    let settings = ClusterSettings {
        vanished_share_percent: 50,
        vanished_least: 3,
        ..ClusterSettings::default()
    };
    expect(
        &settings,
        "
        0 silent-until ann 10000
        0 silent-until bob 10000
        0 silent-until cec 10000
        9000 follow dan
        10000 check -> ExpiryPaused { vanished_count: 3, member_count: 4 }
        10500 hear ann -> Later
        10501 follow ann
        10502 hear dan -> Now
        14000 hear dan -> Now
        14000 hear ann -> Now
        17000 hear dan -> Now
        17000 hear ann -> Now
        19999 check -> nothing
        20000 check -> ExpiryResumed; expire bob,cec
        ",
    );
}

#[test]
fn members_vanish_together_only_if_none_was_heard_after_the_others_had_expired() {
    let settings = ClusterSettings { vanished_least: 2, ..ClusterSettings::default() };
    expect(
        &settings,
        "
        0 silent-until ann 1000
        900 silent-until bob 1750
        1000 check -> expire ann
        1750 check -> ExpiryPaused { vanished_count: 2, member_count: 2 }; expire ann
        ",
    );
    expect(
        &settings,
        "
        0 silent-until ann 1000
        1000 check -> expire ann
        1200 silent-until bob 1750
        1750 check -> expire ann,bob
        ",
    );
}

#[test]
fn one_of_three_members_expires_without_a_pause() {
    let settings = ClusterSettings {
        vanished_share_percent: 50,
        vanished_least: 1,
        ..ClusterSettings::default()
    };
    expect(
        &settings,
        "
        0 silent-until ann 10000
        9000 follow bob
        9000 follow cec
        10000 check -> expire ann
        ",
    );
}
