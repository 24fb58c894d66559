//! The service of docs/tutorial.md.

include!(concat!(env!("OUT_DIR"), "/docs_tutorial_md_0.rs"));
