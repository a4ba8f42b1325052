//! Regular expressions as Kafka's brokers read them: the syntax of RE2/J, matched against a whole name.
//!
//! `translate` rewrites the pattern token by token and builds no syntax tree. The libraries do the rest: `regex` parses groups,
//! alternatives and repetitions and does the matching, and `regex-syntax` supplies Unicode classes, case folding and set operations.
//!
//! The tokens have to be read here because the two dialects split the same text differently, so the differences cannot be repaired in
//! the syntax tree of `regex-syntax`:
//!
//! | Pattern | RE2/J | `regex-syntax` |
//! |---|---|---|
//! | `\Qa.b\E` | the text `a.b` | an error |
//! | `a{`, `a{,2}` | the brace is an ordinary character | an error |
//! | `[a[b]` | one of `a`, `[` and `b` | an error: it reads a nested class |
//! | `[a&&b]` | one of `a`, `&` and `b` | the intersection of two classes |
//! | `\<` | the character `<` | the start of a word |
//! | `a**`, `a{1001}` | an error | accepted |
//!
//! Finding these places takes a scanner that knows RE2/J's escapes, classes and repetitions, and that is what `translate` is. With the
//! library's parser in its place, a subscription could match other topics than it does under Kafka.

mod classes;
mod translate;

use regex::bytes::{Regex, RegexBuilder};

/// The characters that names can consist of. Classes such as `\pL` are far smaller within ASCII.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alphabet {
    /// For names of topics.
    Ascii,
    /// For any text.
    Unicode,
}

/// What a pattern is for, and what it may cost.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The characters of the names that it is matched against.
    pub alphabet: Alphabet,
    /// The longest text of a pattern, in bytes.
    pub text_bytes_max: usize,
    /// The most memory for a compiled pattern, in bytes.
    pub program_bytes_max: usize,
}

/// Why a pattern is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("the expression has {bytes} bytes, at most {limit} are allowed")]
    TooLong {
        bytes: usize,
        /// [`Options::text_bytes_max`].
        limit: usize,
    },
    /// It exceeds [`Options::program_bytes_max`].
    #[error("the compiled expression would take more than {0} bytes")]
    TooLarge(usize),
    /// It is not in the syntax of RE2/J, or too deeply nested.
    #[error("{0}")]
    Syntax(String),
}

/// A pattern that is ready to match.
#[derive(Debug)]
pub struct Pattern(Regex);

impl Pattern {
    pub fn new(text: &str, options: Options) -> Result<Self, PatternError> {
        if text.len() > options.text_bytes_max {
            return Err(PatternError::TooLong { bytes: text.len(), limit: options.text_bytes_max });
        }
        let translated = translate::whole_name(text, options)?;
        let built = RegexBuilder::new(&translated).size_limit(options.program_bytes_max).build();
        built.map(Self).map_err(|error| match error {
            regex::Error::CompiledTooBig(limit) => PatternError::TooLarge(limit),
            // The last line gives the reason. The others quote the translation, which the client has never seen.
            other => syntax(other.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ")),
        })
    }

    /// Whether it matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

fn syntax(reason: impl Into<String>) -> PatternError {
    PatternError::Syntax(reason.into())
}

#[cfg(test)]
mod tests;
