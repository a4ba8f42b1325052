//! Rules that make a user's name of a certificate's subject: Kafka's `ssl.principal.mapping.rules`.

use crate::limits::{MAPPING_PROGRAM_BYTES_MAX, PRINCIPAL_BYTES_MAX};
use crate::principal::Principal;
use regex::{Captures, Regex, RegexBuilder};
use std::str::FromStr;

/// The rules of a listener, in order. The first one that fits a subject counts.
#[derive(Debug, Clone)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    /// The subject is the name.
    Default,
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: Vec<Part>,
        case: Case,
    },
}

/// A part of a replacement.
#[derive(Debug, Clone)]
enum Part {
    Text(String),
    /// What a group of the pattern has matched.
    Group(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Same,
    Lower,
    Upper,
}

/// Why rules, or a certificate under them, cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// The text is no list of rules.
    #[error("{rule:?} is neither DEFAULT nor RULE:PATTERN/REPLACEMENT/ with an optional L or U at the end")]
    Form {
        /// From the faulty rule on.
        rule: String,
    },
    /// The pattern is no regular expression that is supported.
    #[error("the pattern {pattern:?} cannot be used: {reason}")]
    Pattern { pattern: String, reason: String },
    /// A dollar sign in the replacement is not followed by the number of a group.
    #[error("the replacement {replacement:?} has a $ without a number: write \\$ if it belongs to the name")]
    Group { replacement: String },
    #[error("no mapping rule matches the certificate of {subject:?}")]
    NoRule { subject: String },
    /// The rules leave nothing, or too much.
    #[error("the certificate of {subject:?} maps to a name of {bytes} bytes; 1 to {PRINCIPAL_BYTES_MAX} are allowed")]
    Length { subject: String, bytes: usize },
}

impl Default for MappingRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl MappingRules {
    /// The user whom a certificate with this subject names.
    pub fn user(&self, subject: &str) -> Result<Principal, MappingError> {
        let name = self.0.iter().find_map(|rule| rule.apply(subject));
        let name = name.ok_or_else(|| MappingError::NoRule { subject: subject.to_owned() })?;
        if name.is_empty() || name.len() > PRINCIPAL_BYTES_MAX {
            return Err(MappingError::Length { subject: subject.to_owned(), bytes: name.len() });
        }
        Ok(Principal::user(&name))
    }
}

impl FromStr for MappingRules {
    type Err = MappingError;

    fn from_str(text: &str) -> Result<Self, MappingError> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let wrong = || MappingError::Form { rule: rest.to_owned() };
            let (rule, behind) = match rest.strip_prefix("RULE:") {
                Some(rule) => replacing(rule, wrong)?,
                None => (Rule::Default, rest.strip_prefix("DEFAULT").ok_or_else(wrong)?),
            };
            rules.push(rule);
            let behind = behind.trim_start();
            rest = match behind.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if behind.is_empty() => behind,
                None => return Err(wrong()),
            };
        }
        Ok(Self(rules))
    }
}

/// Reads a rule behind `RULE:`, and returns what follows it.
fn replacing(text: &str, wrong: impl Fn() -> MappingError) -> Result<(Rule, &str), MappingError> {
    let (pattern, rest) = until_slash(text).ok_or_else(&wrong)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(&wrong)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, &rest[1..]),
        Some(b'U') => (Case::Upper, &rest[1..]),
        _ => (Case::Same, rest),
    };
    let compiled = compile(pattern, pattern)?;
    let replacement = parts(replacement, compiled.captures_len() - 1)?;
    let whole = compile(&format!("^(?:{pattern})$"), pattern)?;
    Ok((Rule::Replace { whole, pattern: compiled, replacement, case }, rest))
}

/// Splits at the first slash that has no backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let slash = text.char_indices().find(|(_, c)| {
        let was_escaped = is_escaped;
        is_escaped = *c == '\\' && !was_escaped;
        *c == '/' && !was_escaped
    });
    slash.map(|(at, _)| (&text[..at], &text[at + 1..]))
}

fn compile(pattern: &str, shown: &str) -> Result<Regex, MappingError> {
    let built = RegexBuilder::new(&ascii_classes(pattern)).size_limit(MAPPING_PROGRAM_BYTES_MAX).build();
    built.map_err(|error| MappingError::Pattern { pattern: shown.to_owned(), reason: error.to_string() })
}

/// Spells out `\w` and the like: in Java they mean ASCII characters only.
fn ascii_classes(pattern: &str) -> String {
    let (mut written, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        let escaped = if c == '\\' { chars.next() } else { None };
        match escaped {
            Some('w') => written.push_str("[0-9A-Za-z_]"),
            Some('W') => written.push_str("[^0-9A-Za-z_]"),
            Some('d') => written.push_str("[0-9]"),
            Some('D') => written.push_str("[^0-9]"),
            Some('s') => written.push_str(r"[\t\n\x0B\f\r ]"),
            Some('S') => written.push_str(r"[^\t\n\x0B\f\r ]"),
            Some('b') => written.push_str(r"(?-u:\b)"),
            Some(other) => written.extend(['\\', other]),
            None => written.push(c),
        }
    }
    written
}

/// Reads a replacement as Kafka does: `$1` is a group if there is one, and a backslash makes the next character a normal one.
fn parts(replacement: &str, groups: usize) -> Result<Vec<Part>, MappingError> {
    let (mut parts, mut text) = (Vec::new(), String::new());
    let mut chars = replacement.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.extend(chars.next()),
            '$' => {
                let digit = |c: &char| c.to_digit(10).map(|digit| digit as usize);
                let wrong = || MappingError::Group { replacement: replacement.to_owned() };
                let mut group = chars.peek().and_then(digit).ok_or_else(wrong)?;
                if group > groups {
                    text.push(c);
                    continue;
                }
                chars.next();
                // Further digits belong to the number as long as there is such a group.
                while let Some(next) = chars.peek().and_then(digit).map(|digit| group * 10 + digit)
                    && next <= groups
                {
                    group = next;
                    chars.next();
                }
                parts.extend([Part::Text(std::mem::take(&mut text)), Part::Group(group)]);
            }
            other => text.push(other),
        }
    }
    parts.push(Part::Text(text));
    Ok(parts)
}

/// Replaces every match as Java does. Unlike the regex crate, Java allows an empty match directly after the previous
/// match.
fn replace_all(pattern: &Regex, subject: &str, replace: impl Fn(&Captures<'_>, &mut String)) -> String {
    let (mut written, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(captures) = pattern.captures_at(subject, from) {
        let found = captures.get_match();
        written.push_str(&subject[copied..found.start()]);
        replace(&captures, &mut written);
        copied = found.end();
        let next = subject[found.end()..].chars().next().map_or(1, char::len_utf8);
        from = if found.is_empty() { found.end() + next } else { found.end() };
        if from > subject.len() {
            break;
        }
    }
    written + &subject[copied..]
}

impl Rule {
    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace { whole, pattern, replacement, case } = self else { return Some(subject.to_owned()) };
        if !whole.is_match(subject) {
            return None;
        }
        let replaced = replace_all(pattern, subject, |captures, written| {
            for part in replacement {
                match part {
                    Part::Text(text) => written.push_str(text),
                    Part::Group(group) => written.push_str(captures.get(*group).map_or("", |found| found.as_str())),
                }
            }
        });
        Some(match case {
            Case::Same => replaced,
            Case::Lower => replaced.to_lowercase(),
            Case::Upper => replaced.to_uppercase(),
        })
    }
}
