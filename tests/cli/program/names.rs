//! Lock names that are used once: what is over leaves nothing behind.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use tenure_harness::cluster::block_on;
use tenure_harness::figures::tell;
use tenure_harness::process::{resident_mib, tenure_bin};
use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;

use super::{Dev, said};

/// Locks that are held at the same time.
const AT_ONCE: usize = 100;
/// After so many the history of changes is full.
const HISTORY_FULL: usize = 12_000;
/// What the allocator may keep besides.
const SLACK_MIB: f64 = 24.0;

/// Takes each lock and gives it back, some at the same time.
pub(super) async fn use_up(address: &str, names: std::ops::Range<usize>) {
    let names = Arc::new(Mutex::new(names.collect::<VecDeque<_>>()));
    let users = (0..AT_ONCE).map(|_| {
        let (address, names) = (format!("http://{address}"), Arc::clone(&names));
        tokio::spawn(async move {
            let mut leases = LeasesClient::connect(address).await.unwrap();
            loop {
                let next = names.lock().unwrap().pop_front();
                let Some(number) = next else { break };
                let (group, resource) = ("jobs".to_owned(), format!("job-{number}"));
                let (holder, secret) = (format!("holder-{number}"), vec![7; 32]);
                let ask = v1::AcquireRequest {
                    group: group.clone(),
                    resource: resource.clone(),
                    holder: holder.clone(),
                    ttl_ms: 60_000,
                    secret: secret.clone(),
                    ..Default::default()
                };
                let answer = leases.acquire(ask).await.unwrap().into_inner();
                let epoch = answer.lease.expect("a free lock is granted").epoch;
                let end = v1::ReleaseLeaseRequest { group, resource, holder, epoch, secret };
                leases.release_lease(end).await.unwrap();
            }
        })
    });
    for user in users.collect::<Vec<_>>() {
        user.await.unwrap();
    }
}

/// Memory in MiB, the bytes of a backup, and what `tenure groups` says of it.
fn left_behind(dev: &Dev) -> (f64, u64, String) {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("backup");
    let written = dev.run(&["cluster", "backup", file.to_str().unwrap()]);
    assert!(written.status.success(), "{}", said(&written));
    let groups = dev.json(&["groups"]);
    let figures =
        ["members", "partitions", "unowned"].map(|name| groups["groups"][0][name].to_string());
    (resident_mib(dev.node.pid()).0, std::fs::metadata(file).unwrap().len(), figures.join(" "))
}

#[test]
#[ignore = "full tier"]
fn lock_names_that_are_over_leave_nothing_behind() {
    // A debug build checks the group's invariants after each command, and needs over an hour for a million names.
    let is_release = tenure_bin().ends_with("release/tenure");
    let count = if is_release { 1_000_000 } else { 100_000 };
    let dev = Dev::start_patient();
    block_on(use_up(&dev.address, 0..HISTORY_FULL));
    let (memory, bytes, groups) = left_behind(&dev);
    block_on(use_up(&dev.address, HISTORY_FULL..count));
    let (memory_after, bytes_after, groups_after) = left_behind(&dev);
    tell(format_args!(
        "{count} names: {memory:.0} MiB, then {memory_after:.0}; a backup of {bytes} bytes, then {bytes_after}"
    ));
    assert_eq!(groups_after, groups);
    assert!(memory_after <= memory * 1.1 + SLACK_MIB, "{memory} MiB became {memory_after}");
    // Longer numbers in the names.
    assert!(bytes_after * 10 <= bytes * 11, "{bytes} bytes became {bytes_after}");
}
