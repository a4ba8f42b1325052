//! Finds elements in the XML documents of stores, at any depth, since stores nest their errors differently.
//!
//! A search ends at the first syntax error. Where a missing element could pass for an answer, check the document with [`root`] first.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

/// Azure's documents begin with it, and the parser's positions do not count it.
const BYTE_ORDER_MARK: char = '\u{feff}';

fn reader(xml: &str) -> Reader<&[u8]> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    reader.config_mut().allow_dangling_amp = true;
    reader
}

/// The name of the outermost element. None unless that element is complete and its tags match.
pub(crate) fn root(xml: &str) -> Option<String> {
    let mut reader = reader(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(tag) => {
                reader.read_to_end(tag.name()).ok()?;
                return Some(tag.local_name().as_ref().to_owned());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// The XML inside each element with this name.
pub(crate) fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let xml = xml.trim_start_matches(BYTE_ORDER_MARK);
    let mut reader = reader(xml);
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if tag.local_name().as_ref() == name => {
                    let inside = reader.read_to_end(tag.name()).ok()?;
                    return xml.get(usize::try_from(inside.start).ok()?..usize::try_from(inside.end).ok()?);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

/// The text of the first element with this name; empty if there is none. An unknown entity stays as it is written.
pub(crate) fn element(xml: &str, name: &str) -> String {
    let (mut reader, mut text) = (reader(elements(xml, name).next().unwrap_or_default()), String::new());
    loop {
        match reader.read_event() {
            Ok(Event::Text(part)) => text += &part,
            Ok(Event::CData(part)) => text += &part,
            Ok(Event::GeneralRef(entity)) => {
                let written = format!("&{};", &*entity);
                text += unescape(&written).as_deref().unwrap_or(&written);
            }
            Ok(Event::Eof) | Err(_) => return text,
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_comments_entities_and_cdata_are_understood() {
        let xml = "\u{feff}<?xml version=\"1.0\"?>\n<R xmlns=\"x\"><!-- <Key>no</Key> --><Url>a&b</Url>\
                   <E><Key id=\"1\">é &amp;&#x41;<![CDATA[<b>]]>&nbsp;</Key></E><Key/><Key>z</Key></R>";
        assert_eq!(root(xml).as_deref(), Some("R"));
        assert_eq!(["Key", "Url", "Absent"].map(|name| element(xml, name)), ["é &A<b>&nbsp;", "a&b", ""]);
        assert_eq!(elements(xml, "Key").skip(1).collect::<Vec<_>>(), ["", "z"]);
    }

    #[test]
    fn a_truncated_or_malformed_document_has_no_root() {
        for xml in ["", "text", "<R><Key>a</Key>", "<R><Key>a</R>", "<R"] {
            assert_eq!(root(xml), None, "{xml}");
        }
    }
}
