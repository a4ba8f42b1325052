//! How commands print: tables for people, JSON for programs. The output is the same on a terminal and in a pipe.

use super::exit::{Exit, Failure};
use super::views;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Display;
use std::io::{IsTerminal, Write};
use transport::{err, errln};

/// The format of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Text and tables.
    Table,
    /// A JSON document.
    Json,
}

/// Prints to stdout.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    format: Format,
}

impl Output {
    /// Prints in this format.
    pub fn new(format: Format) -> Self {
        Self { format }
    }

    /// Whether the output is JSON.
    pub fn is_json(self) -> bool {
        self.format == Format::Json
    }

    /// Prints a view as JSON with sorted keys, or prints the text, as the format says.
    pub fn show(self, view: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        match self.format {
            Format::Json => print_text(&format!("{:#}", views::to_json(view))),
            Format::Table => print_text(&printable_lines(&text())),
        }
    }

    /// Like [`Output::show`], for a document that is JSON already.
    pub fn print(self, json: &Value, text: impl FnOnce() -> String) -> Result<(), Failure> {
        self.show(json, text)
    }
}

/// Prints text to stdout, ending in exactly one line break.
pub(super) fn print_text(text: &str) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{}", text.trim_end())?;
    out.flush()?;
    Ok(())
}

/// A table with a head in capitals.
pub(super) fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    columns(head.iter().map(|name| name.to_uppercase()).collect(), rows.collect())
}

/// Text with its control characters escaped. Any client can choose the name of a group, and must not command the operator's terminal.
pub(super) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character.is_control() {
            true => shown.extend(character.escape_default()),
            false => shown.push(character),
        }
    }
    shown
}

/// Like [`printable`], for a whole message: its line breaks stay.
pub(super) fn printable_lines(text: &str) -> String {
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// Rows in aligned columns, those of numbers to the right. Each row has a cell for each name in the head.
pub fn columns(head: Vec<String>, rows: Vec<Vec<String>>) -> String {
    let is_number = |row: &Vec<String>, at: usize| row[at] == "unknown" || row[at].bytes().all(|b| b.is_ascii_digit());
    let right: Vec<bool> = (0..head.len()).map(|at| rows.iter().all(|row| is_number(row, at))).collect();
    let mut lines = [vec![head], rows].concat();
    lines.iter_mut().flatten().for_each(|cell| *cell = printable(cell));
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..right.len()).map(width).collect();
    let aligned = |line: &Vec<String>| {
        let cells = line.iter().zip(&widths).zip(&right);
        let cells = cells.map(|((cell, width), right)| match right {
            true => format!("{cell:>width$}"),
            false => format!("{cell:<width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    lines.iter().map(aligned).collect::<Vec<_>>().join("\n")
}

/// The cells of a row of a table.
pub fn cells(values: &[&dyn Display]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

/// A number of bytes, such as `1.50 MiB`.
pub fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut scaled = (bytes as f64, "B");
    for unit in units {
        if scaled.0 >= 1_024.0 {
            scaled = (scaled.0 / 1_024.0, unit);
        }
    }
    if bytes < 1_024 { format!("{bytes} B") } else { format!("{:.2} {}", scaled.0, scaled.1) }
}

/// A time in seconds, such as `0.8 s`, or `unknown`.
pub(super) fn seconds(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds:.1} s"))
}

/// `1 partition`, `2 partitions`.
pub fn counted(count: impl Display, what: &str) -> String {
    let count = count.to_string();
    format!("{count} {what}{}", if count == "1" { "" } else { "s" })
}

/// `key: value` lines, aligned.
pub fn facts(lines: &[(&str, String)]) -> String {
    let width = lines.iter().map(|(key, _)| key.len()).max().unwrap_or(0) + 1;
    lines.iter().map(|(key, value)| format!("{:width$}  {value}\n", format!("{key}:"))).collect()
}

/// Broker ids as `1,2,3`; `-` if there are none.
pub(super) fn ids(list: &[u32]) -> String {
    if list.is_empty() { "-".to_owned() } else { list.iter().map(u32::to_string).collect::<Vec<_>>().join(",") }
}

/// The id of a node, or `none`.
pub(super) fn id(id: Option<u32>) -> String {
    id.map_or_else(|| "none".to_owned(), |id| id.to_string())
}

/// A number, or `unknown`.
pub(super) fn known(number: Option<u64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

/// Prints the plan and asks for a confirmation, unless `yes` was given or no person sits at a terminal. Fails if the answer is no.
pub fn confirm(plan: &str, yes: bool) -> Result<(), Failure> {
    errln!("{}", printable_lines(plan));
    if yes || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(());
    }
    err!("Continue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, "not confirmed; nothing was done"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_blanks() {
        let text = table(&["name", "n"], [cells(&[&"a", &5]), cells(&[&"bcd", &10])].into_iter());
        assert_eq!(text, "NAME   N\na      5\nbcd   10");
        assert_eq!(columns(vec!["P50 ms".into(), String::new()], vec![cells(&[&"0.5", &"ok"])]), "P50 ms\n0.5     ok");
        assert_eq!(facts(&[("a", "1".into()), ("long", "2".into())]), "a:     1\nlong:  2\n");
    }

    #[test]
    fn a_cell_can_neither_begin_a_line_nor_command_the_terminal() {
        let text = table(&["name", "n"], [cells(&[&"é\n\u{1b}[2J", &5])].into_iter());
        assert_eq!(text, "NAME          N\né\\n\\u{1b}[2J  5");
    }

    #[test]
    fn a_message_keeps_its_lines_but_cannot_command_the_terminal() {
        assert_eq!(printable_lines("group a\u{1b}[2J\r\nis \\n\n"), "group a\\u{1b}[2J\\r\nis \\n\n");
    }

    #[test]
    fn sizes_have_a_unit_that_fits() {
        assert_eq!(
            [0, 1_023, 1_024, 1_572_864, 5 << 40].map(size),
            ["0 B", "1023 B", "1.00 KiB", "1.50 MiB", "5.00 TiB"]
        );
    }
}
