//! What operators see of a service's process, and what the cluster does about one that crashes.

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::process::{Process, tenure_bin};

use crate::embedded::{BILLS, SCHEMA, TIMEOUT, bills_pipeline, eventually};

const STORED_OFFSET: &str = "SELECT next_offset FROM tenure_fence";

struct Billing {
    pipeline: Pipeline,
    cluster: Arc<Cluster>,
}

impl Billing {
    fn new(partition_count: u16) -> Option<Self> {
        let pipeline = bills_pipeline(partition_count)?;
        Some(Self { cluster: Arc::clone(&pipeline.cluster), pipeline })
    }

    fn start(&self, variables: &[(&str, &str)]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_amount-service"));
        command.envs(self.pipeline.variables()).env("TOPIC", &self.pipeline.name);
        command.env("TENURE_COORDINATORS", self.cluster.addresses().join(","));
        command.env("TENURE_LEASE_TTL", "4s").envs(variables.iter().copied());
        Process::spawn("amounts", &mut command)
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
        let output = self.cluster.tenure(&Vec::from_iter(words.iter().map(String::as_str)));
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{command} -o json")).0).unwrap_or_default()
    }

    #[track_caller]
    fn until_shown(&self, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(|| self.json("offsets show @")["offsets"][0].clone(), holds)
    }

    #[track_caller]
    fn until_ownerless(&self) {
        eventually(
            || self.json("offsets show @")["offsets"].clone(),
            |all| all.as_array().is_some_and(|all| all.iter().all(|shown| shown["member"] == "")),
        );
    }

    /// Exports the offsets, which must be those in the database, and returns the file.
    #[track_caller]
    fn export(&self, options: &str, is_exact: bool) -> String {
        let (csv, warnings) = self.run(&format!("offsets export @{options}"));
        let expected =
            format!("{},0,{}\n", self.pipeline.name, self.pipeline.db.sql(STORED_OFFSET));
        assert_eq!(csv, expected, "{warnings}");
        assert_eq!(warnings.contains("may process records again"), !is_exact, "{warnings}");

        let file = self.cluster.folder().join(format!("{}.csv", self.pipeline.name));
        std::fs::write(&file, csv).unwrap();
        file.display().to_string()
    }

    /// Resets to an export once the old process is gone, and starts a new one.
    fn restore(&self, file: &str) -> Process {
        self.until_shown(|shown| shown["member"] == "");
        self.pipeline.operate(&format!("offsets reset @ --from-file {file}"));
        self.start(&[])
    }

    #[track_caller]
    fn until_reset_moved_nothing(&self) {
        let reset = self.until_shown(|shown| shown["reset"]["done"] == true)["reset"].clone();
        assert!(
            reset["to_offset"].is_u64() && reset["from_offset"] == reset["to_offset"],
            "{reset}"
        );
    }
}

#[test]
fn export_under_a_backlog_and_after_a_kill_skips_nothing() {
    let Some(mut pipeline) = Database::postgres("").and_then(|db| Pipeline::new(db, 1)) else {
        return;
    };
    // `report-lag` reports on every group of its cluster, also on those that read from another broker.
    pipeline.cluster = Arc::new(Cluster::start(1));
    pipeline.db.sql(SCHEMA);
    let billing = Billing { cluster: Arc::clone(&pipeline.cluster), pipeline: pipeline };

    let mut service = billing.start(&[("HANG_AT", "11")]);
    billing.produce(0, 1..=10);
    billing.stores_once(1..=10);
    billing.produce(0, 11..=30);

    let shown = billing.until_shown(|shown| {
        shown["position"].as_u64() > Some(10)
            && shown["end_offset"] == 30
            && shown["committed"] == 10
    });
    assert_eq!(shown["lag"], 20);
    billing.export(&format!(" --sink {}", billing.pipeline.db.url), true);
    let file = billing.export("", false);

    service.kill();
    billing.until_shown(|shown| shown["member"] == "" && shown["committed"] == 10);
    billing.export("", false);

    let mut report = Command::new(tenure_bin());
    report.args([
        "report-lag",
        "--kafka",
        billing.pipeline.kafka.bootstrap(),
        "--interval-ms",
        "1s",
    ]);
    report.args(["--coordinators", &billing.cluster.addresses().join(",")]);
    let reporter = Process::spawn("reporter", &mut report);
    billing.until_shown(|shown| shown["lag"] == 20);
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
        billing.until_shown(|shown| shown["member"] == "");
        billing.produce(0, stored + 1..=stored + 10);

        let file = billing.export("", true);
        service.kill();
        eventually(|| billing.json("members @")["members"].clone(), |all| all[0].is_null());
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
    billing.until_shown(|shown| shown["committed"] == 20);

    let shift = "offsets reset @ --shift-by -5 --reason test --timeout-ms 60s";
    let preview = billing.json(&format!("{shift} --dry-run"));
    assert_eq!(preview["records"]["reprocessed"], 5, "{preview}");
    assert_eq!(billing.json(shift)["records"], preview["records"]);

    billing.until_shown(|shown| shown["committed"] == 20 && shown["lag"] == 0);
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
fn record_that_crashes_the_only_member_is_quarantined_and_the_others_finish() {
    let Some(mut billing) = Billing::new(3) else { return };
    let settings = "[cluster_settings]\nquarantine_owners = 2\nquarantine_ms = 19200000";
    billing.cluster = Arc::new(Cluster::start_with(1, settings));
    billing.produce(0, 1..=10);
    billing.produce(1, 11..=20);
    billing.produce(2, 0..=0);

    let service = std::cell::RefCell::new(billing.start(&[("EXIT_AT", "0")]));
    let supervise = || {
        if service.borrow_mut().wait(Duration::from_millis(400)).is_some() {
            // A process that starts earlier shares the partitions with its predecessor, which needs no search.
            billing.until_ownerless();
            service.replace(billing.start(&[("EXIT_AT", "0")]));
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
    let Some(mut billing) = Billing::new(1) else { return };
    let settings = "[cluster_settings]\nquarantine_ms = 19200000";
    billing.cluster = Arc::new(Cluster::start_with(1, settings));
    billing.produce(0, 1..=7);
    billing.produce(0, 0..=0);
    billing.produce(0, 8..=20);

    for _ in 0..5 {
        billing.start(&[("EXIT_AT", "0")]).wait(TIMEOUT).unwrap();
        billing.until_ownerless();
    }
    let _service = billing.start(&[("EXIT_AT", "0")]);
    let why = eventually(|| billing.run("why @ @/0").0, |why| why.contains("were lost"));
    assert!(why.contains("the cause is the record at offset 7 "), "{why}");

    let (_, refusal) = billing.run("offsets skip @ @/0 --reason poison");
    assert!(refusal.contains("is quarantined") && refusal.contains("tenure resume"), "{refusal}");
    billing.run("offsets skip @ @/0 --at 7 --reason poison");
    billing.run("resume @ @/0 --reason poison");
    billing.stores_once(1..=20);
}
