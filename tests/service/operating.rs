//! What operators see of a service's process, and what the cluster does about one that crashes.

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::{Process, tenure_bin};
use tenure_proto::v1::PartitionInfo;

use crate::embedded::{BILLS, TIMEOUT, bills_pipeline, eventually};

const STORED_OFFSET: &str = "SELECT next_offset FROM tenure_fence";

/// Only an expiry counts as a crash. With this lease, it follows soon after the exit.
const CRASHING: [(&str, &str); 2] = [("EXIT_AT", "0"), ("TENURE_LEASE_TTL", "4s")];

/// A pipeline whose members are processes of `amount-service`.
struct Billing {
    pipeline: Pipeline,
}

impl Billing {
    fn new(partition_count: u16) -> Option<Self> {
        Some(Self { pipeline: bills_pipeline(partition_count)? })
    }

    fn with_own_node(partition_count: u16, settings: &str) -> Option<Self> {
        let mut billing = Self::new(partition_count)?;
        billing.pipeline.cluster = Arc::new(Cluster::start_with(1, settings));
        Some(billing)
    }

    fn start(&self, variables: &[(&str, &str)]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_amount-service"));
        command.envs(self.pipeline.variables()).env("TOPIC", &self.pipeline.name);
        Process::spawn("amounts", command.envs(variables.iter().copied()))
    }

    /// Kills the only member, and ends its lease.
    fn kill(&self, service: &mut Process) {
        service.kill();
        for member in self.pipeline.members() {
            self.pipeline.evict(&member);
        }
    }

    fn produce(&self, partition: i32, amounts: RangeInclusive<u32>) {
        amounts.for_each(|amount| self.pipeline.send(partition, "key", Some(&amount.to_string())));
        self.pipeline.flush();
    }

    #[track_caller]
    fn stores_once(&self, amounts: RangeInclusive<u32>) {
        let expected = Vec::from_iter(amounts.map(|amount| amount.to_string())).join(" ");
        self.pipeline.db.reaches(BILLS, &expected);
    }

    /// The output and the warnings of a command in which `@` stands for the group and the topic.
    fn run(&self, command: &str) -> (String, String) {
        let words = command.split(' ').map(|word| match word.strip_prefix('@') {
            Some(rest) => format!("{}{rest}", self.pipeline.name),
            None => word.to_owned(),
        });
        let words = Vec::from_iter(words);
        let output =
            self.pipeline.cluster.tenure(&Vec::from_iter(words.iter().map(String::as_str)));
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{command} -o json")).0).unwrap_or_default()
    }

    /// Waits until the node's view of partition 0 `holds`, and returns what `offsets show` then prints for it.
    #[track_caller]
    fn show_when(&self, holds: impl Fn(&PartitionInfo) -> bool) -> Value {
        eventually(|| self.partitions(), |all| all.first().is_some_and(&holds));
        self.json("offsets show @")["offsets"][0].clone()
    }

    #[track_caller]
    fn until_ownerless(&self) {
        let is_free = |info: &PartitionInfo| info.member.is_empty();
        eventually(|| self.partitions(), |all| !all.is_empty() && all.iter().all(is_free));
    }

    fn partitions(&self) -> Vec<PartitionInfo> {
        self.pipeline.cluster.describe(&self.pipeline.name).unwrap_or_default().partitions
    }

    /// Exports the offsets, which must be those in the database, and returns the file.
    #[track_caller]
    fn export(&self, options: &str, is_exact: bool) -> String {
        let (csv, warnings) = self.run(&format!("offsets export @{options}"));
        let expected =
            format!("{},0,{}\n", self.pipeline.name, self.pipeline.db.sql(STORED_OFFSET));
        assert_eq!(csv, expected, "{warnings}");
        assert_eq!(warnings.contains("may process records again"), !is_exact, "{warnings}");

        let file = self.pipeline.cluster.folder().join(format!("{}.csv", self.pipeline.name));
        std::fs::write(&file, csv).unwrap();
        file.display().to_string()
    }

    /// Resets to an export once the old process is gone, and starts a new one.
    fn restore(&self, file: &str) -> Process {
        self.until_ownerless();
        self.pipeline.operate(&format!("offsets reset @ --from-file {file}"));
        self.start(&[])
    }

    #[track_caller]
    fn until_reset_moved_nothing(&self) {
        let shown = self.show_when(|info| info.offset_reset.as_ref().is_some_and(|it| it.done));
        let reset = &shown["reset"];
        assert_eq!(reset["done"], true, "{reset}");
        assert!(
            reset["to_offset"].is_u64() && reset["from_offset"] == reset["to_offset"],
            "{reset}"
        );
    }
}

fn lag(info: &PartitionInfo) -> Option<u64> {
    info.lag.as_ref().map(|lag| lag.records)
}

#[test]
fn export_under_a_backlog_and_after_a_kill_skips_nothing() {
    // `report-lag` reports on every group of its cluster, also on those that read from another broker.
    let Some(billing) = Billing::with_own_node(1, SHORT_LENGTHS) else { return };

    let mut service = billing.start(&[("HANG_AT", "11")]);
    billing.produce(0, 1..=10);
    billing.stores_once(1..=10);
    billing.produce(0, 11..=30);

    let shown = billing.show_when(|info| {
        info.position > Some(10) && info.end_offset == Some(30) && info.committed == Some(10)
    });
    assert!(shown["position"].as_u64() > Some(10), "{shown}");
    assert_eq!(["end_offset", "committed", "lag"].map(|key| &shown[key]), [30, 10, 20], "{shown}");
    billing.export(&format!(" --sink {}", billing.pipeline.db.url), true);
    let file = billing.export("", false);

    billing.kill(&mut service);
    // The leader logs the last reported offset after the member's removal.
    let shown = billing.show_when(|info| info.member.is_empty() && info.committed.is_some());
    assert_eq!(shown["committed"], 10);
    billing.export("", false);

    let mut report = Command::new(tenure_bin());
    report.args([
        "report-lag",
        "--kafka",
        billing.pipeline.kafka.bootstrap(),
        "--interval-ms",
        "1s",
    ]);
    report.args(["--coordinators", &billing.pipeline.cluster.addresses().join(",")]);
    let reporter = Process::spawn("reporter", &mut report);
    assert_eq!(billing.show_when(|info| lag(info) == Some(20))["lag"], 20);
    drop(reporter);

    let _service = billing.restore(&file);
    billing.until_reset_moved_nothing();
    billing.stores_once(1..=30);
}

#[test]
fn export_of_a_paused_fenced_or_stopped_group_is_exact() {
    let Some(billing) = Billing::new(1) else { return };
    let mut service = billing.start(&[]);

    for (round, (stop, resume)) in
        (1..).zip([("pause @", "resume @"), ("fence @ --wait", "unfence @")])
    {
        let stored = round * 20 - 10;
        billing.produce(0, stored - 9..=stored);
        billing.stores_once(1..=stored);
        billing.pipeline.operate(stop);
        billing.until_ownerless();
        billing.produce(0, stored + 1..=stored + 10);

        let file = billing.export("", true);
        billing.kill(&mut service);
        service = billing.restore(&file);
        billing.pipeline.operate(resume);
        billing.until_reset_moved_nothing();
        billing.stores_once(1..=stored + 10);
    }

    service.terminate();
    assert!(service.wait(TIMEOUT).unwrap().success());
    billing.export("", true);
}

#[test]
fn shift_starts_from_the_database_and_equals_its_dry_run() {
    let Some(billing) = Billing::new(1) else { return };
    // Heartbeats are rare, so the reported offset is old when the second shift starts.
    let _service = billing.start(&[("TENURE_LEASE_TTL", "20s")]);
    billing.produce(0, 1..=20);
    billing.show_when(|info| info.committed == Some(20));

    let shift = "offsets reset @ --shift-by -5 --reason test --timeout-ms 60s";
    let preview = billing.json(&format!("{shift} --dry-run"));
    assert_eq!(preview["records"]["reprocessed"], 5, "{preview}");
    assert_eq!(billing.json(shift)["records"], preview["records"]);

    billing.show_when(|info| info.committed == Some(20) && lag(info) == Some(0));
    billing.produce(0, 21..=40);
    billing.pipeline.db.reaches(STORED_OFFSET, "40");
    let result = billing.json(shift);
    assert_eq!(result["partitions"][0]["reset"]["to_offset"], 35, "{result}");
}

#[test]
fn renamed_group_continues_where_the_old_one_stopped() {
    let Some(billing) = Billing::new(1) else { return };
    let mut old = billing.start(&[]);
    billing.produce(0, 1..=10);
    billing.stores_once(1..=10);
    old.terminate();
    old.wait(TIMEOUT).unwrap();

    let (url, kafka) = (&billing.pipeline.db.url, billing.pipeline.kafka.bootstrap());
    let common = format!("--home {url} --kafka {kafka} --timeout-ms 60s --apply");
    for command in [
        format!("export-kafka-group @ --kafka-group @-rename {common}"),
        format!("import-kafka-group @-rename --group @-new --topic @ {common}"),
        format!("fence @ --sink postgres={url} --wait --reason renamed"),
    ] {
        let (_, errors) = billing.run(&command);
        assert!(!errors.contains("error:"), "{command}: {errors}");
    }

    let _restarted = billing.start(&[]);
    let _new = billing.start(&[("GROUP", &format!("{}-new", billing.pipeline.name))]);
    billing.produce(0, 11..=20);
    billing.stores_once(1..=20);
}

#[test]
#[ignore = "full tier"]
fn record_that_crashes_the_only_member_is_quarantined_and_the_others_finish() {
    let settings = "[cluster_settings]\nquarantine_owners = 2\nquarantine_ms = 19200000";
    let Some(billing) = Billing::with_own_node(3, settings) else { return };
    billing.produce(0, 1..=10);
    billing.produce(1, 11..=20);
    billing.produce(2, 0..=0);

    let service = std::cell::RefCell::new(billing.start(&CRASHING));
    let supervise = || {
        if service.borrow_mut().wait(Duration::from_millis(400)).is_some() {
            // A process that starts earlier shares the partitions with its predecessor, which needs no search.
            billing.until_ownerless();
            service.replace(billing.start(&CRASHING));
        }
        billing.run("why @").0
    };
    let why = eventually(supervise, |why| why.contains("members crash only when they own it"));
    assert!(why.contains(&format!("{}/2 has no owner", billing.pipeline.name)), "{why}");

    billing.produce(1, 21..=30);
    eventually(
        || (supervise(), billing.pipeline.db.sql("SELECT count(*) FROM bills")).1,
        |n| n == "30",
    );
    billing.stores_once(1..=30);
}

#[test]
fn record_that_crashes_its_owners_is_named_and_can_be_skipped() {
    let settings = "[cluster_settings]\nquarantine_ms = 19200000";
    let Some(billing) = Billing::with_own_node(1, settings) else { return };
    billing.produce(0, 1..=7);
    billing.produce(0, 0..=0);
    billing.produce(0, 8..=20);

    for _ in 0..5 {
        billing.start(&CRASHING).wait(TIMEOUT).unwrap();
        billing.until_ownerless();
    }
    let _service = billing.start(&CRASHING);
    let why = eventually(|| billing.run("why @ @/0").0, |why| why.contains("were lost"));
    assert!(why.contains("the cause is the record at offset 7 "), "{why}");

    let (_, refusal) = billing.run("offsets skip @ @/0 --reason poison");
    assert!(refusal.contains("is quarantined") && refusal.contains("tenure resume"), "{refusal}");
    billing.run("offsets skip @ @/0 --at 7 --reason poison");
    billing.run("resume @ @/0 --reason poison");
    billing.stores_once(1..=20);
}

#[test]
fn retried_record_that_crashes_its_owners_is_named_and_taken_back() {
    let settings = "[cluster_settings]\nquarantine_owners = 3\nquarantine_ms = 19200000";
    let Some(billing) = Billing::with_own_node(1, settings) else { return };
    let pipeline = &billing.pipeline;
    billing.produce(0, 1..=5);
    let mut service = billing.start(&[]);
    billing.stores_once(1..=5);
    service.terminate();
    service.wait(TIMEOUT).unwrap();

    // The copy of a skip, as a retry leaves it, between valid ones.
    pipeline.db.sql(&format!(
        "INSERT INTO tenure_deferred SELECT '{0}', split_part(resource, '/', 2) || '/0/' || n, '{0}', 0, n, NULL, NULL, \
         convert_to(cents, 'UTF8'), '[]', 'skipped by ann: too large', 0, false, 0 \
         FROM tenure_fence, (VALUES (1, '6'), (3, '0'), (4, '7')) AS copies (n, cents) WHERE next_offset = 5",
        pipeline.name
    ));
    for _ in 0..3 {
        billing.start(&CRASHING).wait(TIMEOUT).unwrap();
        billing.until_ownerless();
    }
    billing.produce(0, 8..=9);
    let _service = billing.start(&CRASHING);

    let why =
        eventually(|| billing.json("why @"), |why| why.to_string().contains("from offset 3,"));
    let commands = why.to_string().replace("TEXT", "crash");
    let commands = commands.split('`').filter_map(|text| text.strip_prefix("tenure "));
    let [undo, resume, ..] = Vec::from_iter(commands)[..] else { panic!("{why}") };
    pipeline.printed(undo);
    let why = eventually(|| billing.run("why @").0, |why| !why.contains("from offset 3,"));
    assert!(!why.contains("letters undo"), "{why}");
    pipeline.printed(resume);

    billing.stores_once(1..=9);
    let kept = pipeline.db.sql("SELECT group_name, record_offset FROM tenure_dead_letter");
    assert_eq!(kept, format!("{}/skip|3", pipeline.name));
}
