//! Suites that run the `tenure` program as an operator does.

mod operate;
mod program;
