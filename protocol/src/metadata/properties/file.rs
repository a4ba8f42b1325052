//! Reads the text of a Java properties file, by the rules of `java.util.Properties`.

use super::Properties;

/// Blanks, as Java counts them.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// A `\u` without four hexadecimal digits, the only thing that Java refuses. The line is not quoted: it may hold a
/// password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} has \\u without four hexadecimal digits; write a backslash as \\\\")]
pub struct BadEscape {
    pub line: usize,
}

/// The properties in a text. If a name occurs twice, the last value counts.
pub fn parse(text: &str) -> Result<Properties, BadEscape> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS)).zip(1..);
    let mut properties = Properties::new();
    while let Some((first, line)) = lines.next() {
        if first.starts_with(['#', '!']) {
            continue;
        }
        let (mut whole, mut part) = (String::new(), first);
        while let Some(begun) = continued(part) {
            whole.push_str(begun);
            part = lines.next().map_or("", |(next, _)| next);
        }
        whole.push_str(part);
        if !whole.is_empty() {
            let (name, value) = split(&whole);
            let (name, value) = unescape(name).zip(unescape(value)).ok_or(BadEscape { line })?;
            properties.insert(name, value);
        }
    }
    Ok(properties)
}

/// A line without its last backslash, if that joins it to the next line.
fn continued(line: &str) -> Option<&str> {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    line.strip_suffix('\\').filter(|_| backslashes % 2 == 1)
}

/// The name ends at the first blank, `=` or `:` that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let ends_name = |character: char| {
        let ends = !is_escaped && (BLANKS.contains(&character) || ['=', ':'].contains(&character));
        is_escaped = !is_escaped && character == '\\';
        ends
    };
    let (name, rest) = line.split_at(line.find(ends_name).unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Option<String> {
    // Escapes stand for units of UTF-16, of which some characters need two.
    let (mut units, mut characters) = (Vec::new(), text.chars());
    while let Some(character) = characters.next() {
        let character = match (character == '\\').then(|| characters.next()).flatten() {
            Some('u') => {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + characters.next()?.to_digit(16)?))?;
                units.push(u16::try_from(unit).ok()?);
                continue;
            }
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            escaped => escaped.unwrap_or(character),
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<String> {
        parse(text).expect("valid").iter().map(|(name, value)| format!("{name}|{value}")).collect()
    }

    #[test]
    fn names_end_at_a_blank_a_colon_or_an_equals_sign() {
        assert_eq!(
            read("a=1\n  b : 2\nc 3\nd\t=\t=4 \ne\nf=x://h:1"),
            ["a|1", "b|2", "c|3", "d|=4 ", "e|", "f|x://h:1"]
        );
        assert_eq!(read("a=1\na=2"), ["a|2"]);
    }

    #[test]
    fn comments_fill_whole_lines_and_are_never_continued() {
        assert_eq!(read("# a=1\\\nb=2 # two\n\n  ! c=3\n"), ["b|2 # two"]);
    }

    #[test]
    fn lines_are_continued_whatever_ends_them() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "a=1,\\\n   2,\\\n#3\nb=c:\\\\\nc=4\\\n\nd=5\\".replace('\n', end);
            assert_eq!(read(&text), ["a|1,2,#3", "b|c:\\", "c|4", "d|5"], "{end:?}");
        }
    }

    #[test]
    fn escapes_are_replaced() {
        assert_eq!(read(r"a\ b\=c=\u00fc\ud83e\uddf1\t\:\q ö"), ["a b=c|ü🧱\t:q ö"]);
        assert_eq!(parse("a=1\nlog.dirs=c:\\users"), Err(BadEscape { line: 2 }));
    }
}
