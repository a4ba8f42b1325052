//! How commands print results: tables for people, JSON for programs.

use client::cli::{Format, columns};
use serde::Serialize;
use transport::outln;

pub(crate) fn print<T: Serialize + ?Sized>(result: &T, output: Format, text: impl FnOnce() -> String) {
    match output {
        Format::Json => outln!("{}", serde_json::to_string_pretty(result).expect("texts and numbers are JSON")),
        Format::Table => outln!("{}", text()),
    }
}

/// A table without lines between its cells.
pub(crate) fn table<R: Into<Vec<String>>>(head: &[&str], rows: impl Iterator<Item = R>) -> String {
    columns(head.iter().map(ToString::to_string).collect(), rows.map(Into::into).collect())
}
