//! Where a window gets its records, and reports its state.

use futures::future::BoxFuture;
use tenure_sdk::Limits;
use tenure_sdk::consumer::Input;
use tenure_sdk::model::NextOffset;
use tenure_sdk::partition::Fault;
use tenure_sdk::report::WindowState;
use tenure_sdk::source::Record;

/// The input of a partition. The methods mean what those of [`Input`] do.
pub(crate) trait Feed: Send {
    /// Returns the next records, or `None` if no more come. Must be cancel safe.
    fn refill(&mut self, limits: Limits) -> BoxFuture<'_, Option<Vec<Record>>>;

    fn position(&self) -> NextOffset;

    fn find_end(&self) -> BoxFuture<'static, Option<NextOffset>> {
        Box::pin(std::future::ready(None))
    }

    /// Whether a record that fails or pauses is retried. Otherwise it ends the run.
    fn retries(&self) -> bool {
        true
    }

    fn follows_lost_owners(&self) -> bool {
        false
    }

    fn suspects_max(&self, _offset: NextOffset) -> Option<usize> {
        None
    }

    fn accepts_truncation(&self, _at: NextOffset) -> bool {
        false
    }

    fn report(&self, _state: Option<WindowState>, _fault: Option<Fault>, _failure_count: u32) {}
}

impl Feed for Input {
    fn refill(&mut self, limits: Limits) -> BoxFuture<'_, Option<Vec<Record>>> {
        Box::pin(async move { Some(Self::refill(self, &limits).await?.into_iter().collect()) })
    }

    fn position(&self) -> NextOffset {
        Self::position(self)
    }

    fn find_end(&self) -> BoxFuture<'static, Option<NextOffset>> {
        Self::find_end(self)
    }

    fn follows_lost_owners(&self) -> bool {
        Self::follows_lost_owners(self)
    }

    fn suspects_max(&self, offset: NextOffset) -> Option<usize> {
        Self::suspects_max(self, offset)
    }

    fn accepts_truncation(&self, at: NextOffset) -> bool {
        Self::accepts_truncation(self, at)
    }

    fn report(&self, state: Option<WindowState>, fault: Option<Fault>, failure_count: u32) {
        self.report_window(state, fault, failure_count);
    }
}

/// The records of a drill, each of which has one attempt.
pub(crate) struct Listed {
    pub(crate) records: Vec<Record>,
    pub(crate) position: NextOffset,
}

impl Feed for Listed {
    fn refill(&mut self, _limits: Limits) -> BoxFuture<'_, Option<Vec<Record>>> {
        Box::pin(async move {
            self.position = self.records.last()?.next();
            Some(std::mem::take(&mut self.records))
        })
    }

    fn position(&self) -> NextOffset {
        self.position
    }

    fn retries(&self) -> bool {
        false
    }
}
