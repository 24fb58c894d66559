//! Operator mistakes against real coordinator nodes.
