//! Handlers that fail, stand still, or do not begin or end.

use std::future::pending;
use std::time::Duration;

use tenure_harness::wait::happens;
use tenure_sdk::consumer::{AcquireStep, Backoff, ErrorPolicy, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Owned, Stopper};

use crate::operate::scene::{Scene, read_on};

async fn fail(owned: Owned<CoordinatorOffsets>) -> Result<(), BoxError> {
    let (mut input, _offsets) = owned.split();
    input.next_record().await;
    Err("price is no number".into())
}

/// Has a record in hand and never ends.
async fn hang(owned: Owned<CoordinatorOffsets>) -> Result<(), BoxError> {
    let (mut input, _offsets) = owned.split();
    input.next_record().await;
    pending().await
}

fn hanging(fault: &'static str) -> (Scene, Stopper) {
    let scene = Scene::new(fault, 1);
    scene.append(3);
    let stopper = scene.run(scene.consumer("ann"), hang);
    (scene, stopper)
}

#[test]
fn handler_fails() {
    let scene = Scene::new("handler-fails", 2);
    scene.append(3);
    scene.run(scene.consumer("ann"), fail);
    scene.says(&["orders/0"]);
}

#[test]
fn poison_record() {
    let scene = Scene::new("poison-record", 2);
    scene.append(3);
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
    scene.run(scene.consumer("ann").on_error(policy), fail);
    scene.says(&["orders/0"]);
}

#[test]
fn handler_stuck() {
    let (scene, _ann) = hanging("handler-stuck");
    scene.says(&["orders/0"]);
}

#[test]
fn partition_not_released() {
    let (scene, _ann) = hanging("partition-not-released");
    scene.until_runs("ann", 1);
    scene.member("bob");
    let joined = || scene.described()["members"].as_array().is_some_and(|all| all.len() == 2);
    assert!(happens(joined));
    scene.operate("move", &["orders/0", "--to", "bob"]);
    scene.says(&["orders/0"]);
}

#[test]
fn acquire_slow() {
    let scene = Scene::new("acquire-slow", 1);
    let slow = scene.consumer("ann").on_acquire_step(|step, _grant| async move {
        if step == AcquireStep::Open {
            pending::<()>().await;
        }
    });
    scene.run(slow, read_on);
    scene.says(&["orders/0"]);
}

#[test]
fn preparation_slow() {
    let scene = Scene::new("preparation-slow", 1);
    scene.member("ann");
    scene.until_runs("ann", 1);
    let consumer = scene.consumer("bob").build().unwrap();
    let run = consumer.run_warm(
        |_preparation| pending::<Result<(), BoxError>>(),
        |owned, ()| async move { read_on(owned).await },
    );
    drop(scene.runtime.spawn(run));
    let joined = || scene.described()["members"].as_array().is_some_and(|all| all.len() == 2);
    assert!(happens(joined));
    scene.operate("move", &["orders/0", "--to", "bob"]);
    scene.says(&["orders/0"]);
}
