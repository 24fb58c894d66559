//! Opens and closes partitions, and has the client fetch them.

use std::time::Instant;

use tenure_model::Partition;
use tenure_sdk::source::SourceError;

use super::Owner;
use crate::reader::PartitionReader;

impl Owner {
    pub(super) fn open(&mut self, reader: PartitionReader) -> Result<(), SourceError> {
        let (topic, partition, index) = (reader.topic.clone(), reader.partition, reader.index());
        // A reader that dropped its stream without a close has closed it.
        if let Some(left) = self.route(Some(topic.as_str()), index)
            && self.readers.get(&left).is_some_and(PartitionReader::is_gone)
        {
            self.close(left);
        }

        let route = self.routes.entry(topic.as_str().to_owned()).or_default();
        if let Some(open) = route.get(&reader.index()) {
            let text = format!("{topic}/{} is open already, as {open}", partition.index);
            return Err(SourceError::Fatal(text.into()));
        }
        route.insert(reader.index(), partition);
        self.readers.insert(partition, reader);

        self.assign(partition).inspect_err(|_| self.close(partition))
    }

    /// Assigns a partition at its position. Without a client, the next client will.
    fn assign(&mut self, partition: Partition) -> Result<(), SourceError> {
        self.active_at = Instant::now();
        self.adapt_fetches();

        let (Some(client), Some(reader)) = (&mut self.client, self.readers.get_mut(&partition))
        else {
            return Ok(());
        };
        reader.assigned_now(Instant::now());
        client.assign(reader).map_err(|error| SourceError::Transient(error.into()))
    }

    /// Assigns partitions that are open, and ends those that are refused.
    pub(super) fn assign_open(&mut self, partitions: &[Partition]) {
        for partition in partitions {
            if let Err(error) = self.assign(*partition) {
                self.fail(*partition, error);
            }
        }
    }

    pub(super) fn unassign(&mut self, partition: Partition) {
        if let Some(client) = &mut self.client {
            client.unassign(partition);
        }
    }

    pub(super) fn close(&mut self, partition: Partition) {
        self.unassign(partition);
        self.waiting.remove(&partition);
        if let Some(budget) = &mut self.budget {
            budget.forget(partition);
        }
        self.shared.ends.forget(partition);
        let Some(reader) = self.readers.remove(&partition) else { return };
        if let Some(route) = self.routes.get_mut(reader.topic.as_str()) {
            route.remove(&reader.index());
            if route.is_empty() {
                self.routes.remove(reader.topic.as_str());
            }
        }
    }
}
