//! The drivers with which most tests start workers, and the members of a group on any cluster.

use std::collections::BTreeSet;

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::Dialect::Postgres;
use tenure_harness::pipeline::driver::{Driver, Language};
use tenure_harness::pipeline::eventually;

pub(crate) const RUST: Driver =
    Driver { name: "tokio_postgres", language: Language::Rust, dialect: Postgres };

pub(crate) const PYTHON: Driver =
    Driver { name: "psycopg", language: Language::Python, dialect: Postgres };

/// Ends the lease of the process whose `TENURE_CLIENT_NAME` is `client`, unless it has ended already.
#[track_caller]
pub(crate) fn evict_client(cluster: &Cluster, group: &str, client: &str) {
    let find = || {
        let members = cluster.describe(group).unwrap().members;
        members.into_iter().find(|member| member.client == client)
    };
    let Some(found) = find() else { return };

    let output = cluster.tenure(&["evict", group, &found.member, "--reason", "test"]);
    // The node ends the lease of a killed service soon after its connection has closed.
    assert!(output.status.success() || find().is_none(), "{output:?}");
}

/// Waits until all partitions run where they belong, on `count` members.
#[track_caller]
pub(crate) fn settle(cluster: &Cluster, group: &str, count: usize) {
    let partitions = || cluster.describe(group).unwrap_or_default().partitions;
    eventually(partitions, |partitions| {
        let owners = BTreeSet::from_iter(partitions.iter().map(|info| &info.member));
        owners.len() == count
            && partitions.iter().all(|info| info.acquired && info.member == info.target_member)
    });
}
