//! A confirmation has the effect of its dry run, or none.

use super::*;

fn dry_run() -> Option<v1::OperatorContext> {
    operator("test").map(|context| v1::OperatorContext { dry_run: true, ..context })
}

fn confirming(preview: &v1::OperatorResponse) -> Option<v1::OperatorContext> {
    operator("test").map(|context| v1::OperatorContext {
        request_id: preview.request_id.clone(),
        confirm: preview.confirm.clone(),
        ..context
    })
}

/// A reset of partition 0, or without an offset the undo of the last one.
fn reset(context: Option<v1::OperatorContext>, offset: Option<u64>) -> v1::ResetOffsetsRequest {
    let to = offset.map(|at| v1::OffsetTarget { target: Some(v1::offset_target::Target::At(at)) });
    v1::ResetOffsetsRequest {
        context,
        group: GROUP.to_owned(),
        partitions: Vec::from_iter(offset.map(|_| partition(0))),
        to,
        ..Default::default()
    }
}

#[track_caller]
fn assert_outdated<T: std::fmt::Debug>(result: Result<T, tonic::Status>) {
    assert_eq!(error_of_status(&result.unwrap_err()).code, "STALE_TARGET");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_confirms_one_reset_once_and_no_undo_of_a_later_one() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;

    let calls = &mut client.operator;
    let preview = calls.reset_offsets(reset(dry_run(), Some(5))).await.unwrap().into_inner();
    assert_outdated(calls.reset_offsets(reset(confirming(&preview), Some(6))).await);

    // The second call repeats the first after a lost response.
    for _ in 0..2 {
        calls.reset_offsets(reset(confirming(&preview), Some(5))).await.unwrap();
    }

    let undo = calls.reset_offsets(reset(dry_run(), None)).await.unwrap().into_inner();
    calls.reset_offsets(reset(operator("later"), Some(7))).await.unwrap();
    assert_outdated(calls.reset_offsets(reset(confirming(&undo), None)).await);
    assert_eq!(client.describe().await.partitions.remove(0).offset_reset.unwrap().reason, "later");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_outdates_a_rebalance_but_not_a_pause() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;

    for index in 0..2 {
        let pin = v1::MoveRequest {
            context: operator("test"),
            group: GROUP.to_owned(),
            partition: Some(partition(index)),
            to_member: "ann".to_owned(),
            lasts_ms: 0,
        };
        client.operator.r#move(pin).await.unwrap();
    }

    let pause = |context| v1::ChangeIntentRequest {
        context,
        group: GROUP.to_owned(),
        kind: "pause".to_owned(),
        ..Default::default()
    };
    let rebalance = |context| v1::RebalanceRequest {
        context,
        group: GROUP.to_owned(),
        lift_pins: true,
        moves_max: 0,
    };
    let paused = client.operator.change_intent(pause(dry_run())).await.unwrap().into_inner();
    let balanced = client.operator.rebalance(rebalance(dry_run())).await.unwrap().into_inner();

    // Only the rebalance would give the new member a partition.
    let _bob = client.open(steady("bob", 2)).await.unwrap();
    assert_outdated(client.operator.rebalance(rebalance(confirming(&balanced))).await);
    client.operator.change_intent(pause(confirming(&paused))).await.unwrap();
    node.shutdown().await;
}
