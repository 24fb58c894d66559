//! A member's side of `Letters.Attach`. It makes one call to the database at a time, and none on the session's thread.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::{ErrorCode, GroupId, MemberId};
use tenure_proto::v1;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::LetterStore;
use crate::failure::describe;
use crate::session::{CallError, Repeat, Secret, SessionHandle};
use crate::sink::BoxError;

/// How often the membership is checked, and a stream is opened again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const OPEN_MAX: Duration = Duration::from_secs(3);
const DATABASE_MAX: Duration = Duration::from_secs(25);

const COUNT_INTERVAL_MIN: Duration = Duration::from_secs(5);
const COUNT_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Counting aims at one part in this many of the time.
const COUNT_SHARE: u32 = 100;

struct Stream {
    member: MemberId,
    reports: mpsc::Sender<v1::LetterReport>,
    tasks: Streaming<v1::LetterTask>,
}

/// Keeps a stream open while the member has a lease. Never returns.
pub(crate) async fn run(store: Arc<dyn LetterStore>, session: SessionHandle, group: GroupId) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !session.is_ready() || !session.unconfirmed_for().is_zero() {
            continue;
        }

        match Box::pin(open(&session, &group, store.has_topic())).await {
            Ok(stream) => serve(stream, &*store, &session).await,
            Err(error) => tracing::debug!(%error, "cannot open the stream for dead letters"),
        }
    }
}

async fn open(
    session: &SessionHandle,
    group: &GroupId,
    has_topic: bool,
) -> Result<Stream, CallError> {
    let coordinator = session.coordinator();
    let opening = coordinator.call(Repeat::OnlyWhenNothingHappened, OPEN_MAX, |channel| {
        let member = session.member();
        let first = v1::LetterReport {
            group: group.to_string(),
            member: member.to_string(),
            secret: Secret::of_this_process().to_bytes(),
            keeps_order: true,
            has_topic,
            ..Default::default()
        };
        let (reports, outbound) = mpsc::channel(1);
        reports.try_send(first).expect("a new channel has room");

        async move {
            let mut client = v1::letters_client::LettersClient::new(channel);
            let opened = client.attach(ReceiverStream::new(outbound)).await;
            opened.map(|response| Stream { member, reports, tasks: response.into_inner() })
        }
    });
    opening.await
}

/// Returns when the stream or its membership has ended.
async fn serve(mut stream: Stream, store: &dyn LetterStore, session: &SessionHandle) {
    let mut count_at = Instant::now();
    while session.member() == stream.member {
        let mut report = v1::LetterReport::default();
        let started = Instant::now();

        if started >= count_at && !store.has_topic() {
            report.stored = count(store).await;
            let pause = started.elapsed() * COUNT_SHARE;
            count_at = Instant::now() + pause.clamp(COUNT_INTERVAL_MIN, COUNT_INTERVAL_MAX);
        } else {
            let Ok(received) = timeout(CHECK_INTERVAL, stream.tasks.message()).await else {
                continue;
            };
            let Ok(Some(task)) = received else { return };
            if task.batch.as_ref().is_some_and(|batch| !batch.dry_run) {
                count_at = count_at.min(Instant::now() + CHECK_INTERVAL);
            }
            report.result = Some(perform(store, task).await);
        }

        if stream.reports.send(report).await.is_err() {
            return;
        }
    }
}

async fn count(store: &dyn LetterStore) -> Option<v1::StoredLetters> {
    // The partitions report an outage themselves, and the last count grows older.
    let counted = bounded(store.count()).await;
    counted.inspect_err(|error| tracing::debug!(%error, "cannot count the dead letters")).ok()
}

async fn perform(store: &dyn LetterStore, task: v1::LetterTask) -> v1::LetterResult {
    // No error of Kafka quotes a record.
    if store.has_topic() {
        let failure = |error: BoxError| super::failure(ErrorCode::Internal, &describe(&*error));
        return store.perform(task).await.unwrap_or_else(failure);
    }

    bounded(store.perform(task)).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "an operator's request for dead letters has failed");
        super::failure(ErrorCode::Internal, "the request failed in its database, or took too long: see `tenure why` for an outage, and otherwise the member's log, or select fewer letters")
    })
}

async fn bounded<T>(call: BoxFuture<'_, Result<T, BoxError>>) -> Result<T, String> {
    match timeout(DATABASE_MAX, call).await {
        Ok(result) => result.map_err(|error| describe(&*error)),
        Err(_elapsed) => Err(format!("no response within {DATABASE_MAX:?}")),
    }
}
