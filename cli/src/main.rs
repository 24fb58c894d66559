//! The program `tenure`: serve, operate, demo.

mod client;
mod commands;
mod error;
mod files;
mod input;
mod log;
mod render;
mod signals;
mod sinks;
mod usage;

use std::process::ExitCode;

use crate::commands::Command;
use crate::error::exit;
use crate::render::complain;

/// With that of the C library, what a snapshot frees stays in pieces, and a node grows for a long time.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let cli = match usage::parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(error) => return usage::explain(&error),
    };
    tenure_coordinator::set_version(tenure_version::VERSION);
    let (log, queue) = log::start(&cli.command);
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            complain(format_args!("error: no runtime: {error}"));
            return ExitCode::from(exit::FAILED);
        }
    };
    let outcome = runtime.block_on(async {
        if matches!(cli.command, Command::Serve(_)) {
            drop(tokio::spawn(log.switch_when_asked()));
        }
        cli.command.run().await
    });
    // A read of standard input that is still waiting must not hold the end up.
    runtime.shutdown_background();
    if let Some(queue) = queue {
        queue.close(outcome.as_ref().map_or_else(|failure| failure.exit, |_| 0));
    }
    match outcome {
        Ok(code) => code,
        Err(failure) => {
            complain(format_args!("error: {}", failure.message));
            ExitCode::from(failure.exit)
        }
    }
}
