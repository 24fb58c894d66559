//! The types with which an application describes and runs a service.

pub(crate) mod dead_letters;
pub(crate) mod handler;
pub(crate) mod message;
pub(crate) mod metrics;
pub(crate) mod probes;
pub(crate) mod service;
pub(crate) mod topic;
