//! Tests of the gRPC and HTTP interfaces, against nodes in this process.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod bad_input;
mod cluster_nodes;
mod common;
mod feature_level;
mod leases;
mod single_node;
mod three_nodes;
