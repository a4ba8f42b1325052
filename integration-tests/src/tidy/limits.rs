//! Compares tables in `docs/limits.md` with the constants of every `limits.rs`.
//!
//! A row has the form `| what | 16 MiB | \`crate::path::NAME\` |`. Constants can be compared if they are integer
//! arithmetic or a `Duration`. Not every constant needs a row. A test in `protocol` compares the table of
//! timers.

use super::RustFile;
use std::collections::BTreeMap;

/// The constants of all `limits.rs` by full path; durations in milliseconds.
pub fn from_code(files: &[RustFile]) -> BTreeMap<String, i128> {
    let mut found = BTreeMap::new();
    for file in files.iter().filter(|file| file.path.ends_with("/limits.rs") && file.crate_dir() != "integration-tests")
    {
        let module = module_path(&file.path);
        let mut local = BTreeMap::new();
        for (name, expression) in constants(&file.source.code, &file.source.text) {
            if let Some(number) = evaluate(&expression, &local) {
                found.insert(format!("{module}::{name}"), number);
                local.insert(name, number);
            }
        }
    }
    found
}

/// `log/src/batch/limits.rs` becomes `log::batch::limits`.
fn module_path(path: &str) -> String {
    let mut parts: Vec<&str> = path.trim_end_matches(".rs").split('/').filter(|part| *part != "src").collect();
    // The crate `client` re-exports the modules of this one.
    if parts.starts_with(&["client", "core"]) {
        parts.remove(1);
    }
    parts.join("::")
}

/// Name and expression of each `pub const` at the top level. `code` is the source with strings blanked out, and `text`
/// is the original.
fn constants(code: &str, text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("pub const ") {
        let Some(end) = code[at..].find(';').map(|offset| at + offset) else { continue };
        // Positions in `code` and `text` agree only if all characters have one byte.
        let item = if text.len() == code.len() { &text[at..end] } else { &code[at..end] };
        let (Some(colon), Some(equals)) = (item.find(':'), item.find(" = ")) else { continue };
        let name = item["pub const ".len()..colon].trim();
        if name.contains("fn ") {
            continue;
        }
        found.push((name.to_owned(), item[equals + 3..].split_whitespace().collect::<Vec<_>>().join(" ")));
    }
    found
}

/// A table in Markdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table<'a> {
    /// The cells of its first line.
    pub header: Vec<&'a str>,
    /// The cells of the other lines.
    pub rows: Vec<Vec<&'a str>>,
}

/// All tables of a document.
pub fn tables(text: &str) -> Vec<Table<'_>> {
    let mut found: Vec<Table<'_>> = Vec::new();
    let mut inside = false;
    for line in text.lines() {
        let Some(row) = line.strip_prefix('|').and_then(|line| line.strip_suffix('|')) else {
            inside = false;
            continue;
        };
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        match found.last_mut().filter(|_| inside) {
            Some(_) if cells[0].starts_with("---") => {}
            Some(table) => table.rows.push(cells),
            None => found.push(Table { header: cells, rows: Vec::new() }),
        }
        inside = true;
    }
    found
}

/// Rows that differ from the code.
pub fn differences(code: &BTreeMap<String, i128>, document: &str) -> Vec<String> {
    let mut found = Vec::new();
    for table in tables(document) {
        match (table.header[0], table.header.last()) {
            (_, Some(&"constant")) => found.extend(table.rows.iter().filter_map(|row| difference(code, row))),
            ("timer", _) => {}
            _ => found.push(format!("{:?}: nothing compares this table with the code", table.header)),
        }
    }
    found
}

fn difference(code: &BTreeMap<String, i128>, row: &[&str]) -> Option<String> {
    let [what, value, name] = row else { return Some(format!("{row:?}: not a text, a value and a constant")) };
    let name = name.trim_matches('`');
    let Some(known) = code.get(name) else { return Some(format!("{what}: there is no constant {name}")) };
    (number(value) != Some(*known)).then(|| format!("{what}: {value}, but {name} is {known}"))
}

/// Reads `1,000`, `30 s`, `16 MiB`, or `1/4` (one in four).
fn number(value: &str) -> Option<i128> {
    let value = value.strip_prefix("1/").unwrap_or(value);
    let (digits, unit) = value.split_once(' ').unwrap_or((value, ""));
    let scale = match unit {
        "" | "ms" | "bytes" => 1,
        "s" => 1_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => return None,
    };
    digits.replace(',', "").parse::<i128>().ok().map(|number| number * scale)
}

/// The value of an expression with integers, earlier constants and `Duration::from_*`. None for any other.
pub fn evaluate(expression: &str, known: &BTreeMap<String, i128>) -> Option<i128> {
    let mut parser = Parser { rest: expression, known };
    let value = parser.sum()?;
    parser.rest.trim().is_empty().then_some(value)
}

struct Parser<'a> {
    rest: &'a str,
    known: &'a BTreeMap<String, i128>,
}

impl Parser<'_> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        match self.rest.strip_prefix(token) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn sum(&mut self) -> Option<i128> {
        let mut value = self.product()?;
        loop {
            if self.eat("<<") {
                value = value.checked_shl(u32::try_from(self.product()?).ok()?)?;
            } else if self.eat("+") {
                value = value.checked_add(self.product()?)?;
            } else if self.eat("-") {
                value = value.checked_sub(self.product()?)?;
            } else {
                return Some(value);
            }
        }
    }

    fn product(&mut self) -> Option<i128> {
        let mut value = self.atom()?;
        loop {
            if self.eat("*") {
                value = value.checked_mul(self.atom()?)?;
            } else if self.eat("/") {
                value = value.checked_div(self.atom()?)?;
            } else if self.eat("as") {
                self.word();
            } else {
                return Some(value);
            }
        }
    }

    fn word(&mut self) -> String {
        self.rest = self.rest.trim_start();
        let end = self.rest.find(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':')).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        word.to_owned()
    }

    fn atom(&mut self) -> Option<i128> {
        if self.eat("(") {
            let value = self.sum()?;
            return self.eat(")").then_some(value);
        }
        if self.eat("-") {
            return self.atom().map(|value| -value);
        }
        let word = self.word();
        let word = word.trim_start_matches("std::time::").trim_start_matches("core::time::");
        if let Some(unit) = word.strip_prefix("Duration::from_") {
            let scale = match unit {
                "millis" => 1,
                "secs" => 1000,
                "mins" => 60_000,
                "hours" => 3_600_000,
                _ => return None,
            };
            return self.atom().map(|value| value * scale);
        }
        if let Some(value) = self.known.get(word) {
            return Some(*value);
        }
        let digits = word.replace('_', "");
        let digits = ["u8", "u16", "u32", "u64", "usize", "i32", "i64"]
            .iter()
            .find_map(|suffix| digits.strip_suffix(suffix))
            .unwrap_or(&digits);
        match digits.strip_prefix("0x") {
            Some(hex) => i128::from_str_radix(hex, 16).ok(),
            None => digits.parse().ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_are_evaluated() {
        let known = BTreeMap::from([("BASE".to_owned(), 10)]);
        let cases = [
            ("1024 * 1024 + 4096", 1_052_672),
            ("1 << 20", 1_048_576),
            ("Duration::from_secs(2 * 3)", 6000),
            ("BASE * 3", 30),
            ("64_000u64", 64_000),
            ("(2 + 3) * 4", 20),
            ("16 * 1024 as usize", 16_384),
        ];
        for (expression, value) in cases {
            assert_eq!(evaluate(expression, &known), Some(value), "{expression}");
        }
        assert_eq!(evaluate("\"text\"", &known), None);
        assert_eq!(evaluate("1.5", &known), None);
    }

    #[test]
    fn every_kind_of_difference_is_found() {
        let file = RustFile::new(
            "log/src/a/limits.rs",
            "//! x\n/// A.\npub const A: usize = 2 * 512;\npub const B: Duration = Duration::from_secs(2);\npub const C: u8 = 4;\npub const D: u8 = 1;\n",
        );
        let code = from_code(std::slice::from_ref(&file));
        assert_eq!(code["log::a::limits::A"], 1024);
        let good = "| what | at most | constant |\n|---|---|---|\n| a | 1 KiB | `log::a::limits::A` |\n| b | 2 s | `log::a::limits::B` |\n| c | 1/4 | `log::a::limits::C` |\n\n| timer | formula |\n|---|---|\n| t | 7 R |\n";
        assert_eq!(differences(&code, good), Vec::<String>::new());
        for (right, wrong) in
            [("1 KiB", "1 MiB"), ("2 s", "2 days"), ("::C`", "::E`"), ("| b | 2 s", "| 2 s"), ("| timer |", "| name |")]
        {
            assert_eq!(differences(&code, &good.replace(right, wrong)).len(), 1, "{wrong}");
        }
    }
}
