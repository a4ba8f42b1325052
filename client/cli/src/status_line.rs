//! A progress line on the terminal, which each update overwrites. Nothing is written if stderr is a file or a pipe.

use std::io::{IsTerminal, Write};

/// The line is removed when this is dropped.
#[derive(Debug)]
pub struct StatusLine {
    visible: bool,
}

#[allow(clippy::new_without_default, reason = "it looks at the terminal")]
impl StatusLine {
    /// An empty line.
    pub fn new() -> Self {
        Self { visible: std::io::stderr().is_terminal() }
    }

    /// Replaces the text. What does not fit in one line is cut off.
    pub fn show(&self, text: &str) {
        if self.visible {
            // Return, erase the line, and do not wrap the text.
            let _ = write!(std::io::stderr(), "\r\x1b[K\x1b[?7l{text}\x1b[?7h");
        }
    }

    /// Removes the text, so that something else can be printed.
    pub(super) fn clear(&self) {
        self.show("");
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.clear();
    }
}
