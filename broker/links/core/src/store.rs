//! The records of `__links`, as a map from keys to values.
//!
//! A key is a kind, a link's id and a name. A value is the version of its format and a message of [`crate::stored`]. Replaying only
//! fills the map, so a snapshot is the map in the order of its keys, however changes interleave with it.
//!
//! Invariant: whichever prefix of the appended records survives, the map has one whole cut or none. A cut is written as the parts
//! that differ from the last one, under a new generation; then its head, which makes them count; then tombstones for what they replace.

use bytes::Bytes;
use prost::Message;
use protocol::ids::LinkId;
use protocol::rpc::links::{link_id, link_id_bytes};
use protocol::rpc::pb::admin::v1::{AwaitedCoordinators, PartitionRewind, RestoreEpochs};
use protocol::rpc::pb::link::v1::Mark;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::context::Out;
use crate::effects::Record;
use crate::limits::DELETED_LINKS_MAX;
use crate::stored::{
    CheckedRow, Deleted, FirstStarts, Head, InventoryRow, Memo, Part, Starts, StoredCut, Switch, Tails, Witness,
    WitnessedTopic,
};

/// The version of all values.
const FORMAT: u8 = 1;
/// Bytes of a key before its name.
const PREFIX: usize = 17;
/// Bytes of the generation, which ends the key of a part.
const GENERATION: usize = 8;

/// The first byte of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// With a name, it is the check of one partition.
    Memo = 1,
    Switch = 2,
    Head = 3,
    Part = 4,
    Starts = 5,
    Deleted = 6,
    Inventory = 7,
    Witness = 8,
    WitnessedTopic = 9,
    WitnessedEpochs = 10,
    WitnessedCoordinators = 11,
    FinalRewind = 12,
    LostByOwner = 13,
    /// A time until which compaction may have gone on without regard to the cuts, in ms since 1970.
    UnheldUntil = 14,
    Tails = 15,
    Mark = 16,
    FirstStarts = 17,
}

/// In the order in which they are removed: a head goes before its parts.
const OF_A_LINK: [Kind; 16] = [
    Kind::Memo,
    Kind::Switch,
    Kind::Head,
    Kind::Part,
    Kind::Starts,
    Kind::Inventory,
    Kind::Witness,
    Kind::WitnessedTopic,
    Kind::WitnessedEpochs,
    Kind::WitnessedCoordinators,
    Kind::FinalRewind,
    Kind::LostByOwner,
    Kind::UnheldUntil,
    Kind::Tails,
    Kind::Mark,
    Kind::FirstStarts,
];

pub(crate) fn key(kind: Kind, link: LinkId, name: &[u8]) -> Bytes {
    [&[kind as u8][..], &link.0.as_bytes()[..], name].concat().into()
}

fn encode(message: &impl Message) -> Bytes {
    [&[FORMAT][..], &message.encode_to_vec()[..]].concat().into()
}

fn decode<M: Message + Default>(value: &[u8]) -> Result<M, String> {
    match value.split_first() {
        Some((&FORMAT, rest)) => M::decode(rest).map_err(|error| error.to_string()),
        other => Err(format!("its format is {:?}, and not {FORMAT}", other.map(|(format, _)| format))),
    }
}

/// The name and the generation in the key of a part.
fn split(key: &[u8]) -> Option<(&[u8], u64)> {
    let (name, generation) = key.get(PREFIX..)?.split_last_chunk::<GENERATION>()?;
    Some((name, u64::from_be_bytes(*generation)))
}

fn tombstone(key: &Bytes) -> Record {
    Record { key: key.clone(), value: None }
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    records: BTreeMap<Bytes, Bytes>,
}

impl Store {
    /// A tombstone for a key that never has a value.
    pub(crate) fn nothing() -> Record {
        tombstone(&Bytes::from_static(&[0]))
    }

    /// Takes a record of the log. One that cannot be read is kept all the same.
    pub(crate) fn replay(&mut self, record: &Record) -> Result<(), String> {
        let Some(value) = &record.value else {
            self.records.remove(&record.key);
            return Ok(());
        };
        // Copies, because the originals keep their whole batch in memory.
        self.records.insert(Bytes::copy_from_slice(&record.key), Bytes::copy_from_slice(value));
        let is = |kind: Kind| record.key.len() >= PREFIX && record.key[0] == kind as u8;
        match () {
            () if is(Kind::Memo) && record.key.len() > PREFIX => decode::<CheckedRow>(value).map(drop),
            () if is(Kind::Memo) => decode::<Memo>(value).map(drop),
            () if is(Kind::Switch) => decode::<Switch>(value).map(drop),
            () if is(Kind::Head) => decode::<Head>(value).map(drop),
            () if is(Kind::Part) => decode::<Part>(value).map(drop),
            () if is(Kind::Starts) => decode::<Starts>(value).map(drop),
            () if is(Kind::Deleted) => decode::<Deleted>(value).map(drop),
            () if is(Kind::Inventory) => decode::<InventoryRow>(value).map(drop),
            () if is(Kind::Witness) => decode::<Witness>(value).map(drop),
            () if is(Kind::WitnessedTopic) => decode::<WitnessedTopic>(value).map(drop),
            () if is(Kind::WitnessedEpochs) => decode::<RestoreEpochs>(value).map(drop),
            () if is(Kind::WitnessedCoordinators) => decode::<AwaitedCoordinators>(value).map(drop),
            () if is(Kind::FinalRewind) => decode::<PartitionRewind>(value).map(drop),
            () if is(Kind::LostByOwner) => decode::<u64>(value).map(drop),
            () if is(Kind::UnheldUntil) => decode::<i64>(value).map(drop),
            () if is(Kind::Tails) => decode::<Tails>(value).map(drop),
            () if is(Kind::Mark) => decode::<Mark>(value).map(drop),
            () if is(Kind::FirstStarts) => decode::<FirstStarts>(value).map(drop),
            () => Err(format!("no key of {} bytes begins with {:?}", record.key.len(), record.key.first())),
        }
    }

    pub(crate) fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        let from = after.map_or(Bound::Unbounded, |record| Bound::Excluded(record.key.clone()));
        let (mut part, mut bytes) = (Vec::new(), 0);
        for (key, value) in self.records.range::<Bytes, _>((from, Bound::Unbounded)) {
            bytes += key.len() + value.len();
            if bytes > max_bytes && !part.is_empty() {
                break;
            }
            part.push(Record { key: key.clone(), value: Some(value.clone()) });
        }
        part
    }

    fn write(&mut self, out: &mut Out, records: Vec<Record>) {
        for record in &records {
            match &record.value {
                Some(value) => self.records.insert(record.key.clone(), value.clone()),
                None => self.records.remove(&record.key),
            };
        }
        out.append(records);
    }

    fn all(&self, kind: Kind, link: LinkId) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let prefix = key(kind, link, &[]);
        self.records.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
    }

    pub(crate) fn get<M: Message + Default>(&self, key: &Bytes) -> Option<M> {
        decode(self.records.get(key)?).ok()
    }

    /// The names and values of one kind.
    pub(crate) fn named<M: Message + Default>(&self, kind: Kind, link: LinkId) -> Vec<(Bytes, M)> {
        self.all(kind, link).filter_map(|(key, value)| Some((key.slice(PREFIX..), decode(value).ok()?))).collect()
    }

    /// Appends a record, unless it changes nothing.
    pub(crate) fn put(&mut self, out: &mut Out, key: Bytes, message: &impl Message) {
        let value = encode(message);
        if self.records.get(&key) != Some(&value) {
            self.write(out, vec![Record { key, value: Some(value) }]);
        }
    }

    /// Appends a record for each key, or a tombstone if it has no value.
    pub(crate) fn change<M: Message>(&mut self, out: &mut Out, changes: Vec<(Bytes, Option<M>)>) {
        let records = changes.into_iter().map(|(key, message)| Record { key, value: message.as_ref().map(encode) });
        self.write(out, records.collect());
    }

    /// Makes these the only values of their kind, by appending the difference.
    pub(crate) fn replace_all<M: Message>(
        &mut self,
        out: &mut Out,
        (kind, link): (Kind, LinkId),
        named: &BTreeMap<Bytes, M>,
    ) {
        let new =
            named.iter().map(|(name, message)| Record { key: key(kind, link, name), value: Some(encode(message)) });
        let changed = new.filter(|record| self.records.get(&record.key) != record.value.as_ref());
        let gone = self.all(kind, link).filter(|(key, _)| !named.contains_key(&key[PREFIX..]));
        let records = changed.chain(gone.map(|(key, _)| tombstone(key))).collect();
        self.write(out, records);
    }

    pub(crate) fn remove(&mut self, out: &mut Out, key: &Bytes) {
        if self.records.contains_key(key) {
            self.write(out, vec![tombstone(key)]);
        }
    }

    pub(crate) fn remove_all(&mut self, out: &mut Out, link: LinkId, kinds: &[Kind]) {
        let tombstones = kinds.iter().flat_map(|kind| self.all(*kind, link)).map(|(key, _)| tombstone(key)).collect();
        self.write(out, tombstones);
    }

    pub(crate) fn remove_link(&mut self, out: &mut Out, link: LinkId) {
        self.remove_all(out, link, &OF_A_LINK);
    }

    pub(crate) fn remove_cut(&mut self, out: &mut Out, link: LinkId) {
        self.remove_all(out, link, &[Kind::Head, Kind::Part]);
    }

    /// The links that have records.
    pub(crate) fn links(&self) -> BTreeSet<LinkId> {
        let keys = self.records.keys().filter(|key| OF_A_LINK.iter().any(|kind| key.first() == Some(&(*kind as u8))));
        keys.filter_map(|key| link_id(key.get(1..PREFIX)?).ok()).collect()
    }

    fn deleted(&self) -> Deleted {
        self.get(&key(Kind::Deleted, LinkId::default(), &[])).unwrap_or_default()
    }

    pub(crate) fn was_deleted(&self, link: LinkId) -> bool {
        self.deleted().links.contains(&link_id_bytes(link))
    }

    pub(crate) fn note_deleted(&mut self, out: &mut Out, link: LinkId) {
        if !self.was_deleted(link) {
            let mut deleted = self.deleted();
            deleted.links.push(link_id_bytes(link));
            deleted.links.drain(..deleted.links.len().saturating_sub(DELETED_LINKS_MAX));
            self.put(out, key(Kind::Deleted, LinkId::default(), &[]), &deleted);
        }
    }

    /// Reads a link's cut, and removes what an interrupted write has left. Call it before [`Self::write_cut`].
    pub(crate) fn load_cut(&mut self, out: &mut Out, link: LinkId) -> Option<StoredCut> {
        let Some(head) = self.get::<Head>(&key(Kind::Head, link, &[])) else {
            self.remove_cut(out, link);
            return None;
        };
        let mut newest: BTreeMap<&[u8], (&Bytes, &Bytes)> = BTreeMap::new();
        let mut garbage = Vec::new();
        for (key, value) in self.all(Kind::Part, link) {
            match split(key).filter(|(_, generation)| *generation <= head.generation) {
                Some((name, _)) => garbage.extend(newest.insert(name, (key, value)).map(|(older, _)| tombstone(older))),
                None => garbage.push(tombstone(key)),
            }
        }
        let newest: Vec<_> = newest.into_values().map(|(key, value)| (key.clone(), decode::<Part>(value))).collect();
        let mut parts = Vec::new();
        for (key, part) in newest {
            match part {
                Ok(part) if part.is_removed => garbage.push(tombstone(&key)),
                Ok(part) => parts.push(part),
                Err(_) => {
                    // A cut with a hole would tear transactions without saying so. Replaying has reported the record.
                    self.remove_cut(out, link);
                    return None;
                }
            }
        }
        self.write(out, garbage);
        Some(StoredCut::of_parts(head, parts.into_iter()))
    }

    /// Replaces a link's cut.
    pub(crate) fn write_cut(&mut self, out: &mut Out, link: LinkId, cut: &mut StoredCut) {
        let head_key = key(Kind::Head, link, &[]);
        let generation = self.get::<Head>(&head_key).map_or(0, |head| head.generation) + 1;
        cut.head.generation = generation;
        let record = |name: &[u8], value: Bytes| {
            let key = key(Kind::Part, link, &[name, &generation.to_be_bytes()[..]].concat());
            Record { key, value: Some(value) }
        };
        let mut new: BTreeMap<_, _> = cut.parts().into_iter().map(|(name, part)| (name, encode(&part))).collect();
        let (mut records, mut replaced) = (Vec::new(), Vec::new());
        for (key, old) in self.all(Kind::Part, link) {
            let Some((name, _)) = split(key) else { continue };
            match new.remove(name) {
                Some(value) if value == *old => {}
                Some(value) => {
                    records.push(record(name, value));
                    replaced.push(tombstone(key));
                }
                None => {
                    let removal = record(name, encode(&Part { is_removed: true, ..Part::default() }));
                    replaced.extend([tombstone(key), tombstone(&removal.key)]);
                    records.push(removal);
                }
            }
        }
        records.extend(new.into_iter().map(|(name, value)| record(&name, value)));
        records.push(Record { key: head_key, value: Some(encode(&cut.head)) });
        records.extend(replaced);
        self.write(out, records);
    }
}
