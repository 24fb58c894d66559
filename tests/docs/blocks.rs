//! Every Rust block of the manual, each as a module. Tests inside the blocks run with this crate.

#![allow(dead_code, clippy::print_stdout, reason = "examples are not called, and may print")]

include!(concat!(env!("OUT_DIR"), "/blocks.rs"));
