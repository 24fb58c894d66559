//! The fence as it is stored.

use redis::{FromRedisValue, RedisError, Value};
use tenure_model::Epoch;
use tenure_sdk::sink::{FenceRow, SinkError};

use crate::script::FIELDS;

/// Epoch as the fence stores it: text that compares as the number does.
pub(crate) fn epoch_text(epoch: Epoch) -> String {
    format!("{:020}", epoch.get())
}

/// The fence hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) row: FenceRow,
    /// Set by a write that stopped half-way.
    pub(crate) damaged: Option<String>,
}

impl Stored {
    /// Nothing: there is no fence.
    pub(crate) fn decode(value: Value) -> Result<Option<Self>, SinkError> {
        let fields = Vec::<Option<String>>::from_redis_value(value)
            .map_err(|error| differs(&RedisError::from(error).to_string()))?;
        let mut fields = <[Option<String>; FIELDS.len()]>::try_from(fields)
            .map_err(|fields| differs(&format!("{} fields", fields.len())))?;
        if fields[0].is_none() {
            return Ok(None);
        }
        let damaged = fields[5].take();
        let row = FenceRow::from_texts(std::array::from_fn(|at| fields[at].as_deref()))?;
        Ok(Some(Self { row, damaged }))
    }

    /// Refuses a fence whose last write stopped half-way.
    pub(crate) fn whole(self) -> Result<FenceRow, SinkError> {
        match &self.damaged {
            None => Ok(self.row),
            Some(text) => Err(damage(text)),
        }
    }
}

/// A write stopped half-way: nobody goes on by itself.
pub(crate) fn damage(text: &str) -> SinkError {
    SinkError::Misconfigured(format!(
        "a write stopped half-way and the offset has not moved: {text}; fix the data, then HDEL the fence's field \
         `damaged`"
    ))
}

fn differs(what: &str) -> SinkError {
    SinkError::Misconfigured(format!("the fence key holds something else: {what}"))
}
