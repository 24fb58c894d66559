//! Three processes keep exact balances through suspensions, kills, moves and a reset.

use std::collections::BTreeMap;
use std::process::Command;

use tenure_harness::pipeline::{LONG_LEASE, Pipeline};
use tenure_harness::process::Process;
use tenure_harness::tier::Tier;

use crate::embedded::{TIMEOUT, bills_pipeline, eventually};
use crate::members::{evict_client, settle};

const PARTITIONS: u16 = 24;
const CUSTOMERS: i32 = 480;
const PHASES: i32 = 5;

struct Ledger {
    pipeline: Pipeline,
    produced: i32,
    /// The cents and the number of valid orders of each customer.
    balances: BTreeMap<String, (i32, i32)>,
    invalid: usize,
}

impl Ledger {
    fn start_instance(&self, index: usize) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ledger-service"));
        command.envs(self.pipeline.variables()).env("TOPIC", &self.pipeline.name);
        command.envs([LONG_LEASE]).env("TENURE_CLIENT_NAME", index.to_string());
        // Only the database stands between a stale owner and the balances.
        command.env("TENURE_LEASE_CHECK", "off");
        Process::spawn("ledger", command.env("TENURE_LOG", "warn"))
    }

    fn evict(&self, index: usize) {
        evict_client(&self.pipeline.cluster, &self.pipeline.name, &index.to_string());
    }

    fn produce(&mut self) {
        let total = if Tier::current() == Tier::Full { 300_000 } else { 5_000 };
        for _ in 0..total / PHASES {
            let index = self.produced % CUSTOMERS;
            let customer = format!("c{index:03}");
            let value = self.next_order(&customer);
            self.pipeline.send(index % i32::from(PARTITIONS), &customer, Some(&value));
        }
        self.pipeline.flush();
    }

    fn next_order(&mut self, customer: &str) -> String {
        self.produced += 1;
        let (balance, number) = self.balances.entry(customer.to_owned()).or_default();
        let cents = self.produced % 1999 - 1;
        if cents > 0 {
            (*balance, *number) = (*balance + cents, *number + 1);
        } else {
            self.invalid += 1;
        }

        let order = serde_json::json!({ "customer": customer, "cents": cents, "number": number });
        if cents == 0 { "not JSON".to_owned() } else { order.to_string() }
    }

    fn wait_for_three_owners(&self) {
        settle(&self.pipeline.cluster, &self.pipeline.name, 3);
    }

    #[track_caller]
    fn audit(&self) {
        let db = &self.pipeline.db;
        let committed = || db.sql("SELECT sum(next_offset) FROM tenure_fence");

        // The timeout applies to each advance.
        let mut known = committed();
        while known != self.produced.to_string() {
            known = eventually(committed, |found| *found != known);
        }

        let row =
            |(customer, (cents, last)): (_, &(i32, i32))| format!("{customer}|{cents}|{last}|0");
        let expected = Vec::from_iter(self.balances.iter().map(row)).join(" ");
        assert_eq!(db.sql("SELECT * FROM balances ORDER BY 1"), expected);
        assert_eq!(db.sql("SELECT count(*) FROM tenure_dead_letter"), self.invalid.to_string());
    }

    /// Suspends an instance while it holds records, until others have committed them.
    fn suspend(&mut self, instance: &Process, index: usize) {
        self.pipeline.db.sql("BEGIN; LOCK balances");
        self.produce();
        let waiting = "SELECT count(*) >= 3 FROM pg_locks WHERE relation = 'balances'::regclass AND NOT granted";
        self.pipeline.db.reaches(waiting, "t");
        instance.pause();
        self.pipeline.db.sql("COMMIT");
        self.evict(index);

        self.audit();
        instance.resume();
    }

    /// The reset of a fenced group is pending until each partition has a new owner. Until then, the database has the
    /// earlier offsets, which may be at the end of the log.
    fn rebuild(&self) {
        let pipeline = &self.pipeline;
        pipeline.operate("fence @ --wait");
        pipeline.db.sql("TRUNCATE balances");
        pipeline.operate("offsets reset @ --to earliest --timeout-ms 60000");
        pipeline.operate("unfence @");

        let partitions = || pipeline.cluster.group(&pipeline.name).partitions;
        eventually(partitions, |all| {
            all.iter().all(|info| info.offset_reset.as_ref().is_some_and(|reset| reset.done))
        });
    }

    fn move_partitions(&self) {
        for index in 0..3 {
            let owner = format!("SELECT holder FROM tenure_fence WHERE resource LIKE '%/{index}'");
            let other = format!("SELECT min(holder) FROM tenure_fence WHERE holder <> ({owner})");
            self.pipeline
                .operate(&format!("move @ @/{index} --to {}", self.pipeline.db.sql(&other)));
        }
    }
}

#[test]
fn balances_stay_exact_and_ordered_through_a_reset_moves_suspensions_and_kills() {
    let Some(mut pipeline) = bills_pipeline(PARTITIONS) else { return };
    // It requires a lag of the last 15 s, and a long lease has rare heartbeats.
    pipeline.auditor = None;
    pipeline.db.sql(
        "CREATE TABLE balances (customer text PRIMARY KEY, cents int8, last int8, misordered int)",
    );
    let mut ledger = Ledger { pipeline, produced: 0, balances: BTreeMap::new(), invalid: 0 };
    let mut instances = [0, 1, 2].map(|index| ledger.start_instance(index));
    ledger.pipeline.db.reaches("SELECT to_regclass('tenure_dead_letter')", "tenure_dead_letter");
    ledger.wait_for_three_owners();

    ledger.produce();
    ledger.move_partitions();
    ledger.audit();

    ledger.produce();
    ledger.rebuild();
    ledger.audit();

    ledger.wait_for_three_owners();
    ledger.suspend(&instances[0], 0);

    for (index, instance) in instances.iter_mut().enumerate().skip(1) {
        ledger.wait_for_three_owners();
        ledger.produce();
        instance.kill();
        ledger.evict(index);
        *instance = ledger.start_instance(index);
    }
    ledger.audit();

    ledger.wait_for_three_owners();
    for instance in &mut instances {
        instance.terminate();
        assert!(
            instance.wait(TIMEOUT).is_some_and(|status| status.success()),
            "{}",
            instance.tail()
        );
    }
    ledger.audit();
}
