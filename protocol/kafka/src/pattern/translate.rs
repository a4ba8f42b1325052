//! Rewrites the tokens of an RE2/J pattern for the `regex` crate. The result has no flags and no named classes: each
//! character or class becomes an explicit set, and each repetition a counted one.

use super::classes::{self, Set};
use super::{Options, PatternError, syntax};
use std::collections::BTreeSet;

/// The highest number in a counted repetition that RE2/J takes.
const REPEAT_MAX: u32 = 1_000;

type Read<T> = Result<T, PatternError>;

/// The flags that bear on whether a whole name matches. `U` only chooses among matches.
#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

struct Translator<'a> {
    rest: &'a str,
    options: Options,
    flags: Flags,
    /// The flags outside each open group.
    outer_flags: Vec<Flags>,
    group_names: BTreeSet<&'a str>,
}

/// A pattern for `regex` that matches the names which `text` matches from their first to their last character.
pub(super) fn whole_name(text: &str, options: Options) -> Read<String> {
    let (flags, outer_flags, group_names) = Default::default();
    let mut translator = Translator { rest: text, options, flags, outer_flags, group_names };
    let (mut translated, mut follows_repetition) = (String::new(), false);
    while let Some(c) = translator.next_char() {
        let repetition = translator.repetition(c)?;
        if repetition.is_some() && follows_repetition {
            return Err(syntax(format!("{c} follows another repetition")));
        }
        // RE2/J also refuses to repeat a brace that is a normal character.
        follows_repetition = repetition.is_some() || c == '{';
        translated += &repetition.map_or_else(|| translator.token(c), Ok)?;
        if translated.len() > options.program_bytes_max {
            return Err(PatternError::TooLarge(options.program_bytes_max));
        }
    }
    if !translator.outer_flags.is_empty() {
        return Err(syntax("a group is not closed"));
    }
    Ok(format!(r"\A(?:{translated})\z"))
}

impl<'a> Translator<'a> {
    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Skips `prefix` if it comes next.
    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Reads up to `end`, and skips that.
    fn until(&mut self, end: char) -> Read<&'a str> {
        let (text, rest) = self.rest.split_once(end).ok_or_else(|| syntax(format!("{end} is missing")))?;
        self.rest = rest;
        Ok(text)
    }

    /// The repetition that begins with `c`, if any does.
    fn repetition(&mut self, c: char) -> Read<Option<String>> {
        let counts = match c {
            '*' => Some("0,"),
            '+' => Some("1,"),
            '?' => Some("0,1"),
            '{' => self.counts()?,
            _ => None,
        };
        let Some(counts) = counts else { return Ok(None) };
        // A lazy repetition matches the same whole names as a greedy one.
        self.skip("?");
        Ok(Some(format!("{{{counts}}}")))
    }

    /// Reads the rest of `{2}`, `{2,}` or `{2,3}`. A brace followed by anything else is a literal character.
    fn counts(&mut self) -> Read<Option<&'a str>> {
        let length = self.rest.bytes().take_while(|c| c.is_ascii_digit() || *c == b',').count();
        let (counts, after) = self.rest.split_at(length);
        let (low, high) = counts.split_once(',').unwrap_or((counts, ""));
        let high = if high.is_empty() { low } else { high };
        let is_number = |text: &str| text == "0" || !(text.is_empty() || text.starts_with('0') || text.contains(','));
        let Some(rest) = after.strip_prefix('}').filter(|_| is_number(low) && is_number(high)) else { return Ok(None) };
        if !matches!((low.parse::<u32>(), high.parse::<u32>()), (Ok(low), Ok(high)) if low <= high && high <= REPEAT_MAX)
        {
            return Err(syntax(format!("{{{counts}}} is not a range of repetitions from 0 to {REPEAT_MAX}")));
        }
        self.rest = rest;
        Ok(Some(counts))
    }

    /// Translates what begins with `c` and is no repetition.
    fn token(&mut self, c: char) -> Read<String> {
        let fixed = match c {
            '(' => self.open_group()?,
            ')' => {
                self.flags = self.outer_flags.pop().ok_or_else(|| syntax("a group is closed that was not opened"))?;
                ")"
            }
            '|' => "|",
            '^' if self.flags.multi_line => "(?m:^)",
            '$' if self.flags.multi_line => "(?m:$)",
            '^' => r"\A",
            '$' => r"\z",
            '.' => {
                let excluded = if self.flags.dot_matches_newline { Set::empty() } else { classes::range('\n', '\n') };
                return Ok(self.written(inverted_if(true, excluded)));
            }
            '[' => return self.class().map(|set| self.written(set)),
            '\\' => return self.escape(),
            _ => return Ok(self.literal(c)),
        };
        Ok(fixed.to_owned())
    }

    fn written(&self, set: Set) -> String {
        classes::written(set, self.options.alphabet)
    }

    fn literal(&self, c: char) -> String {
        self.written(self.with_cases(classes::range(c, c)))
    }

    fn with_cases(&self, mut set: Set) -> Set {
        if self.flags.ignore_case {
            classes::add_other_cases(&mut set, self.options.alphabet);
        }
        set
    }

    /// Reads what follows an opening parenthesis. Flags alone, as in `(?i)`, open no group.
    fn open_group(&mut self) -> Read<&'static str> {
        let outer = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            let name = self.until('>')?;
            let is_valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            if !is_valid || !self.group_names.insert(name) {
                return Err(syntax(format!("{name:?} is not a valid name of a group, or is used twice")));
            }
        } else if self.skip("?") && self.read_flags()? == ')' {
            return Ok("");
        }
        self.outer_flags.push(outer);
        Ok("(?:")
    }

    /// Reads flags such as `i-s`. Returns the `:` or `)` that ends them.
    fn read_flags(&mut self) -> Read<char> {
        let (mut on, mut needs_flag) = (true, false);
        loop {
            let c = self.next_char();
            match c {
                Some('i') => self.flags.ignore_case = on,
                Some('m') => self.flags.multi_line = on,
                Some('s') => self.flags.dot_matches_newline = on,
                Some('U') => {}
                Some('-') if on => on = false,
                Some(end @ (':' | ')')) if !needs_flag => return Ok(end),
                _ => return Err(syntax("this kind of group is not supported")),
            }
            needs_flag = c == Some('-');
        }
    }

    /// Translates what follows a backslash outside a class.
    fn escape(&mut self) -> Read<String> {
        for (name, assertion) in [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")] {
            if self.skip(name) {
                return Ok(assertion.to_owned());
            }
        }
        if self.skip("Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            return Ok(quoted.chars().map(|c| self.literal(c)).collect());
        }
        match self.escaped_class()? {
            Some(set) => Ok(self.written(set)),
            None => self.escaped_char().map(|c| self.literal(c)),
        }
    }

    /// Reads the rest of `\w`, `\pL`, `\p{Lu}`, `\p{^Lu}` or their opposites, if one of them comes next.
    fn escaped_class(&mut self) -> Read<Option<Set>> {
        let Some(letter) = self.rest.chars().next().filter(|c| "dDsSwWpP".contains(*c)) else { return Ok(None) };
        self.next_char();
        if let Some(set) = classes::perl(letter.to_ascii_lowercase()) {
            return Ok(Some(inverted_if(letter.is_ascii_uppercase(), self.with_cases(set))));
        }
        let name = match self.next_char() {
            Some('{') => self.until('}')?.to_owned(),
            short => short.map(String::from).unwrap_or_default(),
        };
        let set = self.named_class(&name, classes::unicode)?;
        Ok(Some(inverted_if(letter == 'P', set)))
    }

    /// The class with this name, or its opposite if the name begins with `^`.
    fn named_class(&self, name: &str, find: fn(&str) -> Option<Set>) -> Read<Set> {
        let set = find(name.strip_prefix('^').unwrap_or(name));
        let set = set.ok_or_else(|| syntax(format!("there is no class named {name:?}")))?;
        Ok(inverted_if(name.starts_with('^'), self.with_cases(set)))
    }

    /// Reads the character that follows a backslash.
    fn escaped_char(&mut self) -> Read<char> {
        let unsupported = || syntax("an escape sequence is not supported");
        let code = |digits: &str, radix| {
            let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
            code.and_then(char::from_u32).ok_or_else(unsupported)
        };
        // One digit other than 0 would be a back reference.
        let octal = self.rest.bytes().take(3).take_while(|c| (b'0'..=b'7').contains(c)).count();
        if octal > 1 || self.rest.starts_with('0') {
            let (digits, rest) = self.rest.split_at(octal);
            self.rest = rest;
            return code(digits, 8);
        }
        match self.next_char().ok_or_else(unsupported)? {
            'x' if self.rest.starts_with('{') => code(&self.until('}')?[1..], 16),
            'x' => {
                let (digits, rest) = self.rest.split_at_checked(2).ok_or_else(unsupported)?;
                self.rest = rest;
                code(digits, 16)
            }
            'a' => Ok('\x07'),
            'f' => Ok('\x0c'),
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            'v' => Ok('\x0b'),
            c if c.is_ascii_alphanumeric() => Err(unsupported()),
            c => Ok(c),
        }
    }

    /// Reads a class after its opening bracket. A closing bracket in the first place is a member.
    fn class(&mut self) -> Read<Set> {
        let is_inverted = self.skip("^");
        let mut set = self.class_member()?;
        while !self.skip("]") {
            set.union(&self.class_member()?);
        }
        Ok(inverted_if(is_inverted, set))
    }

    /// Reads a named class, a range or a character within a class.
    fn class_member(&mut self) -> Read<Set> {
        let before = self.rest;
        if let Some((name, rest)) = before.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
            self.rest = rest;
            return self.named_class(name, classes::posix);
        }
        if self.skip("\\")
            && let Some(set) = self.escaped_class()?
        {
            return Ok(set);
        }
        self.rest = before;
        let low = self.class_char()?;
        let high = if !self.rest.starts_with("-]") && self.skip("-") { self.class_char()? } else { low };
        if high < low {
            return Err(syntax(format!("{low}-{high} is not a range of characters")));
        }
        Ok(self.with_cases(classes::range(low, high)))
    }

    fn class_char(&mut self) -> Read<char> {
        match self.next_char() {
            Some('\\') => self.escaped_char(),
            Some(c) => Ok(c),
            None => Err(syntax("a class is not closed")),
        }
    }
}

fn inverted_if(is_inverted: bool, mut set: Set) -> Set {
    if is_inverted {
        set.negate();
    }
    set
}
