//! Lets the thread that delivers a response continue the partition that waits for it.
//!
//! A lane of another language needs a decision after each handler and each commit. Waking the runtime's thread for it, and
//! the lane again, would cost more than the transaction. So the lane polls the partition's future itself. All other events,
//! such as timers, still wake the partition's task.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tenure_sdk::sink::BoxError;
use tokio::runtime::Handle;
use tracing::Span;

type Output = Result<(), BoxError>;

thread_local! {
    /// The futures that this thread has woken inside [`resume_here`].
    static WOKEN: RefCell<Option<Vec<Arc<SharedFuture>>>> = const { RefCell::new(None) };
}

/// Calls `respond`, and polls the partitions that it wakes on this thread.
pub fn resume_here(respond: impl FnOnce()) {
    WOKEN.set(Some(Vec::new()));
    respond();

    for woken in WOKEN.take().unwrap_or_default() {
        let _runtime = woken.runtime.enter();
        if woken.span.in_scope(|| woken.poll()).is_ready() {
            woken.task.wake();
        }
    }
}

/// Runs `future` so that [`resume_here`] can poll it. It does not see the task-local values of its caller then.
pub(crate) async fn resumable(future: BoxFuture<'static, Output>) -> Output {
    let owner = CancelOnDrop(Arc::new(SharedFuture {
        state: Mutex::new(State::Running(future)),
        task: AtomicWaker::new(),
        runtime: Handle::current(),
        span: Span::current(),
    }));

    poll_fn(|context| {
        owner.0.task.register(context.waker());
        owner.0.poll()
    })
    .await;

    let State::Finished(output) = owner.take() else { unreachable!("the future was ready") };
    output.unwrap_or_else(|panic| resume_unwind(panic))
}

struct SharedFuture {
    /// Locked for one poll. That never calls the other language, so the runtime's thread may wait for it.
    state: Mutex<State>,
    task: AtomicWaker,
    runtime: Handle,
    span: Span,
}

enum State {
    Running(BoxFuture<'static, Output>),
    Finished(thread::Result<Output>),
    Taken,
}

impl SharedFuture {
    fn poll(self: &Arc<Self>) -> Poll<()> {
        let mut state = self.state.lock();
        let State::Running(future) = &mut *state else { return Poll::Ready(()) };

        let waker = Waker::from(Arc::clone(self));
        let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
        let output = match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(output)) => Ok(output),
            Err(panic) => Err(panic),
        };

        *state = State::Finished(output);
        Poll::Ready(())
    }
}

impl Wake for SharedFuture {
    fn wake(self: Arc<Self>) {
        // A thread that is ending may wake a future after its thread-local values are gone.
        let noted = WOKEN.try_with(|woken| {
            woken.borrow_mut().as_mut().map(|woken| woken.push(Arc::clone(&self)))
        });
        if !matches!(noted, Ok(Some(()))) {
            self.task.wake();
        }
    }
}

/// Drops the future with its task, although wakers still refer to it.
struct CancelOnDrop(Arc<SharedFuture>);

impl CancelOnDrop {
    fn take(&self) -> State {
        std::mem::replace(&mut self.0.state.lock(), State::Taken)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::task::{JoinHandle, yield_now};

    use super::*;

    /// Starts a task that waits for a response, and continues with `rest`.
    async fn start(
        rest: impl Future<Output = Output> + Send + 'static,
    ) -> (oneshot::Sender<()>, JoinHandle<Output>) {
        let (response, received) = oneshot::channel();
        let task = tokio::spawn(resumable(Box::pin(async {
            received.await?;
            rest.await
        })));

        yield_now().await;
        (response, task)
    }

    fn respond_from_another_thread(response: oneshot::Sender<()>) {
        thread::spawn(|| resume_here(|| response.send(()).unwrap())).join().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn response_continues_on_its_thread_and_a_timer_on_the_runtime() {
        let runtime_thread = thread::current().id();
        let (response, task) = start(async move {
            assert_ne!(thread::current().id(), runtime_thread);
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(thread::current().id(), runtime_thread);
            Ok(())
        })
        .await;

        respond_from_another_thread(response);

        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn panic_reaches_the_task_instead_of_the_responding_thread() {
        let (response, task) = start(async { panic!("a bug") }).await;

        respond_from_another_thread(response);

        assert!(task.await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn aborted_task_drops_its_future() {
        let (response, task) = start(async { Ok(()) }).await;

        task.abort();

        assert!(task.await.unwrap_err().is_cancelled());
        assert!(response.is_closed());
    }
}
