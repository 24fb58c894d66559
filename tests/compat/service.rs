//! A service that compiles unchanged against every release.
//!
//! The tests run it in their own process, and `tests/compat/build-release` builds it against earlier releases. If it
//! stops compiling, fix the SDK and leave these files alone.

mod consume;
mod fence;

use tenure_sdk::sink::BoxError;

/// Runs one command and returns its output.
pub(crate) fn run(arguments: &[String]) -> Result<String, BoxError> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["consume", coordinators, directory, name, ttl_ms, record_count, metadata_bytes] => {
            let worker = consume::Worker {
                coordinators: coordinators.split(',').map(str::to_owned).collect(),
                directory: directory.into(),
                name: name.to_owned(),
                ttl_ms: ttl_ms.parse()?,
                record_count: record_count.parse()?,
                metadata_bytes: metadata_bytes.parse()?,
            };
            runtime.block_on(consume::run(worker))?;
        }
        ["fence", sink, address, epoch, next] => {
            return runtime.block_on(fence::run(sink, address, epoch.parse()?, next.parse()?));
        }
        ["descriptors", file] => std::fs::write(file, tenure_proto::DESCRIPTORS)?,
        _ => return Err(format!("unknown command: {arguments:?}").into()),
    }
    Ok(String::new())
}
