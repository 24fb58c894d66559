//! Runs the worker, the combiner and the fence writer against a modelled PostgreSQL, in virtual time.
//!
//! A run is determined by its seed. `TENURE_SEEDS` sets their number.

mod application;
mod controls;
mod database;
mod driver;
mod keys;
mod locks;
mod markers;
mod scenarios;
mod steps;
mod turns;
mod world;
