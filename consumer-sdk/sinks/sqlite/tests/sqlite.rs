//! Tests of the SQLite sink through its public API.

mod conformance;
mod external;
mod letters;
mod sink;
