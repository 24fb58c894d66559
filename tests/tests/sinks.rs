//! Suites for the sinks and the source. They share one server of each type.

mod conformance;
mod servers;
mod sink_check;
mod sink_http;
mod sink_kafka;
mod sink_mysql;
mod sink_object_store;
mod sink_redis;
mod when_not;
