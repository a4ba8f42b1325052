//! Appends the lines of the audit log to a file. If the file is moved away (rotated), the next write creates a new one.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::queue::{Destination, count_lost};

/// The path of the file.
#[derive(Debug)]
pub struct File(pub PathBuf);

impl Destination for File {
    const NAME: &'static str = "file";

    async fn write(&mut self, lines: &mut Vec<String>) {
        let count = lines.len();
        let text: String = lines.drain(..).map(|line| line + "\n").collect();
        if let Err(error) = append(&self.0, &text) {
            count_lost(count);
            tracing::error!(%error, path = %self.0.display(), "the audit log cannot be written");
        }
    }
}

/// Opens the file each time, since it may have been moved away.
fn append(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().create(true).append(true).open(path)?.write_all(text.as_bytes())
}
