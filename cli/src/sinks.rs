//! Opens and checks the sinks that users name by URL.

pub(crate) mod check;
mod database;
pub(crate) mod home;
mod kafka;
mod keywords;
#[cfg(feature = "sink-mysql")]
mod mysql;
mod postgres;
mod query;
#[cfg(feature = "sink-redis")]
mod redis;
mod report;
mod sqlite;
#[cfg(feature = "sink-object-store")]
pub(crate) mod store;
pub(crate) mod stored;
mod trial;
mod url;

pub(crate) use self::database::Database;
pub(crate) use self::postgres::words;
pub(crate) use self::url::SinkUrl;

/// What to do about a sink whose driver is a feature that this build was made without.
#[cfg(not(all(feature = "sink-mysql", feature = "sink-redis", feature = "sink-object-store")))]
pub(crate) fn without_driver(sink: &str, feature: &str) -> crate::error::Failure {
    crate::error::Failure::usage(format!(
        "this build has no driver for {sink}\n\
         next: build the program with `cargo build --release -p tenure-cli --features {feature}`"
    ))
}

/// An error with those of its causes that its own text omits.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
