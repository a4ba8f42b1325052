//! Checks one object of the backup, and lists the objects that it names. `archivist/checks.rs` decides what follows from that.

use archive::{Archive, ArchiveError, ShortName, StoredCut, tail_base};
use bytes::Bytes;
use prost::Message;
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::BTreeMap;

/// A sealed stretch of a partition.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Stretch {
    pub(crate) at: TopicPartition,
    pub(crate) index: pb::ObjectRef,
    pub(crate) end: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Object {
    Cut(u64),
    /// With the first cut that was seen to name it.
    Catalog(pb::ObjectRef, u64),
    Index {
        stretch: Stretch,
        leads_to: Earlier,
    },
    Pack {
        pack: pb::ObjectRef,
        named_by: Namer,
        places: Vec<(TopicPartition, pb::Place)>,
    },
}

/// The earlier stretches that an index leads on to. What it lists may expire once it is not the newest of its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    All,
    /// The one that was written with it, which no cut names.
    Pruned,
    Nothing,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Namer {
    Cut(u64),
    Index(Stretch),
}

impl Object {
    pub(crate) fn name(&self) -> ShortName {
        match self {
            Self::Cut(number) => ShortName::new(*number, &[]),
            Self::Catalog(object, _)
            | Self::Pack { pack: object, .. }
            | Self::Index { stretch: Stretch { index: object, .. }, .. } => ShortName::new(object.round, &object.id),
        }
    }

    pub(crate) fn round(&self) -> u64 {
        self.name().round
    }

    /// Whether it has a stand-in while it is intact.
    pub(crate) fn is_kept_twice(&self) -> bool {
        matches!(self, Self::Catalog(..) | Self::Index { .. })
    }

    pub(crate) fn stretch(&self) -> Option<&Stretch> {
        match self {
            Self::Index { stretch, .. } | Self::Pack { named_by: Namer::Index(stretch), .. } => Some(stretch),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    pub(crate) object: Object,
    pub(crate) reads_records: bool,
    /// For a stretch: the newest index of its partition, which says whether it is still needed.
    pub(crate) newest_index: Option<pb::ObjectRef>,
}

#[derive(Debug, Default)]
pub struct Checked {
    /// How much was downloaded.
    pub(crate) bytes: u64,
    pub(crate) named: Vec<Object>,
    /// Those of a catalog.
    pub(crate) live_topics: Vec<TopicId>,
    /// For each row that a cut adds, the first offset that a restore can read.
    pub(crate) starts: Vec<(TopicPartition, u64)>,
    /// With what is wrong. A pack has only its damaged places.
    pub(crate) damaged: Option<(Object, String)>,
}

/// For the newest cut. That must not need a stand-in: older cuts are mended from it, and release 0.3 has to be able to restore it.
pub(crate) async fn run(archive: &Archive, check: Check) -> Result<Checked, ArchiveError> {
    let originals = archive.without_stand_ins();
    let mut checked = match judge(&check.object, read(&originals, &check).await) {
        Ok(checked) => checked,
        // A bad sector or a lost key must not count against a cut that no longer needs the object.
        Err(error) => {
            let is_unneeded = is_replaced(archive, &check).await.unwrap_or(false);
            return if is_unneeded { Ok(Checked::default()) } else { Err(error) };
        }
    };
    if checked.damaged.is_some() {
        expect_history(archive).await?;
        if is_replaced(archive, &check).await? {
            checked.damaged = None;
        } else if check.object.is_kept_twice() && mend(archive, &check.object).await.is_ok() {
            // One that was missing is back.
            return judge(&check.object, read(&originals, &check).await);
        }
    }
    Ok(checked)
}

/// Makes the damage of an object a result.
pub(crate) fn judge(object: &Object, read: Result<Checked, ArchiveError>) -> Result<Checked, ArchiveError> {
    match read {
        Err(error) if error.is_damage() => {
            Ok(Checked { damaged: Some((object.clone(), error.to_string())), ..Checked::default() })
        }
        outcome => outcome,
    }
}

/// Mends as much of an object as the rest of the backup allows. Returns the bytes that it has downloaded in search of records.
pub(crate) async fn mend(archive: &Archive, object: &Object) -> Result<u64, ArchiveError> {
    match object {
        Object::Cut(number) => archive.mend_cut(*number).await?,
        Object::Catalog(catalog, _) => archive.mend_catalog(catalog).await?,
        Object::Index { stretch, .. } => archive.mend_index(&stretch.index).await?,
        Object::Pack { pack, places, .. } => return archive.mend_places(pack, places).await,
    }
    Ok(0)
}

/// A share that is not mounted lacks everything, which says nothing about single objects.
pub(crate) async fn expect_history(archive: &Archive) -> Result<(), ArchiveError> {
    let gone = || ArchiveError::NotInBackup(format!("the store no longer has history {}", archive.id()));
    archive.is_present(0).await?.then_some(()).ok_or_else(gone)
}

/// Lists the catalog of a cut, the newest indexes that its rows need, and all its packs. A place below the log start may complete an
/// earlier cut.
pub(crate) fn additions(stored: StoredCut) -> Checked {
    let number = stored.cut.number;
    let mut named = Vec::from_iter(stored.cut.catalog.map(|catalog| Object::Catalog(catalog, number)));
    let mut starts = Vec::new();
    for of in &stored.cut.topics {
        let Ok(topic) = topic_id(&of.topic_id) else { continue };
        for row in &of.rows {
            let Some(copy) = &row.copy else { continue };
            let (at, end) = (TopicPartition { topic, partition: row.partition }, tail_base(copy));
            starts.push((at, row.start.max(copy.first)));
            let index = copy.index.clone().filter(|_| end > row.start);
            named.extend(
                index.map(|index| Object::Index { stretch: Stretch { at, index, end }, leads_to: Earlier::Pruned }),
            );
        }
    }
    named.extend(packs(places_of(stored.cut.topics), &Namer::Cut(number)));
    Checked { bytes: stored.size + stored.spare_size, named, starts, ..Checked::default() }
}

/// Whether the partition's newest index does not lead to the object, as after it was sealed anew. That may then have expired.
async fn is_replaced(archive: &Archive, check: &Check) -> Result<bool, ArchiveError> {
    let Some((stretch, newest)) = check.object.stretch().zip(check.newest_index.as_ref()) else { return Ok(false) };
    let is_reached = match &check.object {
        Object::Pack { pack, places, .. } => {
            let end = places.last().map_or(0, |(_, place)| place.end);
            leads_to_pack(archive, newest, pack, end).await
        }
        _ if stretch.index == *newest => Ok(true),
        _ => {
            let index = archive.read_index(newest).await;
            index.map(|index| index.earlier.iter().any(|earlier| earlier.index.as_ref() == Some(&stretch.index)))
        }
    };
    match is_reached {
        Ok(is_reached) => Ok(!is_reached),
        Err(error) if error.is_damage() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether the stretch with the offset before `end` uses this pack. A pack can outlast the index that has first named it.
async fn leads_to_pack(
    archive: &Archive,
    newest: &pb::ObjectRef,
    pack: &pb::ObjectRef,
    end: u64,
) -> Result<bool, ArchiveError> {
    let mut index = archive.read_index(newest).await?;
    let earlier = index.earlier.iter().find(|stretch| end <= stretch.end).and_then(|stretch| stretch.index.clone());
    if let Some(earlier) = earlier {
        index = archive.read_index(&earlier).await?;
    }
    Ok(index.places.iter().any(|place| place.pack.as_ref() == Some(pack)))
}

pub(crate) async fn read(archive: &Archive, check: &Check) -> Result<Checked, ArchiveError> {
    let (bytes, named) = match &check.object {
        Object::Cut(number) => {
            let stored = archive.check_cut(*number).await?;
            let mut named = packs(places_of(stored.cut.topics), &Namer::Cut(*number));
            named.extend(stored.cut.catalog.map(|catalog| Object::Catalog(catalog, *number)));
            (stored.size + stored.spare_size, named)
        }
        Object::Catalog(catalog, _) => {
            let catalog = archive.check_catalog(catalog).await?;
            let live = catalog.topics.iter().filter(|topic| topic.last_live_cut.is_none());
            let live_topics = live.filter_map(|topic| topic_id(&topic.id).ok()).collect();
            return Ok(Checked { bytes: catalog.encoded_len() as u64, live_topics, ..Checked::default() });
        }
        Object::Index { stretch, leads_to } => {
            let (index, at) = (archive.check_index(&stretch.index).await?, stretch.at);
            let bytes = index.encoded_len() as u64;
            let mut named = packs(index.places.into_iter().map(|place| (at, place)), &Namer::Index(stretch.clone()));
            let is_wanted = |earlier: &pb::Stretch| match leads_to {
                Earlier::All => true,
                Earlier::Pruned => earlier.index.as_ref().is_some_and(|index| index.round == stretch.index.round),
                Earlier::Nothing => false,
            };
            named.extend(index.earlier.into_iter().filter(is_wanted).filter_map(|earlier| {
                Some(Object::Index {
                    stretch: Stretch { at, index: earlier.index?, end: earlier.end },
                    leads_to: Earlier::Nothing,
                })
            }));
            (bytes, named)
        }
        Object::Pack { pack, named_by, places } => {
            let (size, flaws) = archive.check_places(pack, places, check.reads_records).await?;
            let places = flaws.iter().map(|(position, _)| places[*position].clone()).collect();
            let object = Object::Pack { pack: pack.clone(), named_by: named_by.clone(), places };
            let damaged = flaws.first().map(|(_, flaw)| (object, flaw.to_string()));
            return Ok(Checked { bytes: if check.reads_records { size } else { 0 }, damaged, ..Checked::default() });
        }
    };
    Ok(Checked { bytes, named, ..Checked::default() })
}

fn places_of(topics: Vec<pb::TopicRows>) -> Vec<(TopicPartition, pb::Place)> {
    let mut places = Vec::new();
    for (topic, rows) in topics.into_iter().filter_map(|of| Some((topic_id(&of.topic_id).ok()?, of.rows))) {
        for row in rows {
            let at = TopicPartition { topic, partition: row.partition };
            places.extend(row.places.into_iter().map(|place| (at, place)));
        }
    }
    places
}

pub(crate) fn packs(places: impl IntoIterator<Item = (TopicPartition, pb::Place)>, named_by: &Namer) -> Vec<Object> {
    let mut by_id = BTreeMap::<Bytes, (pb::ObjectRef, Vec<_>)>::new();
    for (at, place) in places {
        let Some(pack) = place.pack.clone() else { continue };
        by_id.entry(pack.id.clone()).or_insert((pack, Vec::new())).1.push((at, place));
    }
    by_id.into_values().map(|(pack, places)| Object::Pack { pack, named_by: named_by.clone(), places }).collect()
}
