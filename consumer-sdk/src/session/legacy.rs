//! Deprecated names from release 28246fe.

use tenure_model::{Epoch, NextOffset, Partition, TopicName};

use super::machine::Act;
use super::{Failure, Phase, Progress, Refused, ReleaseReason, SessionHandle};
use crate::source::TopicInfo;

/// The coordinator's rejection of one offset.
#[deprecated = "use `Refused`"]
pub type CommitRefused = Refused;

#[deprecated = "use `SessionHandle::act`"]
impl SessionHandle {
    /// Reports the topics that the member sees.
    pub fn report_topics(&self, topics: Vec<TopicInfo>) {
        self.act(Act::ReportTopics { topics });
    }

    /// Replaces the subscription.
    pub fn subscribe(&self, topics: Vec<TopicName>) {
        self.act(Act::Subscribe { topics });
    }

    /// Reports that a partition is running.
    pub fn acquired(
        &self,
        partition: Partition,
        epoch: Epoch,
        home_initialised: bool,
        resume: NextOffset,
    ) {
        self.act(Act::Acquired { partition, epoch, home_initialised, resume });
    }

    /// Reports the end of a preparation.
    pub fn prepared(&self, partition: Partition, error: Option<String>) {
        self.act(Act::Prepared { partition, error });
    }

    /// Sets the phase that heartbeats report.
    pub fn phase(
        &self,
        partition: Partition,
        epoch: Epoch,
        phase: Phase,
        position: NextOffset,
        error: Option<String>,
    ) {
        self.act(Act::Phase { partition, epoch, phase, position, error });
    }

    /// Sets the progress that heartbeats report.
    pub fn progress(&self, partition: Partition, epoch: Epoch, progress: Progress) {
        self.act(Act::Progress { partition, epoch, progress });
    }

    /// Releases a partition.
    pub fn release(
        &self,
        partition: Partition,
        epoch: Epoch,
        next_offset: Option<NextOffset>,
        reason: ReleaseReason,
        error: String,
    ) {
        let failure = Failure { error, sink: None, seen_epoch: None };
        self.act(Act::Release { partition, epoch, next_offset, reason, failure });
    }
}
