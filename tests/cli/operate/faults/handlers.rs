//! Handlers that fail, stall, or do not begin or end.

use std::future::pending;
use std::time::Duration;

use tenure_sdk::consumer::{AcquireStep, Backoff, ErrorPolicy, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Owned, Stopper};

use crate::operate::group::{OperatedGroup, read_on};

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

fn hanging(fault: &'static str) -> (OperatedGroup, Stopper) {
    let operated = OperatedGroup::new(fault, 1);
    operated.append(3);
    let stopper = operated.run(operated.consumer("ann"), hang);
    (operated, stopper)
}

#[test]
fn handler_fails() {
    let operated = OperatedGroup::new("handler-fails", 2);
    operated.append(3);
    operated.run(operated.consumer("ann"), fail);
    operated.says(&["orders/0"]);
}

#[test]
fn poison_record() {
    let operated = OperatedGroup::new("poison-record", 2);
    operated.append(3);
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
    operated.run(operated.consumer("ann").on_error(policy), fail);
    operated.says(&["orders/0"]);
}

#[test]
fn handler_stuck() {
    let (operated, _ann) = hanging("handler-stuck");
    operated.says(&["orders/0"]);
}

#[test]
fn partition_not_released() {
    let (operated, _ann) = hanging("partition-not-released");
    operated.until_runs("ann", 1);
    operated.member("bob");
    operated.until(|group| group.members.len() == 2);
    operated.operate("move", &["orders/0", "--to", "bob"]);
    operated.says(&["orders/0"]);
}

#[test]
fn acquire_slow() {
    let operated = OperatedGroup::new("acquire-slow", 1);
    let slow = operated.consumer("ann").on_acquire_step(|step, _grant| async move {
        if step == AcquireStep::Open {
            pending::<()>().await;
        }
    });
    operated.run(slow, read_on);
    operated.says(&["orders/0"]);
}

#[test]
fn preparation_slow() {
    let operated = OperatedGroup::new("preparation-slow", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    let consumer = operated.consumer("bob").build().unwrap();
    let run = consumer.run_warm(
        |_preparation| pending::<Result<(), BoxError>>(),
        |owned, ()| async move { read_on(owned).await },
    );
    drop(operated.runtime.spawn(run));
    operated.until(|group| group.members.len() == 2);
    operated.operate("move", &["orders/0", "--to", "bob"]);
    operated.says(&["orders/0"]);
}
