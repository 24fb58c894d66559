//! The structure and the scripts of the source tree.

mod layering;
mod try_script;
