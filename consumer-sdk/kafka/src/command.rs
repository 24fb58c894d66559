//! What the owner thread can be asked to do.

#[cfg(test)]
use std::sync::mpsc::Receiver;

use tenure_model::{NextOffset, Partition, TopicId, TopicName};
use tenure_sdk::source::{ReadAhead, RecordStream, SourceError, TopicInfo};
use tokio::sync::oneshot;

use crate::epochs::History;

/// Stops the thread once the client is gone, and says so.
pub(crate) type Stopped = oneshot::Sender<()>;

/// Tells the outcome of an open.
pub(crate) type Opened = oneshot::Sender<Result<RecordStream, SourceError>>;

/// What the thread can be asked to do.
pub(crate) enum Command {
    /// Read a partition from `from`.
    Open {
        topic: TopicName,
        partition: Partition,
        from: NextOffset,
        history: History,
        read_ahead: ReadAhead,
        reply: Opened,
    },
    /// Stop to read a partition.
    Close { partition: Partition, reply: oneshot::Sender<()> },
    /// A look-up found the topic with this id.
    TopicSeen { topic: TopicName, topic_id: TopicId },
    /// The topic does not exist any more.
    TopicGone { topic: TopicName },
    /// Drop the client and end.
    Stop { reply: Stopped },
    /// Make the client fail for good.
    #[cfg(test)]
    Break,
    /// Wait for `on`, with all that is asked meanwhile.
    #[cfg(test)]
    Wait { begun: oneshot::Sender<()>, on: Receiver<()> },
    /// Say what there is.
    #[cfg(test)]
    Count { reply: oneshot::Sender<Counts> },
}

impl From<&TopicInfo> for Command {
    fn from(info: &TopicInfo) -> Self {
        Self::TopicSeen { topic: info.topic.clone(), topic_id: info.topic_id }
    }
}

#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts {
    /// So far.
    pub(crate) clients: u64,
    pub(crate) open: usize,
    pub(crate) fetch_wait_ms: Option<usize>,
}
