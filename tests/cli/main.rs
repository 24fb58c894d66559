//! The program `tenure`, as an operator runs it.

mod mistakes;
mod operate;
mod program;
