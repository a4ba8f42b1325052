//! The format language of `consume --format`, a subset of rpk's. Mistakes are found when the format is read.

use client_core::consumer::ConsumerRecord;
use std::io::{self, Write};

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    /// One of [`FIELDS`].
    Field(char),
}

/// The letters that stand for parts of a record.
const FIELDS: &str = "vktpodehVKT";

/// How to print a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordFormat(Vec<Piece>);

/// The format language, for `--help`.
pub const LANGUAGE: &str = "\
Format of a record (--format), '%v\\n' by default:
  %v value   %k key   %t topic   %V %K %T their lengths in bytes   %h headers as key=value,...
  %p partition   %o offset   %e leader epoch   %d timestamp in ms since 1970   %% a percent sign
  \\n newline   \\t tab   \\r return   \\0 zero byte   \\xHH any byte   \\\\ a backslash";

impl Default for RecordFormat {
    fn default() -> Self {
        Self(vec![Piece::Field('v'), Piece::Text(vec![b'\n'])])
    }
}

impl RecordFormat {
    /// Reads a format. Errors: the sequence that has no meaning.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut pieces: Vec<Piece> = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '%' => match chars.next() {
                    Some('%') => literal(&mut pieces, b"%"),
                    Some(letter) if FIELDS.contains(letter) => pieces.push(Piece::Field(letter)),
                    Some(other) => {
                        return Err(format!("%{other} has no meaning; known are %v %k %t %p %o %d %e %h %V %K %T %%"));
                    }
                    None => return Err("the format ends with a single %; write %% for a percent sign".to_owned()),
                },
                '\\' => literal(&mut pieces, &[escape(&mut chars)?]),
                c => literal(&mut pieces, c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        Ok(Self(pieces))
    }

    /// Prints a record. A null key or value prints nothing.
    pub fn print(&self, record: &ConsumerRecord, out: &mut impl Write) -> io::Result<()> {
        let len = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.write_all(text)?,
                Piece::Field('v') => out.write_all(record.value.as_deref().unwrap_or_default())?,
                Piece::Field('k') => out.write_all(record.key.as_deref().unwrap_or_default())?,
                Piece::Field('t') => out.write_all(record.topic.as_bytes())?,
                Piece::Field('V') => write!(out, "{}", len(&record.value))?,
                Piece::Field('K') => write!(out, "{}", len(&record.key))?,
                Piece::Field('T') => write!(out, "{}", record.topic.len())?,
                Piece::Field('p') => write!(out, "{}", record.partition)?,
                Piece::Field('o') => write!(out, "{}", record.offset)?,
                Piece::Field('d') => write!(out, "{}", record.timestamp)?,
                Piece::Field('e') => write!(out, "{}", record.leader_epoch.map_or(-1, i64::from))?,
                // Only h is left.
                Piece::Field(_) => {
                    for (index, header) in record.headers.iter().enumerate() {
                        let comma = if index == 0 { "" } else { "," };
                        write!(out, "{comma}{}=", header.key)?;
                        out.write_all(header.value.as_deref().unwrap_or_default())?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn literal(pieces: &mut Vec<Piece>, bytes: &[u8]) {
    match pieces.last_mut() {
        Some(Piece::Text(text)) => text.extend_from_slice(bytes),
        _ => pieces.push(Piece::Text(bytes.to_vec())),
    }
}

fn escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match chars.next() {
        Some('n') => Ok(b'\n'),
        Some('t') => Ok(b'\t'),
        Some('r') => Ok(b'\r'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = chars.by_ref().take(2).collect();
            u8::from_str_radix(&digits, 16)
                .ok()
                .filter(|_| digits.len() == 2)
                .ok_or_else(|| format!("\\x{digits} is not a byte; write two hexadecimal digits"))
        }
        other => Err(format!(
            "\\{} has no meaning; known are \\n \\t \\r \\0 \\xHH \\\\",
            other.map_or(String::new(), String::from)
        )),
    }
}

/// Reads a byte, written as a character or an escape sequence, for `--key-delimiter`.
pub(super) fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [byte] if *byte != b'\\' && *byte != b'\n' => Ok(*byte),
        [b'\\', _, ..] => {
            let mut chars = text[1..].chars();
            let byte = escape(&mut chars)?;
            if chars.next().is_none() && byte != b'\n' { Ok(byte) } else { Err("it must be one byte".to_owned()) }
        }
        _ => Err("it must be one byte, such as ':' or '\\t', and not a newline".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::RecordHeader;

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            topic: "orders".into(),
            partition: 2,
            offset: 40,
            timestamp: 1_700,
            leader_epoch: Some(3),
            key: Some("k".into()),
            value: Some("val".into()),
            headers: vec![RecordHeader { key: "h".into(), value: Some("1".into()) }],
        }
    }

    fn print(format: &str) -> String {
        let mut out = Vec::new();
        RecordFormat::parse(format).unwrap().print(&record(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn prints_each_part() {
        assert_eq!(
            print(r"%t/%p@%o %k=%v %d e%e [%h] %K,%V,%T 100%%\n\t\x41\\"),
            "orders/2@40 k=val 1700 e3 [h=1] 1,3,6 100%\n\tA\\"
        );
    }

    #[test]
    fn unknown_sequences_are_refused() {
        for bad in ["%z", "%", r"\q", r"\", r"\x4"] {
            assert!(RecordFormat::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn delimiters_are_one_byte() {
        assert_eq!(delimiter(":"), Ok(b':'));
        assert_eq!(delimiter(r"\t"), Ok(b'\t'));
        for bad in ["", "ab", "é", r"\n", r"\", r"\tx"] {
            assert!(delimiter(bad).is_err(), "{bad}");
        }
    }
}
