//! Suites that run the `tenure` program as an operator does.

mod demo;
mod operate;
mod program;
