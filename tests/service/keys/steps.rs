//! A `before` step that fails or pauses holds up only the steps of its key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure::NoTx;
use tenure::prelude::*;

use super::{Calls, pipeline_with, produce};
use crate::embedded::{Embed, start};

async fn note(value: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.add(&value);
    Ok(())
}

/// The step of record 0 returns `error` until those of the other keys have finished. The handler has no parallel keys.
fn block_the_first_step(error: fn() -> tenure::Error) {
    let Some(pipeline) = pipeline_with(&[("down", 0), ("down", 1), ("a", 2), ("b", 3)]) else {
        return;
    };
    let [steps, handled] = [(); 2].map(|()| Calls::default());
    let is_down = Arc::new(AtomicBool::new(true));

    let step = {
        let steps = steps.clone();
        let is_down = Arc::clone(&is_down);
        move |value: Message<i64>| {
            let result =
                if *value == 0 && is_down.load(Ordering::SeqCst) { Err(error()) } else { Ok(()) };
            steps.add(&value);
            std::future::ready(result)
        }
    };
    let service = pipeline.service(&[]).with_state(handled.clone());
    let _running = start(service.on(Topic::json(&pipeline.name).before(4, step), note));

    // These records arrive in a later fetch.
    steps.wait_for(0, 2);
    produce(&pipeline, &[("a", 4), ("c", 5)]);
    (2..6).for_each(|value| steps.wait_for(value, 1));
    steps.wait_for(0, steps.attempts_of(0).len() + 1);
    assert_eq!((steps.attempts_of(1), handled.values()), (vec![], vec![]));

    is_down.store(false, Ordering::SeqCst);
    handled.wait_for(5, 1);
    assert_eq!(handled.values(), [0, 1, 2, 3, 4, 5]);
    assert_eq!([1, 2, 3, 4, 5].map(|value| steps.attempts_of(value).len()), [1; 5]);
}

#[test]
fn failing_step_repeats_no_other_step() {
    block_the_first_step(|| anyhow::anyhow!("the endpoint is down"));
}

#[test]
fn pausing_step_repeats_no_other_step() {
    block_the_first_step(|| pause(Duration::from_millis(100)));
}
