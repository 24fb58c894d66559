//! Applies the Kafka properties that concern the service instead of its client.

use std::num::NonZeroUsize;

use anyhow::{Context, Result};
use tenure_kafka::ServiceProperties;

use crate::settings::Settings;

impl Settings {
    /// Replaces the Kafka properties, and returns the brokers that were set before.
    ///
    /// `max.poll.records` limits the batches, unless `lookup` finds `TENURE_BATCH_RECORDS`.
    #[doc(hidden)]
    pub fn set_kafka(
        &mut self,
        properties: ServiceProperties,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<String> {
        let has_variable =
            lookup("TENURE_BATCH_RECORDS").is_some_and(|text| !text.trim().is_empty());
        if let Some(text) = properties.poll_records.filter(|_| !has_variable) {
            let count: NonZeroUsize =
                text.trim().parse().context("max.poll.records must be a positive number")?;
            self.batch.records = self.batch.records.min(count.get());
        }

        Ok(std::mem::replace(&mut self.kafka, properties.client).bootstrap)
    }
}
