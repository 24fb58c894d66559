//! The service of docs/tutorials/rust.md.

include!(concat!(env!("OUT_DIR"), "/docs_tutorials_rust_md_0.rs"));
