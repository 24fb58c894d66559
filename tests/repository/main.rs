//! The structure and the scripts of the source tree.

mod changes;
mod default_members;
mod dependencies;
mod features;
mod layering;
mod protections;
mod try_script;
