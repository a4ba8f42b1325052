//! For fuzzing: a small history with every kind of object, in which one object is replaced before everything reads it.

use super::{MemoryStore, Scribe, TestHost, block_on, keys, partition};
use crate::choose::{Moment, Topics, Wanted};
use crate::envelope::Header;
use crate::error::Result;
use crate::expire::Expiry;
use crate::history::Archive;
use crate::limits::ZSTD_LEVEL;
use crate::names::Kind;
use crate::pb;
use crate::records::Part;
use bytes::{Buf, Bytes};
use futures_util::stream::StreamExt;
use prost::Message;
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Not encrypted, because a forged object of such a history is what anybody can make.
#[derive(Debug)]
pub struct Specimen {
    scribe: Scribe,
}

impl Default for Specimen {
    fn default() -> Specimen {
        let (mut scribe, at) = (Scribe::new(false), partition(1, 0));
        scribe.create_topic(1, "orders", 2);
        for number in 1..=4 {
            if number >= 3 {
                scribe.seal(at);
            }
            scribe.produce(at, 2);
            scribe.produce(partition(1, 1), 1);
            scribe.commit("billing", at, number);
            scribe.upload();
            scribe.cut(number == 3);
        }
        block_on(scribe.archive.pin(&pb::Pin { name: "kept".to_owned(), cut: 1, lasts_ms: 0, hash: None }))
            .expect("cut 1 exists");
        Specimen { scribe }
    }
}

impl Specimen {
    /// Each object as it is stored.
    pub fn objects(&self) -> Vec<Vec<u8>> {
        self.scribe.store.names().iter().filter_map(|name| Some(self.scribe.store.get(name)?.to_vec())).collect()
    }

    /// The protobuf message of each object. That of a pack is its table of contents.
    pub fn messages(&self) -> Vec<Vec<u8>> {
        self.scribe.store.names().iter().map(|name| self.open(name).1).collect()
    }

    /// Reads everything with other bytes for an object. Returns whether `verify` finds nothing.
    ///
    /// # Panics
    /// If a restore returns other batches than were written.
    pub fn with_object(&self, object: usize, bytes: &[u8]) -> bool {
        let (store, name) = self.choose(object);
        store.put(&name, Bytes::copy_from_slice(bytes));
        self.read_everything(store, true)
    }

    /// The same with another message, under right checksums and in a chain of cuts with right hashes.
    ///
    /// # Panics
    /// If the parts of a restore leave offsets out.
    pub fn with_message(&self, object: usize, message: &[u8]) -> bool {
        let ((store, name), names) = (self.choose(object), self.scribe.archive.names());
        store.put(&name, self.forge(&name, message));
        let forged = names.parse(Kind::Cut, &name).map_or(u64::MAX, |(number, _)| number);
        for number in forged..self.scribe.state.head().number {
            let (before, name) = (store.get(&names.cut(number)).unwrap_or_default(), names.cut(number + 1));
            let mut cut = pb::Cut::decode(self.open(&name).1.as_slice()).expect("a cut of the specimen");
            cut.previous = Bytes::copy_from_slice(ring::digest::digest(&ring::digest::SHA256, &before).as_ref());
            store.put(&name, self.forge(&name, &cut.encode_to_vec()));
        }
        self.read_everything(store, false)
    }

    fn choose(&self, object: usize) -> (Arc<MemoryStore>, String) {
        let mut names = self.scribe.store.names();
        let position = object % names.len();
        (self.scribe.store.duplicate(), names.swap_remove(position))
    }

    /// What an object has before its message, and the message.
    fn open(&self, name: &str) -> (Vec<u8>, Vec<u8>) {
        let object = self.scribe.store.get(name).expect("an object of the specimen");
        let header = Header::parse(name, &object).expect("a sound object");
        let envelope = self.scribe.archive.new_envelope(name, header.salt);
        let end = object.len() - if self.is_pack(name) { size_of::<u32>() } else { 0 };
        let start =
            if self.is_pack(name) { end - (&object[end..]).get_u32() as usize } else { envelope.header().len() };
        let packed = envelope.open(start as u64, object[start..end].into()).expect("a sound object");
        (object[..start].to_vec(), zstd::stream::decode_all(&packed[..]).expect("a sound message"))
    }

    fn forge(&self, name: &str, message: &[u8]) -> Bytes {
        let mut object = self.open(name).0;
        let (start, salt) = (object.len(), Header::parse(name, &object).expect("a sound header").salt);
        let packed = zstd::bulk::compress(message, ZSTD_LEVEL).expect("any bytes can be compressed");
        self.scribe.archive.new_envelope(name, salt).append(&mut object, &packed);
        if self.is_pack(name) {
            let len = (object.len() - start) as u32;
            object.extend_from_slice(&len.to_be_bytes());
        }
        object.into()
    }

    fn is_pack(&self, name: &str) -> bool {
        self.scribe.archive.names().parse(Kind::Pack, name).is_some()
    }

    fn read_everything(&self, store: Arc<MemoryStore>, is_genuine: bool) -> bool {
        let opened = Archive::open(store, keys(1), TestHost::new(2), self.scribe.archive.id());
        let Ok(archive) = block_on(opened) else { return false };
        let is_sound = block_on(archive.verify(true, &|_| {}))
            .is_ok_and(|found| found.damage.is_empty() && found.harmless.is_empty());
        self.restore(&archive, Moment::Latest, is_genuine).ok();
        self.restore(&archive, Moment::Time(2000), is_genuine).ok();
        block_on(archive.summary()).ok();
        block_on(archive.copier(MemoryStore::new()).catch_up(&|_| {})).ok();
        block_on(archive.expire(&Expiry { keep_ms: 0, is_dry_run: false, lock_until_ms: None }, &|_| {})).ok();
        is_sound
    }

    fn restore(&self, archive: &Archive, moment: Moment, is_genuine: bool) -> Result<()> {
        let inexact = moment == Moment::Latest;
        let chosen = block_on(archive.choose(&Wanted { moment, topics: Topics::All, groups: true, inexact }))?;
        let mut next: BTreeMap<TopicPartition, u64> = chosen.spans.iter().map(|(at, span)| (*at, span.start)).collect();
        let mut parts = archive.records(&chosen, &next, true);
        while let Some(part) = block_on(parts.next()) {
            let (at, offsets) = match part? {
                Part::Skipped { at, base, end, .. } => (at, base..end),
                Part::Piece(piece) => {
                    let offsets = piece.from..piece.infos.last().expect("a piece has a batch").header.next_offset();
                    assert!(
                        !is_genuine || piece.batches == self.scribe.batches(piece.at, offsets.clone()),
                        "{piece:?}"
                    );
                    (piece.at, offsets)
                }
            };
            assert_eq!(next.insert(at, offsets.end), Some(offsets.start), "the parts of {at} follow each other");
        }
        assert!(chosen.spans.iter().all(|(at, span)| next[at] == span.end), "the parts end with the spans");
        Ok(())
    }
}
