//! A temporary status line on a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use crate::render::shown;

const BAR_WIDTH: u64 = 24;
const ERASE_LINE: &str = "\r\u{1b}[K";

/// A line on standard error that is erased when it is dropped. Nothing is written to a pipe or a file.
#[derive(Default)]
pub(crate) struct StatusLine {
    is_visible: bool,
}

impl StatusLine {
    pub(crate) fn show(&mut self, text: &str) {
        let mut terminal = io::stderr();
        if !terminal.is_terminal() {
            return;
        }

        // A line that wraps cannot be erased.
        let columns = rustix::termios::tcgetwinsize(&terminal).map_or(0, |size| size.ws_col);
        let text: String =
            shown(text).chars().take(columns.checked_sub(1).unwrap_or(79).into()).collect();
        self.is_visible = write!(terminal, "{ERASE_LINE}{text}").is_ok();
    }

    /// Shows `[######------] 2 of 4 what`.
    pub(crate) fn show_bar(&mut self, done: u64, total: u64, what: &str) {
        let filled = (done * BAR_WIDTH).checked_div(total).unwrap_or(BAR_WIDTH);
        let bar: String =
            (0..BAR_WIDTH).map(|cell| if cell < filled { '#' } else { '-' }).collect();
        self.show(&format!("[{bar}] {done} of {total} {what}"));
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if self.is_visible && write!(io::stderr(), "{ERASE_LINE}").is_err() {
            tracing::debug!("the terminal is closed");
        }
    }
}
