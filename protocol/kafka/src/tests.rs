//! All messages against Kafka's own definitions, where a folder with them is there, and bytes that are no messages.

use crate::frame::{self, Request, RequestHeader};
use crate::messages::*;
use crate::records::{self, EndTransactionMarker};
use crate::wire::{ELEMENTS_MAX, Field, Reader, Records, Secret, WireError, Writer};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

/// A type as Kafka's definitions name it; a structure has fields instead of a name.
#[derive(Debug, Clone, PartialEq)]
pub struct Described {
    name: String,
    fields: Vec<DescribedField>,
    /// Memory that an element takes, if it is an array.
    element_bytes: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DescribedField {
    name: String,
    kind: Described,
    versions: (i16, i16),
    /// Versions in which it may be null, if it may.
    null: Option<(i16, i16)>,
    tag: Option<u32>,
}

impl Described {
    pub fn plain(name: &str) -> Self {
        Self { name: name.to_owned(), fields: Vec::new(), element_bytes: 0 }
    }

    pub fn structure(fields: Vec<DescribedField>) -> Self {
        Self { name: String::new(), fields, element_bytes: 0 }
    }

    pub fn in_array(self, element_bytes: usize) -> Self {
        Self { name: format!("[]{}", self.name), element_bytes, ..self }
    }

    /// The most memory that an element of any of its arrays takes.
    fn largest_element(&self) -> usize {
        self.fields.iter().map(|field| field.kind.largest_element()).fold(self.element_bytes, usize::max)
    }
}

impl DescribedField {
    pub fn new<T: Field>(name: &str, versions: (i16, i16), null: &[(i16, i16)], tag: Option<u32>) -> Self {
        let is_nullable = std::any::type_name::<T>().starts_with("core::option::Option<");
        let null = is_nullable.then(|| null.first().copied().unwrap_or(versions));
        Self { name: name.to_owned(), kind: T::described(), versions, null, tag }
    }
}

/// `0+`, `3`, `1-4`.
fn versions(text: &str) -> (i16, i16) {
    let number = |text: &str| text.parse().expect("a version");
    match text.split_once('-') {
        Some((first, last)) => (number(first), number(last)),
        None => text.strip_suffix('+').map_or_else(|| (number(text), number(text)), |first| (number(first), i16::MAX)),
    }
}

/// Definitions may say that a field can be null in versions that do not have it.
fn later(null: (i16, i16), versions: (i16, i16)) -> (i16, i16) {
    (null.0.max(versions.0), null.1)
}

fn lower_case(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_lowercase()
}

/// A definition without its comments.
fn definition(folder: &Path, name: &str) -> Value {
    let text = std::fs::read_to_string(folder.join(format!("{name}.json"))).expect("a definition of this name");
    let lines = text.lines().map(|line| line.split_once(" //").map_or(line, |(before, _)| before));
    let lines: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    serde_json::from_str(&lines.join("\n")).expect("JSON with comments")
}

struct Comparison {
    common: BTreeMap<String, Value>,
    /// The versions that exist.
    valid: (i16, i16),
    differences: Vec<String>,
}

impl Comparison {
    fn within(&self, versions: (i16, i16)) -> (i16, i16) {
        (versions.0.max(self.valid.0), versions.1.min(self.valid.1))
    }

    fn compare(&mut self, at: &str, ours: &Described, theirs: &Value) {
        let theirs = theirs.as_array().expect("a list of fields");
        let is_tagged = |field: &&Value| field.get("tag").is_some();
        let (mut tagged, plain): (Vec<_>, Vec<_>) = theirs.iter().partition(is_tagged);
        tagged.sort_by_key(|field| field["tag"].as_u64());
        // Our own fields have the key of the links' request as their tag, or a higher one.
        let count = ours.fields.iter().filter(|field| field.tag < u32::try_from(LinkRequest::KEY).ok()).count();
        if count != theirs.len() {
            self.differences.push(format!("{at}: {count} fields instead of {}", theirs.len()));
        }
        for (ours, theirs) in ours.fields.iter().zip(plain.into_iter().chain(tagged)) {
            self.compare_field(at, ours, theirs);
        }
    }

    fn compare_field(&mut self, at: &str, ours: &DescribedField, theirs: &Value) {
        let text = |key: &str| theirs[key].as_str().unwrap_or_default();
        let at = format!("{at}.{}", ours.name);
        let renamed = match lower_case(&ours.name).as_str() {
            "kind" => "type".to_owned(),
            "matching" => "match".to_owned(),
            other => other.to_owned(),
        };
        let tag = theirs["tag"].as_u64().and_then(|tag| u32::try_from(tag).ok());
        let null = theirs["nullableVersions"].as_str().map(versions).filter(|_| text("type") != "records");
        let kind = text("type");
        let element = kind.trim_start_matches("[]");
        let is_structure = element.starts_with(char::is_uppercase);
        let existing = theirs["versions"].as_str().unwrap_or(text("taggedVersions"));
        let expected = if is_structure { &kind[..kind.len() - element.len()] } else { kind };
        let facts = [
            (renamed == lower_case(text("name")), "name"),
            (ours.kind.name == expected, "type"),
            (self.within(ours.versions) == self.within(versions(existing)), "versions"),
            (
                ours.null.map(|v| self.within(v)) == null.map(|v| self.within(later(v, ours.versions))),
                "nullable versions",
            ),
            (ours.tag == tag, "tag"),
        ];
        for (_, what) in facts.into_iter().filter(|(equal, _)| !equal) {
            self.differences.push(format!("{at}: {what} differs: {ours:?}"));
        }
        if is_structure {
            let fields = theirs.get("fields").or_else(|| self.common.get(element)).cloned();
            self.compare(&at, &ours.kind, &fields.expect("a structure has its fields here or in common"));
        }
    }
}

/// Kafka ships its definitions in `kafka-clients`, `kafka-group-coordinator` and `kafka-transaction-coordinator`, in the folder
/// `common/message`.
#[test]
fn every_message_has_the_fields_that_kafka_defines() {
    // Seawall refuses variables with its own prefix that it does not know.
    let Some(folder) = std::env::var_os("KAFKA_MESSAGES") else {
        eprintln!("NOT TESTED: KAFKA_MESSAGES names no folder with Kafka's message definitions");
        return;
    };
    let mut differences = Vec::new();
    for (name, ours) in all_described().into_iter().filter(|(name, _)| !name.starts_with(LinkRequest::NAME)) {
        let theirs = definition(Path::new(&folder), name);
        let common = theirs["commonStructs"].as_array().cloned().unwrap_or_default();
        let named = |common: Value| (common["name"].as_str().unwrap_or_default().to_owned(), common["fields"].clone());
        let mut comparison = Comparison {
            common: common.into_iter().map(named).collect(),
            valid: versions(theirs["validVersions"].as_str().expect("versions")),
            differences: Vec::new(),
        };
        comparison.compare(name, &ours, &theirs["fields"]);
        differences.append(&mut comparison.differences);
    }
    assert_eq!(differences, Vec::<String>::new());
}

fn header(version: i16) -> RequestHeader {
    RequestHeader { key: 3, version, correlation_id: 7, client_id: Some("me".to_owned()) }
}

/// The frame behind its length, which must be right.
fn unframed(pieces: &[Bytes]) -> Bytes {
    let frame = Bytes::from(pieces.concat());
    assert_eq!(&frame[..4], i32::try_from(frame.len() - 4).expect("small").to_be_bytes());
    frame.slice(4..)
}

#[test]
fn a_request_and_its_response_are_read_as_they_were_written_in_every_version() {
    for version in 0..=13 {
        let topic = MetadataRequestTopic { name: Some("events".to_owned()), ..Default::default() };
        let asked = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let frame = unframed(&frame::request(&header(version), &asked));
        let (read, mut body) = RequestHeader::read::<MetadataRequest>(frame).expect("it is whole");
        assert_eq!(read, header(version));
        assert_eq!(MetadataRequest::read(&mut body).expect("it is whole"), asked);
        assert_eq!(body.remaining(), 0);
        let broker = MetadataResponseBroker { node_id: 1, host: "a".to_owned(), port: 9_092, rack: None };
        let answer = MetadataResponse { brokers: vec![broker], ..Default::default() };
        let frame = unframed(&frame::response::<MetadataRequest>(version, 7, &answer));
        assert_eq!(frame::read_response::<MetadataRequest>(version, frame), Ok((7, answer)), "version {version}");
    }
}

#[test]
fn a_member_of_the_consumer_protocol_is_written_as_kafka_writes_it() {
    let member = ConsumerGroupMemberMetadataValue {
        client_id: "c".to_owned(),
        subscribed_topic_names: vec!["t".to_owned()],
        classic_member_metadata: None,
        ..Default::default()
    };
    let bytes = records::write_value(&member, 0);
    // The version, the plain fields, and one tagged field: number 0 of one byte, which says null.
    assert_eq!(&bytes[..], b"\0\0\0\0\x02c\x01\x02\x02t\0\xff\xff\xff\xff\0\x01\0\x01\0");
    assert_eq!(records::read_value(&bytes), Ok(member));
    let absent = Bytes::from_static(b"\0\0\0\0\x02c\x01\x02\x02t\0\xff\xff\xff\xff\0\0");
    let read: ConsumerGroupMemberMetadataValue = records::read_value(&absent).expect("it is whole");
    assert_eq!(read.classic_member_metadata, Some(ClassicMemberMetadata::default()));
}

#[test]
fn markers_of_transactions_have_kafkas_bytes() {
    for commit in [false, true] {
        let marker = EndTransactionMarker { commit, coordinator_epoch: 9 };
        let (key, value) = marker.write();
        assert_eq!((&key[..], &value[..]), (&[0, 0, 0, u8::from(commit)][..], &b"\0\0\0\0\0\x09"[..]));
        assert_eq!(EndTransactionMarker::read(&key, &value), Ok(Some(marker)));
    }
    let leader_change = Bytes::from_static(b"\0\0\0\x02");
    assert_eq!(EndTransactionMarker::read(&leader_change, &Bytes::new()), Ok(None));
    assert!(EndTransactionMarker::read(&Bytes::new(), &Bytes::new()).is_err());
}

#[test]
fn a_message_that_is_logged_gives_no_password_away() {
    let upsertion = ScramCredentialUpsertion { salted_password: secret(), ..Default::default() };
    let shown = [
        format!("{:?}", SaslAuthenticateRequest { auth_bytes: secret() }),
        format!("{:?}", SaslAuthenticateResponse { auth_bytes: secret(), ..Default::default() }),
        format!("{:?}", AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() }),
    ];
    for text in shown {
        assert!(text.contains("7 secret bytes") && !text.contains("hunter2"), "{text}");
    }
}

fn secret() -> Secret {
    Secret(Bytes::from_static(b"hunter2"))
}

#[test]
fn a_login_has_the_same_bytes_in_all_versions_that_are_not_flexible() {
    let login = SaslAuthenticateRequest { auth_bytes: secret() };
    let body = |version| {
        let frame = unframed(&frame::request(&RequestHeader { client_id: None, ..header(version) }, &login));
        frame.slice(RequestHeader::LEN_MIN + 2..)
    };
    assert_eq!([&body(0)[..], &body(1)[..]], [&b"\0\0\0\x07hunter2"[..]; 2]);
    assert_eq!(&body(2)[..], b"\0\x08hunter2\0", "tagged fields of the header, the length and one more, tagged fields");
}

#[test]
fn records_are_passed_on_without_a_copy() {
    let batch = Bytes::from(vec![7; 100_000]);
    let partition = FetchResponsePartitionData { records: Records(batch.clone()), ..Default::default() };
    let topic = FetchableTopicResponse { partitions: vec![partition.clone(), partition], ..Default::default() };
    let answer = FetchResponse { responses: vec![topic], ..Default::default() };
    let pieces = frame::response::<FetchRequest>(12, 7, &answer);
    assert_eq!(pieces.iter().filter(|piece| piece.as_ptr() == batch.as_ptr()).count(), 2);
    assert_eq!(frame::read_response::<FetchRequest>(12, unframed(&pieces)), Ok((7, answer)));
}

#[test]
fn a_length_larger_than_the_message_is_refused_before_memory_is_taken() {
    // A produce request that claims 2^31 - 1 topics.
    let mut claims = vec![0xff, 0xff, 0, 1, 0, 0, 0, 0];
    claims.extend(i32::MAX.to_be_bytes());
    let refused = ProduceRequest::read(&mut Reader::new(claims.into(), 7, false)).expect_err("it is a lie");
    assert!(matches!(refused, WireError::Truncated { field: "topic_data", .. }), "{refused}");
    let many = vec![Bytes::from_static(b"x"); ELEMENTS_MAX + 1];
    let mut writer = Writer::new(0, true);
    many.write(&mut writer);
    let refused = Vec::<Bytes>::read(&mut Reader::new(writer.finish().concat().into(), 0, true));
    assert!(matches!(refused, Err(WireError::TooMany { .. })), "{refused:?}");
}

/// Every element has a byte at least, so a message takes at most so many times its size, or twice that while an array grows.
#[test]
fn an_element_takes_some_hundred_bytes_of_memory_at_most() {
    let sizes = all_described().into_iter().map(|(name, message)| (message.largest_element(), name));
    let largest = sizes.max().expect("there are messages");
    assert!((100..=400).contains(&largest.0), "{largest:?}");
}

/// A small generator of numbers, so that a failure can be repeated.
fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    *seed >> 33
}

fn read_any<R: Request>(version: i16, bytes: &Bytes) -> usize {
    let mut reader = Reader::new(bytes.clone(), version, version >= R::FLEXIBLE_SINCE);
    usize::from(R::read(&mut reader).is_ok())
}

#[test]
fn no_bytes_make_a_reader_panic() {
    let mut seed = 7;
    let mut read = 0;
    for _ in 0..20_000 {
        let len = next(&mut seed) % 60;
        // Small numbers are plausible lengths.
        let byte = |n: u64| if n.is_multiple_of(3) { n as u8 } else { (n % 4) as u8 };
        let bytes: Bytes = (0..len).map(|_| byte(next(&mut seed))).collect();
        for version in [0, 4, 9, 13] {
            read += read_any::<FetchRequest>(version, &bytes) + read_any::<MetadataRequest>(version, &bytes);
            read += read_any::<JoinGroupRequest>(version, &bytes) + read_any::<CreateTopicsRequest>(version, &bytes);
            read += read_any::<ProduceRequest>(version, &bytes) + read_any::<OffsetFetchRequest>(version, &bytes);
        }
    }
    assert!(read > 100, "some are messages by chance: {read}");
}

#[test]
fn a_string_is_as_long_as_kafka_permits_and_no_longer() {
    let read = |bytes| {
        let mut writer = Writer::new(0, true);
        Bytes::from(vec![b'x'; bytes]).write(&mut writer);
        String::read(&mut Reader::new(writer.finish().concat().into(), 0, true)).map(|text| text.len())
    };
    assert_eq!(read(32_767), Ok(32_767));
    assert!(matches!(read(32_768), Err(WireError::TooLong { bytes: 32_768, .. })));
}
