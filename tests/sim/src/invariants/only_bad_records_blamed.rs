//! Only the record that a handler fails on is named or becomes a dead letter, and a batch shrinks after an outage.

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug)]
pub struct OnlyBadRecordsBlamed;

impl Property for OnlyBadRecordsBlamed {
    fn name(&self) -> &'static str {
        "only_bad_records_blamed"
    }

    fn look(&mut self, fact: &Fact<'_>, _view: View<'_>) -> Result<(), String> {
        match *fact {
            Fact::Blamed { partition, record, bad } if bad != Some(record) => {
                Err(format!("record {record} of {partition} is blamed, but the bad one is {bad:?}"))
            }
            Fact::Retried { partition, failed_len, len } if len > 1 && len >= failed_len => {
                Err(format!("{partition} retries {len} records after {failed_len} failed"))
            }
            _ => Ok(()),
        }
    }
}
