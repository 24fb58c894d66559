//! The structure and the scripts of the source tree.

mod layering;
mod protections;
mod try_script;
