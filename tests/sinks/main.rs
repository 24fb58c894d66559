//! The fenced sinks and the SQL fence on real servers.

mod check;
mod conformance;
mod http;
mod kafka;
mod languages;
mod mysql;
mod object_store;
mod redis;
mod secured;
mod when_not;
