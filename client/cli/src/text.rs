//! Reads text files that people have edited. Editors on Windows may save UTF-8 with a byte order mark, UTF-16, or a legacy code
//! page. Code pages are refused, because the bytes do not say which one was used. Java properties files are the exception: their
//! code page is defined.

use client_core::limits::PROPERTIES_BYTES_MAX;
use protocol::metadata::properties::{self, Properties};
use std::io::Read;
use std::path::Path;

/// Reads a Java properties file. Errors: the path, and what is wrong with the file.
pub fn read_properties(path: &Path) -> Result<Properties, String> {
    let wrong = |error: String| format!("{}: {error}", path.display());
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(PROPERTIES_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(format!("cannot read the file: {error}")))? as u64 > PROPERTIES_BYTES_MAX {
        return Err(wrong(format!("the file is too large, allowed: at most {PROPERTIES_BYTES_MAX} bytes")));
    }
    let text = match decode(&bytes) {
        // Unlike other files, these have an encoding by definition: ISO 8859-1.
        Err(_) if !bytes.contains(&0) => bytes.iter().copied().map(char::from).collect(),
        decoded => decoded.map_err(wrong)?,
    };
    properties::file::parse(&text).map_err(|error| wrong(error.to_string()))
}

/// Reads UTF-8 and UTF-16, each with or without a byte order mark. Errors: what is wrong with the bytes.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    match bytes {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => Err(broken("UTF-32")),
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // UTF-16 without a mark: the first character is ASCII, so one of its two bytes is zero.
        [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn broken(encoding: &str) -> String {
    format!("the file is not valid {encoding} text; save it as UTF-8")
}

fn utf8(bytes: &[u8]) -> Result<String, String> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let good = &bytes[..error.valid_up_to()];
        let line = 1 + good.iter().filter(|byte| **byte == b'\n').count();
        let byte = bytes[error.valid_up_to()];
        let advice = "the file may use a Windows code page; save it as UTF-8";
        format!("line {line} has the byte 0x{byte:02X}, which is not UTF-8: {advice}")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| broken("UTF-16"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Zürich 🧱\r\n\"node.id\" = 7\r\n";

    #[test]
    fn all_unicode_encodings_are_decoded() {
        let units: Vec<u16> = TEXT.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for saved in [
            TEXT.as_bytes().to_vec(),
            [b"\xEF\xBB\xBF", TEXT.as_bytes()].concat(),
            [b"\xFF\xFE".to_vec(), little.clone()].concat(),
            [b"\xFE\xFF".to_vec(), big.clone()].concat(),
            little,
            big,
        ] {
            assert_eq!(decode(&saved), Ok(TEXT.to_owned()), "{saved:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn a_device_without_an_end_is_not_a_properties_file() {
        assert!(read_properties(Path::new("/dev/zero")).is_err_and(|error| error.contains("too large")));
    }

    #[test]
    fn errors_name_the_line_and_the_byte() {
        let error = decode(b"shards = 2\n# Z\xFCrich\n").expect_err("Windows-1252");
        assert!(error.contains("line 2 has the byte 0xFC") && error.contains("Windows code page"), "{error}");
        assert_eq!(decode(b"\xFF\xFEa\0b"), Err(broken("UTF-16")));
        assert_eq!(decode(b"\xFF\xFE\0\0a\0\0\0"), Err(broken("UTF-32")));
    }
}
