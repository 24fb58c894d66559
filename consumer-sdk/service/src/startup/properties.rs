//! Applies the Kafka properties that concern the service instead of its client.

use std::num::NonZeroUsize;

use anyhow::{Context, Result, bail};
use tenure_kafka::ServiceProperties;
use tenure_sdk::source::ResetPolicy;

use crate::settings::Settings;

impl Settings {
    /// Replaces the Kafka properties, and returns the brokers that were set before.
    ///
    /// `max.poll.records` limits the batches, unless `lookup` finds `TENURE_BATCH_RECORDS`. `auto.offset.reset` is
    /// the reset policy, unless one was chosen.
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

        if !self.has_chosen_reset_policy() {
            self.reset_policy = reset_policy(properties.offset_reset.as_deref())?;
            self.default_reset_policy = Some(self.reset_policy);
        }
        self.kafka_group = properties.group_id;

        Ok(std::mem::replace(&mut self.kafka, properties.client).bootstrap)
    }
}

/// Takes the values of the Java client and of librdkafka.
fn reset_policy(offset_reset: Option<&str>) -> Result<ResetPolicy> {
    let Some(text) = offset_reset else { return Ok(ResetPolicy::Earliest) };

    match text.trim().to_ascii_lowercase().as_str() {
        "earliest" | "smallest" | "beginning" => Ok(ResetPolicy::Earliest),
        "latest" | "largest" | "end" => Ok(ResetPolicy::Latest),
        "none" | "error" => Ok(ResetPolicy::Fail),
        _ => bail!(
            "auto.offset.reset: {text:?} is not earliest, latest or none; correct it, or set TENURE_RESET_POLICY"
        ),
    }
}
