//! Sends the rows of `tenure_outbox` to Kafka.

mod driver;
mod kafka;
mod machine;
mod pace;
pub(crate) mod placement;
#[cfg(test)]
mod simulation;
mod standby;
pub(crate) mod table;

pub(crate) use self::driver::Driver;
pub(crate) use self::kafka::Output;
