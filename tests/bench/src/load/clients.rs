//! Clients that each do the same thing time after time, for any server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use hdrhistogram::Histogram;

use super::super::BenchError;
use super::{histogram, record};

/// One client with its connection.
pub(crate) trait Client: Send + 'static {
    /// Does it once, from the first call to the last answer.
    fn once(&mut self) -> impl Future<Output = Result<(), BenchError>> + Send;
}

/// Runs all clients at the same time. Gives the times of what began after the warm-up.
///
/// # Errors
///
/// The first error of a client.
pub(crate) async fn time_all<C: Client>(
    clients: Vec<C>,
    warm_up: Duration,
    length: Duration,
) -> Result<Histogram<u64>, BenchError> {
    let (timed, stop) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let tasks = clients.into_iter().map(|mut client| {
        let (timed, stop) = (Arc::clone(&timed), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut times = histogram();
            while !stop.load(Ordering::Relaxed) {
                let is_timed = timed.load(Ordering::Relaxed);
                let started = Instant::now();
                client.once().await?;
                if is_timed {
                    record(&mut times, started);
                }
            }
            Ok::<_, BenchError>(times)
        })
    });
    let tasks: Vec<_> = tasks.collect();
    tokio::time::sleep(warm_up).await;
    timed.store(true, Ordering::Relaxed);
    tokio::time::sleep(length).await;
    stop.store(true, Ordering::Relaxed);
    let mut all = histogram();
    for times in try_join_all(tasks).await? {
        all.add(times?)?;
    }
    Ok(all)
}
