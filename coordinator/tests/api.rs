//! Tests of the gRPC and HTTP interfaces, against nodes in this process.

mod bad_input;
mod cluster_nodes;
mod common;
mod leases;
mod single_node;
mod three_nodes;
