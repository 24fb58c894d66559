//! Databases with TLS, passwords and the documented minimal privileges.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod consumers;
mod mysql;
mod pipeline;
mod pooler;
mod postgres;
mod redis;

use std::fmt::Debug;
use std::process::{Command, Output};

use tenure_harness::process::tenure_bin;
use tenure_harness::servers::PASSWORD;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FencedSink, FencedWriter, SinkError, Verified, conformance};

fn grant(partition: u32, epoch: u64) -> Grant {
    conformance::grant("owner", partition, Epoch::new(epoch).unwrap())
}

fn at(offset: u64) -> NextOffset {
    NextOffset::new(offset).unwrap()
}

/// Makes the calls of a consumer that starts and acquires a partition.
async fn acquire<S: FencedSink>(sink: &S, grant: &Grant) -> S::Writer {
    sink.check_access(grant).await.unwrap();
    let mut writer = sink.register(grant).await.unwrap().writer;
    sink.stored_leader_epoch(grant).await.unwrap();
    if writer.resume(&Verified::without_coordinator(false)).await.unwrap().is_none() {
        writer.initialise(NextOffset::ZERO).await.unwrap();
    }
    writer
}

/// Asserts a permanent error that contains `words` and not the password.
#[track_caller]
fn assert_named<T: Debug>(result: Result<T, SinkError>, words: &str) {
    let Err(SinkError::Misconfigured(message)) = result else { panic!("{words}: {result:?}") };
    assert!(message.contains(words) && !message.contains(PASSWORD), "{words}: {message}");
}

/// Both streams of a command, which must not contain the password.
fn printed(output: &Output) -> String {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(!text.contains(PASSWORD), "{text}");
    text
}

#[track_caller]
fn assert_check_passes(url: &str) {
    let mut check = Command::new(tenure_bin());
    check.args(["sink", "check"]).env("TENURE_SINK_URL", url).env("TENURE_LOG", "trace");
    let output = check.output().unwrap();
    let text = printed(&output);
    assert!(output.status.success() && text.contains("stale write"), "{text}");
}
