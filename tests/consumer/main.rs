//! `Consumer` on real coordinators and Kafka, through handoffs, suspensions, kills and outages.

mod chaos;
mod handoff;
mod lifecycle;
mod outages;
mod servers;
mod zombie;

const WORKER: &str = env!("CARGO_BIN_EXE_zombie-worker");
