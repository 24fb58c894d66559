//! What the run loop holds of a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tenure_model::{Clock, MemberId};
use tokio::sync::{mpsc, oneshot, watch};

use super::client::CoordinatorClient;
use super::machine::Act;
use super::withhold;
use crate::details::Withholding;
use crate::lease::Contact;
use crate::rollout::Rollout;

/// Time for the goodbye of a session that nobody waits for.
pub(super) const DROPPED_LEAVE: Duration = Duration::from_secs(2);

/// Handle of a running session. Cheap to clone; its methods never block and never wait for the network.
///
/// Once the membership has ended, its methods do nothing. When the last clone is dropped, the member leaves.
#[derive(Clone, Debug)]
pub struct SessionHandle {
    orders: mpsc::UnboundedSender<Order>,
    view: Arc<View>,
    coordinator: CoordinatorClient,
}

/// What goes from the handle to the session's thread.
///
/// The queue has no limit of its own: the thread that drains it waits for nothing else.
#[derive(Debug)]
pub(super) enum Order {
    /// For the machine.
    Act(Act),
    /// Leave within `deadline`; `done` is dropped or answered when the thread is through.
    Leave { deadline: Duration, done: oneshot::Sender<()> },
}

/// What the session's thread shows to its handles.
pub(super) struct View {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) state: RwLock<ViewState>,
    pub(super) contact: Arc<Contact>,
    pub(super) continue_for: Duration,
    pub(super) withholding: Withholding,
    pub(super) was_restored: AtomicBool,
    pub(super) rollout: watch::Sender<Rollout>,
}

/// State behind a [`View`].
#[derive(Debug)]
pub(super) struct ViewState {
    pub(super) member: MemberId,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("state", &self.state).finish_non_exhaustive()
    }
}

impl View {
    pub(super) fn change(&self, change: impl FnOnce(&mut ViewState)) {
        change(&mut self.state.write());
    }
}

impl SessionHandle {
    pub(super) fn new(
        orders: mpsc::UnboundedSender<Order>,
        view: Arc<View>,
        coordinator: CoordinatorClient,
    ) -> Self {
        Self { orders, view, coordinator }
    }

    /// Reports a change of the member or of a grant. It is ignored if that grant was already lost or released.
    pub fn act(&self, mut act: Act) {
        withhold::apply(&self.view.withholding, &mut act);

        // An ended session has no use for it.
        let _sent = self.orders.send(Order::Act(act));
    }

    /// Sends the queued releases and ends the membership. Always returns within `deadline`.
    pub async fn leave(&self, deadline: Duration) {
        let (done, ended) = oneshot::channel();
        if self.orders.send(Order::Leave { deadline, done }).is_ok() {
            // A dropped sender says the same: the thread is through.
            let _ended = ended.await;
        }
    }

    /// As dropping the last clone does, although others exist: ends the membership, and waits for nothing.
    pub(crate) fn abandon(&self) {
        let (done, _nobody_waits) = oneshot::channel();
        // A session that is through has left.
        let _sent = self.orders.send(Order::Leave { deadline: DROPPED_LEAVE, done });
    }

    /// Whether the member is in the group, and its lease is live or it continues without the coordinator.
    ///
    /// A member stops continuing once sinks have refused all its grants.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let View { clock, contact, continue_for, .. } = &*self.view;
        let continues = contact.may_continue() && !contact.is_displaced();
        let extra = if continues { *continue_for } else { Duration::ZERO };
        contact.confirmed_until().is_some_and(|end| clock.now() < end.after(extra))
    }

    /// The time since the member's lease ended; zero while it is live, and outside the group.
    pub(crate) fn unconfirmed_for(&self) -> Duration {
        let end = self.view.contact.confirmed_until();
        end.map_or(Duration::ZERO, |end| self.view.clock.now().since(end))
    }

    /// Announces the shutdown. Returns whether the coordinator will move the partitions.
    pub(crate) fn announce_stop(&self) -> bool {
        self.act(Act::Stopping);
        self.view.contact.may_hand_over()
    }

    /// Whether the cluster was restored since this process first joined it.
    pub(crate) fn was_restored(&self) -> bool {
        self.view.was_restored.load(Ordering::Relaxed)
    }

    pub(crate) fn rollout(&self) -> watch::Receiver<Rollout> {
        self.view.rollout.subscribe()
    }

    /// Id of the present membership.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.view.state.read().member.clone()
    }

    /// Client for the unary calls, at the same nodes.
    #[must_use]
    pub fn coordinator(&self) -> CoordinatorClient {
        self.coordinator.clone()
    }
}
