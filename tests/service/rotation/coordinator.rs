//! The credentials for the coordinator change.

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tenure::sdk::session::Credentials;
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{TIMEOUT, eventually};
use tenure_harness::process::{Process, tenure_bin};
use tenure_identity::fingerprint;

use super::{Driver, Mount, PARTITIONS, all_run, recovers};

/// Both a service and `tenure report-lag` must outlast the refusal.
pub(super) fn token_is_revoked_before_its_file_is_replaced(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let directory = TempDir::new().unwrap();
    let file = |name: &str| directory.path().join("certs").join(name).display().to_string();
    for arguments in ["authority --cluster tests", "node 1 --host 127.0.0.1"] {
        let mut certs = Command::new(tenure_bin());
        let made = certs.arg("certs").args(arguments.split(' ')).current_dir(&directory).output();
        assert!(made.as_ref().unwrap().status.success(), "{made:?}");
    }

    let allow = |token: &str| {
        let tokens = [fingerprint(token.as_bytes())];
        let client = "[[client]]\nname = \"billing\"\nrole = \"admin\"\ngroups = [\"*\"]";
        fs::write(file("next"), format!("{client}\ntokens = {tokens:?}\n")).unwrap();
        fs::rename(file("next"), file("access.toml")).unwrap();
    };
    allow("first");
    let mount = Mount::new(&[("token", "first")]);
    let (authority, token) = (file("authority.pem"), mount.path("token"));
    let settings = format!(
        "authority_file = {authority:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n",
        file("node-1.pem"),
        file("node-1.key"),
        file("access.toml")
    );
    let cluster = Cluster::start_secured(1, &settings, Credentials::new(&authority).token(&token));

    let variables = [
        ("TENURE_COORDINATORS", &*cluster.addresses()[0]),
        ("TENURE_AUTHORITY", &authority),
        ("TENURE_TOKEN_FILE", &token),
    ];
    let worker = driver.start(&pipeline, &variables);
    let mut report_lag = Command::new(tenure_bin());
    report_lag.args(["report-lag", "--interval-ms", "1000", "--kafka", pipeline.kafka.bootstrap()]);
    let reporter = Process::spawn("report-lag", report_lag.envs(variables));
    let reports = |text| reporter.wait_for_line(|line| line.contains(text), TIMEOUT).unwrap();
    all_run(&pipeline, &pipeline.db);

    allow("second");
    worker.prints("UNAUTHENTICATED");
    reports("UNAUTHENTICATED");
    eventually(|| worker.get("/ready"), |response| response.contains(" 503 "));
    mount.replace(&[("token", "second")]);

    recovers(&pipeline);
    reports("lag is reported again");
}
