//! Connections and typed calls to a cluster.

mod cluster;
pub(crate) mod connect;
pub(crate) mod contexts;
pub(crate) mod handshake;
pub(crate) mod home;
pub(crate) mod intent;
pub(crate) mod kafka;
pub(crate) mod lookup;
pub(crate) mod metadata;
pub(crate) mod operator;
pub(crate) mod problems;
pub(crate) mod reset;
mod services;
pub(crate) mod silence;
pub(crate) mod survey;

pub(crate) use cluster::{Cluster, QueryArgs, request_id};
pub(crate) use connect::ConnectArgs;
pub(crate) use services::{Letters, Nodes, Offsets, Operator, Ownership, Service, call};
