//! Suites that check the source tree and the manual.

mod docs;
mod layering;
mod scripts;
