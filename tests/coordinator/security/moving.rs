//! A running cluster moves from plain text to TLS and to other keys, and no member notices.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::load::{Load, Report, Shape};
use tenure_harness::wait::until;
use tenure_identity::fingerprint;
use tenure_sdk::session::Credentials;

use super::secured_node::{certs, client};

/// Longer than a node takes to read a changed file again.
const READ_AGAIN: Duration = Duration::from_secs(2);

fn restart_one_by_one(cluster: &mut Cluster) {
    for node in cluster.running() {
        cluster.terminate(node);
        cluster.run(node);
        cluster.wait_for_restart(node);
    }
}

fn assert_undisturbed(load: &Load, before: &Report, by: &str) {
    load.wait_for_more(30);
    let now = load.report();
    assert!(now.complaints.is_empty(), "{by}: {:#?}", now.complaints);
    assert_eq!(now.epochs, before.epochs, "{by}: nothing has moved");
}

/// Makes the certificates of everybody, in place of earlier ones.
fn certify_all(folder: &Path) {
    for node in ["1", "2", "3"] {
        certs(folder, &["node", node, "--host", "127.0.0.1"]);
    }
    certs(folder, &["client", "ann"]);
}

#[test]
fn no_member_loses_its_lease_on_the_way_to_tls_to_another_authority_and_to_another_token() {
    let files = TempDir::new().unwrap();
    let file = |name: &str| files.path().join(name);
    certs(files.path(), &["authority", "--cluster", "tests"]);
    certify_all(files.path());
    std::fs::write(file("access.toml"), client("ann", "admin", "*")).unwrap();
    let secured = format!(
        "authority_file = {:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n",
        file("authority.pem"),
        file("node-{node}.pem"),
        file("node-{node}.key"),
        file("access.toml"),
    );

    let mut cluster = Cluster::start(3);
    let plain = Load::start(cluster.addresses(), Shape::default());
    let before = plain.report();
    cluster.set_settings(&format!("trust_network = true\n{secured}{SHORT_LENGTHS}"));
    restart_one_by_one(&mut cluster);
    assert_undisturbed(&plain, &before, "files for every node");

    let ann = Credentials::new(file("authority.pem")).certificate(file("ann.pem"), file("ann.key"));
    let load = Load::start_as(Some(&ann), cluster.addresses(), Shape::default());
    let before = load.report();
    let report = plain.finish();
    assert!(report.complaints.is_empty(), "{:#?}", report.complaints);
    cluster.call_as(&ann);
    cluster.set_settings(&format!("{secured}{SHORT_LENGTHS}"));
    restart_one_by_one(&mut cluster);
    assert_undisturbed(&load, &before, "nobody is trusted without a certificate");
    // To make a cluster of its own of what it has, a node asks the others too, with its certificate.
    cluster.terminate(3);
    let config = cluster.file(3);
    let recovered = cluster.tenure(&["cluster", "recover", "--config", config.to_str().unwrap()]);
    let said = String::from_utf8_lossy(&recovered.stderr).into_owned();
    assert!(said.contains("a majority of its voters"), "{said}");
    cluster.run(3);
    cluster.wait_for_restart(3);

    read_again(&cluster, || certs(files.path(), &["authority", "--cluster", "tests", "--renew"]));
    read_again(&cluster, || certify_all(files.path()));
    let both = std::fs::read_to_string(file("authority.pem")).unwrap();
    let end = "-----END CERTIFICATE-----\n";
    let (next, last) = both.split_once(end).unwrap();
    assert_eq!(last.matches(end).count(), 1, "the file has both authorities");
    read_again(&cluster, || std::fs::write(file("authority.pem"), format!("{next}{end}")).unwrap());
    // New connections everywhere.
    restart_one_by_one(&mut cluster);
    assert_undisturbed(&load, &before, "another authority");

    replace_a_token_in_use(&cluster, files.path());
    let report = load.finish();
    assert!(report.complaints.is_empty(), "{:#?}", report.complaints);
}

fn replace_a_token_in_use(cluster: &Cluster, directory: &Path) {
    let file = |name: &str| directory.join(name);
    let access = |tokens: &[&str]| {
        let tokens: Vec<String> =
            tokens.iter().map(|token| fingerprint(token.as_bytes())).collect();
        let bob =
            format!("name = \"bob\"\nrole = \"member\"\ngroups = [\"*\"]\ntokens = {tokens:?}\n");
        std::fs::write(file("next"), client("ann", "admin", "*") + "[[client]]\n" + &bob).unwrap();
        read_again(cluster, || std::fs::rename(file("next"), file("access.toml")).unwrap());
    };
    access(&["earlier"]);
    std::fs::write(file("token"), "earlier").unwrap();
    let bob = Credentials::new(file("authority.pem")).token(file("token"));
    let by_token =
        Load::start_as(Some(&bob), cluster.addresses(), Shape { members: 1, ..Shape::default() });
    let held_by_token = by_token.report();
    access(&["earlier", "later"]);
    std::fs::write(file("token"), "later").unwrap();
    // The client must have read it, and its calls with the earlier token must have ended.
    std::thread::sleep(READ_AGAIN);
    by_token.wait_for_more(30);
    access(&["later"]);
    assert_undisturbed(&by_token, &held_by_token, "another token");
    let report = by_token.finish();
    assert!(report.complaints.is_empty(), "{:#?}", report.complaints);
}

/// Changes files, and waits until every node has read them.
fn read_again<T>(cluster: &Cluster, change: impl FnOnce() -> T) {
    let count = |node| {
        let lines = cluster.process(node).unwrap().lines();
        lines.iter().filter(|line| line.contains("were read again")).count()
    };
    let before = Vec::from_iter(cluster.running().into_iter().map(|node| (node, count(node))));

    change();
    // Clients read their files too, and do not log it.
    std::thread::sleep(READ_AGAIN);
    until("the nodes to read their files", || {
        before.iter().all(|(node, seen)| count(*node) > *seen)
    });
}
