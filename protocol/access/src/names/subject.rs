//! Formats the subject of a certificate exactly as Java does under RFC 2253. Kafka derives principals from that text, so existing ACLs
//! depend on every character of it. `x509-parser` formats names differently, so only the DER parsing is left to a library.

use asn1_rs::{Any, Class, FromDer, Oid, Tag};

/// The bytes are not a DER-encoded distinguished name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the subject of the certificate ({bytes} bytes) is not a valid distinguished name")]
pub struct SubjectError {
    /// Length of the encoded subject.
    pub bytes: usize,
}

/// Attributes that have a name in RFC 2253, by their object ids. All others are written as numbers.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// Characters that are escaped with a backslash.
const ESCAPED: &str = ",=+<>#;\"\\";

/// Formats a DER-encoded subject as Kafka does: `CN=kafka1,OU=Platform,O=Example`.
pub fn subject(der: &[u8]) -> Result<String, SubjectError> {
    format_name(der).ok_or(SubjectError { bytes: der.len() })
}

/// The tag of a value, if it is one of ASN.1's own types and has the encoding that DER prescribes for the types used in names.
fn universal_tag(value: &Any<'_>) -> Option<Tag> {
    let is_collection = matches!(value.tag(), Tag::Sequence | Tag::Set);
    (value.class() == Class::Universal && value.header.is_constructed() == is_collection).then(|| value.tag())
}

/// Removes the first value from `input` and returns its contents, provided that it has this tag.
fn take<'a>(input: &mut &'a [u8], tag: Tag) -> Option<&'a [u8]> {
    let (rest, value) = Any::from_der(input).ok()?;
    *input = rest;
    (universal_tag(&value) == Some(tag)).then_some(value.data)
}

fn format_name(mut der: &[u8]) -> Option<String> {
    let (mut rdns, mut parts) = (take(&mut der, Tag::Sequence)?, Vec::new());
    while !rdns.is_empty() {
        parts.push(format_rdn(take(&mut rdns, Tag::Set)?)?);
    }
    // RFC 2253 lists the parts in reverse: a certificate usually begins with the country, the text with the common name.
    parts.reverse();
    der.is_empty().then(|| parts.join(","))
}

/// Formats a relative distinguished name: one part of a subject, with one or more attributes.
fn format_rdn(mut set: &[u8]) -> Option<String> {
    let mut attributes = Vec::new();
    while !set.is_empty() {
        let mut attribute = take(&mut set, Tag::Sequence)?;
        let id = format_oid(take(&mut attribute, Tag::Oid)?)?;
        let (rest, value) = Any::from_der(attribute).ok()?;
        let name = NAMED.iter().find(|(known, _)| *known == id).map(|(_, name)| *name);
        attributes.push(match name.zip(decode_string(&value)) {
            Some((name, text)) => format!("{name}={}", escaped(&text)),
            None => format!("{id}=#{}", hexadecimal(&attribute[..attribute.len() - rest.len()])),
        });
    }
    (!attributes.is_empty()).then(|| attributes.join("+"))
}

/// Formats an object identifier with dots. Its first two arcs are encoded as one number, which `asn1-rs` splits wrongly from 2.40 on.
/// Read as a relative identifier, the number comes back whole.
fn format_oid(contents: &[u8]) -> Option<String> {
    let is_complete = contents.last()? & 0x80 == 0;
    let oid = Oid::new_relative(contents.into());
    let mut numbers = oid.iter().filter(|_| is_complete)?;
    let combined = numbers.next()?;
    let first = (combined / 40).min(2);
    let arcs = [first, combined - 40 * first].into_iter().chain(numbers);
    Some(arcs.map(|arc| arc.to_string()).collect::<Vec<_>>().join("."))
}

/// Decodes the string types that Java shows as text. Like Java, and unlike `asn1-rs`, it replaces invalid characters instead of failing.
fn decode_string(value: &Any<'_>) -> Option<String> {
    let units = value.data.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.last().unwrap_or(&0)]));
    match universal_tag(value)? {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            Some(String::from_utf8_lossy(value.data).into_owned())
        }
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            Some(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)).collect())
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let (first, last) = (text.len() - text.trim_start_matches(' ').len(), text.trim_end_matches(' ').len());
    let mut written = String::new();
    for (at, c) in text.char_indices() {
        let is_outer_space = c == ' ' && (at < first || at >= last);
        match c {
            '\0' => written.push_str("\\00"),
            _ if is_outer_space || ESCAPED.contains(c) => written.extend(['\\', c]),
            _ => written.push(c),
        }
    }
    written
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
