//! The service of docs/tutorial.md, with its slow step.

#![allow(clippy::print_stdout, reason = "the tutorial waits for this output")]

include!(concat!(env!("OUT_DIR"), "/docs_tutorial_md_1.rs"));
