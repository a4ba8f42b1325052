//! The file format of histories, and a form with a line of JSON for each event.
//!
//! A file has `SWHIST02` and then records: length (u32 LE), CRC-32C of the content (u32 LE), content in postcard. The
//! first record is the header. An incomplete last record is ignored, and the history marked as torn. Any other damage
//! is an error.

use super::event::{Event, Header, History};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Write};

/// First bytes of a file.
pub const MAGIC: &[u8; 8] = b"SWHIST02";

/// Longest record. A poll may have some MiB.
const RECORD_MAX: usize = 64 << 20;

/// The last line if the end of the file is missing.
const TORN_LINE: &str = r#"{"torn":true}"#;

/// Why a file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotAHistory {
    /// The position in bytes, or the line.
    pub at: usize,
    /// What is wrong.
    pub why: String,
}

impl std::fmt::Display for NotAHistory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "at byte {}: {}", self.at, self.why)
    }
}

/// Writes the beginning of a file.
///
/// # Errors
/// Writing fails.
pub fn begin(sink: &mut impl Write, header: &Header) -> io::Result<()> {
    sink.write_all(MAGIC)?;
    record(sink, header)
}

/// Writes an event.
///
/// # Errors
/// Writing fails.
pub fn append(sink: &mut impl Write, event: &Event) -> io::Result<()> {
    record(sink, event)
}

fn record(sink: &mut impl Write, item: &impl Serialize) -> io::Result<()> {
    let bytes = postcard::to_vec(item).map_err(io::Error::other)?;
    let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    sink.write_all(&len.to_le_bytes())?;
    sink.write_all(&crc32c::crc32c(&bytes).to_le_bytes())?;
    sink.write_all(&bytes)
}

/// The contents of a file with this history.
///
/// # Panics
/// Never.
pub fn encode(history: &History) -> Vec<u8> {
    let mut bytes = Vec::new();
    begin(&mut bytes, &history.header).expect("memory takes everything");
    for event in &history.events {
        append(&mut bytes, event).expect("memory takes everything");
    }
    bytes
}

/// Reads the contents of a file.
///
/// # Errors
/// The file is damaged or no history.
pub fn decode(bytes: &[u8]) -> Result<History, NotAHistory> {
    let wrong = |at: usize, why: &str| NotAHistory { at, why: why.to_owned() };
    if bytes.get(..MAGIC.len()) != Some(MAGIC.as_slice()) {
        return Err(wrong(0, "does not begin as a history does"));
    }
    let mut at = MAGIC.len();
    let header: Header = next(bytes, &mut at)?.ok_or_else(|| wrong(at, "no header"))?;
    let mut history = History { header, events: Vec::new(), torn: false };
    while at < bytes.len() {
        let begin = at;
        let Some(event) = next::<Event>(bytes, &mut at)? else {
            history.torn = true;
            break;
        };
        if history.events.last().is_some_and(|last| last.seq >= event.seq) {
            return Err(wrong(begin, "a sequence number that does not grow"));
        }
        history.events.push(event);
    }
    Ok(history)
}

/// Reads the record at `at` and moves `at` behind it. None if it is incomplete.
fn next<T: DeserializeOwned>(bytes: &[u8], at: &mut usize) -> Result<Option<T>, NotAHistory> {
    let wrong = |why: String| NotAHistory { at: *at, why };
    let word = |from: usize| Some(u32::from_le_bytes(bytes.get(from..from + 4)?.try_into().ok()?));
    let (Some(len), Some(crc)) = (word(*at), word(*at + 4)) else { return Ok(None) };
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    if len > RECORD_MAX {
        return Err(wrong(format!("a record of {len} bytes, at most {RECORD_MAX}")));
    }
    let Some(body) = bytes.get(*at + 8..*at + 8 + len) else { return Ok(None) };
    if crc32c::crc32c(body) != crc {
        return Err(wrong("the checksum does not match".to_owned()));
    }
    let item = postcard::from_bytes(body).map_err(|error| wrong(error.to_string()))?;
    *at += 8 + len;
    Ok(Some(item))
}

/// Writes the history as lines of JSON, beginning with the header.
///
/// # Errors
/// Writing fails.
pub fn export(history: &History, sink: &mut impl Write) -> io::Result<()> {
    let mut line = |text: Result<String, serde_json::Error>| writeln!(sink, "{}", text.map_err(io::Error::other)?);
    line(serde_json::to_string(&history.header))?;
    for event in &history.events {
        line(serde_json::to_string(event))?;
    }
    if history.torn {
        writeln!(sink, "{TORN_LINE}")?;
    }
    Ok(())
}

/// Reads the lines that [`export`] writes.
///
/// # Errors
/// The lines are no history.
pub fn import(text: &str) -> Result<History, NotAHistory> {
    let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let wrong = |at: usize, error: &dyn std::fmt::Display| NotAHistory { at, why: error.to_string() };
    let (at, first) = lines.next().ok_or_else(|| wrong(0, &"empty"))?;
    let header = serde_json::from_str(first).map_err(|error| wrong(at, &error))?;
    let mut history = History { header, events: Vec::new(), torn: false };
    for (at, line) in lines {
        if history.torn {
            return Err(wrong(at, &"a line after the torn end"));
        }
        if line.trim() == TORN_LINE {
            history.torn = true;
            continue;
        }
        let event: Event = serde_json::from_str(line).map_err(|error| wrong(at, &error))?;
        if history.events.last().is_some_and(|last| last.seq >= event.seq) {
            return Err(wrong(at, &"a sequence number that does not grow"));
        }
        history.events.push(event);
    }
    Ok(history)
}
