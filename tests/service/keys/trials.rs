//! A member that fails at every record, which its window takes for an outage.

use tenure::NoTx;
use tenure::prelude::*;

use super::{Calls, parallel, pipeline_with};
use crate::embedded::{Embed, eventually, start};

const RECORD_COUNT: i64 = 40;

async fn fail(value: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.add(&value);
    anyhow::bail!("the column does not exist")
}

async fn deliver(value: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.add(&value);
    Ok(())
}

#[test]
fn fixed_release_takes_over_a_partition_whose_keys_all_fail() {
    let keys = Vec::from_iter((0..RECORD_COUNT).map(|value| value.to_string()));
    let records = Vec::from_iter(keys.iter().map(String::as_str).zip(0..));
    let Some(pipeline) = pipeline_with(&records) else { return };
    let service = |calls: &Calls| pipeline.service(&[]).with_state(calls.clone());
    let failed = Calls::default();
    let delivered = Calls::default();

    let _broken = start(service(&failed).on(parallel(&pipeline), fail));
    failed.wait_for(RECORD_COUNT - 1, 1);
    let _fixed = start(service(&delivered).on(parallel(&pipeline), deliver));

    eventually(
        || delivered.values(),
        |values| (0..RECORD_COUNT).all(|value| values.contains(&value)),
    );
}
