//! Writes the `seawall` command that does the same as an action. A shell hands each value to the program unchanged, and the program
//! never takes one for an option, whatever it contains. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::fmt::Display;

#[derive(Debug, Clone, Default)]
pub(super) struct Command {
    /// Such as `topic create`.
    verb: String,
    arguments: Vec<String>,
    options: Vec<String>,
    stdin: Option<String>,
}

impl Command {
    pub(super) fn new(verb: impl Into<String>) -> Self {
        Self { verb: verb.into(), ..Self::default() }
    }

    pub(super) fn argument(mut self, value: impl Display) -> Self {
        self.arguments.push(value.to_string());
        self
    }

    pub(super) fn flag(mut self, name: &str, is_set: bool) -> Self {
        self.options.extend(is_set.then(|| format!("--{name}")));
        self
    }

    pub(super) fn option(mut self, name: &str, value: impl Display) -> Self {
        match value.to_string() {
            value if value.starts_with('-') => self.options.push(format!("--{name}={value}")),
            value => self.options.extend([format!("--{name}"), value]),
        }
        self
    }

    /// Gives the option once for each value.
    pub(super) fn options(self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value))
    }

    /// Gives the option once for each pair, as `KEY=VALUE`.
    pub(super) fn pairs(self, name: &str, pairs: &[(String, String)]) -> Self {
        self.options(name, pairs.iter().map(|(key, value)| format!("{key}={value}")))
    }

    pub(super) fn stdin(self, text: &str) -> Self {
        Self { stdin: Some(text.to_owned()), ..self }
    }

    /// The line for a shell. `connection` has the options that name the cluster and the user.
    pub(super) fn line(&self, connection: &[String]) -> String {
        let (options, end) = (self.options.iter().chain(connection), "--".to_owned());
        let words: Vec<&String> = match self.arguments.iter().any(|argument| argument.starts_with('-')) {
            true => options.chain([&end]).chain(&self.arguments).collect(),
            false => self.arguments.iter().chain(options).collect(),
        };
        if words.iter().copied().chain(&self.stdin).any(|word| word.contains('\0')) {
            return "# No command does this, because a shell cannot pass on a zero byte.".to_owned();
        }
        let pipe = self.stdin.as_ref().map(|text| format!("printf %s {} | ", quoted(text))).unwrap_or_default();
        words.into_iter().fold(format!("{pipe}seawall {}", self.verb), |line, word| line + " " + &quoted(word))
    }
}

/// Whether a terminal would act on the character, or a reader would not see it or what it does to the text around it.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn quoted(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_-./:,@%+=".contains(character);
    // zsh replaces a word that begins with an equals sign.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.chars().any(is_hidden) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let escaped = |character: char| match character {
        '\n' => r"\n".to_owned(),
        _ if is_hidden(character) || r"'\!".contains(character) => {
            character.to_string().bytes().map(|byte| format!("\\{byte:03o}")).collect()
        }
        _ => character.to_string(),
    };
    format!("$'{}'", word.chars().map(escaped).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `seawall` gets on stdin and as arguments when bash runs the line.
    fn received(line: &str) -> Vec<String> {
        let script = format!("seawall() {{ cat; printf '\\0%s' \"$@\"; }}; {line}");
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().split('\0').map(str::to_owned).collect()
    }

    #[test]
    fn a_shell_passes_on_every_value_unchanged() {
        let plain = ["a b", "", "it's", "$(echo x)", "`echo x`", "*", "~", "{a,b}", "a;b", "#", "\\", "é", "=ls", "%s"];
        for value in plain.into_iter().chain(["a\n'b'\\n!\n", "\u{1b}[2J7", "\u{202e}txt"]) {
            let line = Command::new("produce").argument(value).option("key", value).stdin(value).line(&[]);
            assert_eq!(received(&line), [value, "produce", value, "--key", value], "{line}");
            assert!(!line.chars().any(is_hidden), "{line}");
        }
    }

    #[test]
    fn a_value_is_never_taken_for_an_option() {
        let reset =
            |group| Command::new("group reset-offsets").argument(group).option("to", "-2h").flag("execute", true);
        let connection = ["-b".to_owned(), "b:1".to_owned()];
        assert_eq!(reset("g").line(&connection), "seawall group reset-offsets g --to=-2h --execute -b b:1");
        assert_eq!(reset("--yes").line(&connection), "seawall group reset-offsets --to=-2h --execute -b b:1 -- --yes");
    }

    #[test]
    fn a_name_that_a_shell_would_cut_short_gets_no_command() {
        assert!(Command::new("group delete").argument("billing\0old").line(&[]).starts_with("# No command"));
    }
}
