//! The web UI and the metrics of a node with TLS and roles.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use serde_json::json;
use tenure_coordinator::{Node, NodeSettings};
use tenure_harness::process::tenure_bin;
use tenure_harness::wait::until;
use tenure_identity::{Credentials, fingerprint};
use tenure_sdk::Consumer;
use tenure_sdk::testing::MemorySource;

use super::super::monitoring::value_in;
use super::super::{LEASE, read_on, said};
use super::ui::Ui;

/// Name, role and groups. The name is also the token.
const CLIENTS: [[&str; 3]; 3] =
    [["viewer", "observer", "*"], ["oncall", "operator", "billing"], ["other", "operator", "mail"]];

#[test]
fn role_decides_what_a_signed_in_user_sees() {
    let Some(browser) = Ui::start() else { return };
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime.block_on(Box::pin(start_node_and_member(directory.path())));
    let sign_in = |token: &str| {
        browser.fill("[name=token]", token);
        browser.click("#sign-in", "Sign in");
    };

    // The browser does not have the test's CA.
    browser.call("Security.setIgnoreCertificateErrors", json!({ "ignore": true }));
    browser.open(&format!("http://{}/#billing", node.client_address()));
    browser.shows("#sign-in", "requires an encrypted connection");
    browser.has(0, "input");
    browser.open(&format!("https://{}/#billing", node.client_address()));
    sign_in("wrong");
    browser.shows("#sign-in", "Sign-in failed");
    browser.check_layouts("sign-in");

    sign_in("oncall");
    browser.shows("#account", "oncalloperator");
    browser.has(2, ".lane");
    browser.act("#title", "Pause");
    browser.click("header", "Sign out");
    browser.has(1, "#sign-in");
    assert_eq!(browser.value("sessionStorage.length"), 0);

    sign_in("other");
    browser.shows("#error", "of the group billing");
    let activity = "import('./ui/api.js').then(api => api.call('Monitoring/Activity', { groups: ['mail', 'billing'] })).catch(error => error.code)";
    assert_eq!(browser.value(activity), "PERMISSION_DENIED");
    browser.click("header", "Sign out");

    sign_in("viewer");
    browser.shows("#intents", "oncall (web-ui)");
    browser.click("#partitions", "orders/0");
    browser.has(1, "#details[open] button");
    browser.has(0, "#title button, #intents button");

    check_metrics(&browser, directory.path());
    runtime.block_on(node.stop());
}

fn check_metrics(browser: &Ui, directory: &Path) {
    let metric = |series: &str| {
        let scrape = "fetch('metrics', { headers: { authorization: 'Bearer viewer' } }).then(response => response.text()).catch(() => '')";
        value_in(browser.value(scrape).as_str()?, series)
    };
    let days_left = || {
        let expiry = metric("tenure_certificate_expiry_timestamp_seconds")?;
        Some(((expiry - UNIX_EPOCH.elapsed().unwrap().as_secs_f64()) / 86_400.0).round())
    };
    assert_eq!((days_left(), metric("tenure_access_errors")), (Some(365.0), Some(0.0)));
    assert!(metric("tenure_access_digest").is_some());

    certs(directory, "node 1 --host 127.0.0.1 --days 5");
    until("new certificate", || days_left() == Some(5.0));

    std::fs::write(directory.join("next"), "not TOML").unwrap();
    std::fs::rename(directory.join("next"), directory.join("access.toml")).unwrap();
    until("rejected access file", || metric("tenure_access_errors") == Some(1.0));
}

async fn start_node_and_member(directory: &Path) -> Node {
    certs(directory, "authority --cluster test");
    certs(directory, "node 1 --host 127.0.0.1");
    let entries = CLIENTS.map(|[name, role, groups]| {
        let hash = fingerprint(name.as_bytes());
        format!("[[client]]\nname = '{name}'\nrole = '{role}'\ngroups = ['{groups}']\ntokens = ['{hash}']\n")
    });
    std::fs::write(directory.join("access.toml"), entries.concat()).unwrap();
    std::fs::write(directory.join("token"), "oncall").unwrap();

    let settings = NodeSettings {
        cluster: "test".to_owned(),
        data_dir: directory.join("data"),
        authority_file: Some(directory.join("authority.pem")),
        certificate_file: Some(directory.join("node-1.pem")),
        key_file: Some(directory.join("node-1.key")),
        access_file: Some(directory.join("access.toml")),
        ..NodeSettings::dev()
    };
    let node = Node::start(settings).await.unwrap();

    let source = MemorySource::new();
    source.create_topic(&"orders".parse().unwrap(), 2);
    let member = Consumer::builder(
        "billing".parse().unwrap(),
        vec!["orders".parse().unwrap()],
        Arc::new(source),
        vec![node.client_address().to_string()],
    )
    .lease(LEASE)
    .credentials(Credentials::new(directory.join("authority.pem")).token(directory.join("token")));
    tokio::spawn(member.build().unwrap().run(read_on));
    node
}

fn certs(directory: &Path, arguments: &str) {
    let mut command = Command::new(tenure_bin());
    let output = command
        .arg("certs")
        .args(arguments.split(' '))
        .arg("--dir")
        .arg(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", said(&output));
}
