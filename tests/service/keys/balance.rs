//! Partitions with a key that fails on every member.

use tenure::NoTx;
use tenure::prelude::*;

use super::parallel;
use crate::embedded::{Embed, bills_pipeline, eventually, start};

const DOWN: i64 = 0;

async fn deliver(cents: Message<i64>, _: &mut NoTx) -> Result<()> {
    anyhow::ensure!(*cents != DOWN, "the endpoint is down");
    Ok(())
}

#[test]
fn new_member_gets_its_share_although_each_partition_has_a_failing_key() {
    let Some(mut pipeline) = bills_pipeline(2) else { return };
    pipeline.auditor = None;
    for partition in 0..2 {
        pipeline.send(partition, "down", Some(&DOWN.to_string()));
        pipeline.send(partition, "up", Some("1"));
    }
    pipeline.flush();
    let member = || start(pipeline.service(&[]).on(parallel(&pipeline), deliver));
    let partitions = || pipeline.cluster.describe(&pipeline.name).unwrap_or_default().partitions;

    let _first = member();
    pipeline.why_shows("has a blocked key");
    let _second = member();

    // A trial also moves a partition, but only for a moment.
    let mut balanced_count = 0;
    eventually(
        || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            let all = partitions();
            let is_balanced = all[0].member != all[1].member && all.iter().all(|one| one.acquired);
            balanced_count = if is_balanced { balanced_count + 1 } else { 0 };
            balanced_count
        },
        |count| *count >= 16,
    );
}
