//! Repeats a command for `--watch`.

use std::io::IsTerminal as _;
use std::time::Duration;

use crate::error::Failure;
use crate::render::try_line;

/// Between two looks of `--watch`.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// Looks once; to `watch`, every 2 s until nobody reads it any more. A terminal shows the newest look alone.
pub(crate) async fn repeat<L: Future<Output = Result<(), Failure>>>(
    watch: bool,
    look: impl Fn() -> L,
) -> Result<(), Failure> {
    loop {
        look().await?;
        if !watch {
            return Ok(());
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
        let clear = if std::io::stdout().is_terminal() { "\u{1b}[H\u{1b}[2J" } else { "" };
        if !try_line(clear) {
            return Ok(());
        }
    }
}
