//! A source without records.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::{NextOffset, Partition, ReplicaRacks, TopicId, TopicName};
use tokio::sync::mpsc;

use crate::source::{
    Fetched, ReadAhead, RecordSource, RecordStream, ResetPolicy, SourceError, TopicInfo,
    async_trait,
};

type Start = dyn Fn() -> NextOffset + Send + Sync;

/// Source of resources: every name exists, has one partition, and never has a record. Its topic id is made from the
/// name, so that all members, and the single calls of `Leases`, mean the same resource.
pub struct ResourceSource {
    /// Streams stay open while the resource is owned.
    open: Mutex<BTreeMap<Partition, mpsc::Sender<Fetched>>>,
    start: Arc<Start>,
}

impl fmt::Debug for ResourceSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResourceSource").field("open", &self.open.lock().len()).finish()
    }
}

impl Default for ResourceSource {
    fn default() -> Self {
        Self::new()
    }
}

impl ResourceSource {
    /// Source of resources.
    #[must_use]
    pub fn new() -> Self {
        Self::starting_at(|| NextOffset::ZERO)
    }

    /// Source of resources whose committed position starts at what `start` answers, when a resource is owned for the
    /// first time.
    pub(crate) fn starting_at(start: impl Fn() -> NextOffset + Send + Sync + 'static) -> Self {
        Self { open: Mutex::default(), start: Arc::new(start) }
    }
}

#[async_trait]
impl RecordSource for ResourceSource {
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        let resource = |name: &TopicName| TopicInfo {
            topic: name.clone(),
            topic_id: TopicId::of_name(name),
            partition_count: 1,
            racks: ReplicaRacks::default(),
        };
        Ok(names.iter().map(resource).collect())
    }

    async fn start(
        &self,
        _topic: &TopicName,
        _partition: Partition,
        _policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        Ok((self.start)())
    }

    async fn open(
        &self,
        _topic: &TopicName,
        partition: Partition,
        _from: NextOffset,
        _read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        let (sender, stream) = mpsc::channel(1);
        self.open.lock().insert(partition, sender);
        Ok(stream)
    }

    async fn find_end(&self, _topic: &TopicName, _partition: Partition) -> Option<NextOffset> {
        None
    }

    async fn close(&self, partition: Partition) {
        self.open.lock().remove(&partition);
    }

    async fn shutdown(&self, _deadline: Duration) {
        self.open.lock().clear();
    }
}
