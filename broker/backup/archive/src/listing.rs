//! Lists the objects of one kind in a range of rounds, one folder at a time. Objects with names that no writer would choose are left out, so
//! nothing foreign is ever read or deleted.

use crate::error::Result;
use crate::history::Archive;
use crate::limits::FOLDER_ROUNDS;
use crate::names::{Kind, last_part};
use crate::store::Entry;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) round: u64,
    pub(crate) id: Vec<u8>,
    pub(crate) entry: Entry,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

#[derive(Debug)]
struct Folder {
    name: String,
    first_round: u64,
    /// The rounds of each folder in it. 1 if it has objects.
    step: u64,
}

#[derive(Debug)]
pub(crate) struct Lister {
    archive: Archive,
    kind: Kind,
    rounds: RangeInclusive<u64>,
    order: Order,
    /// The next one is the last.
    folders: Vec<Folder>,
}

/// The name of a cut, catalog, index or pack, short enough to remember millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShortName {
    pub round: u64,
    /// The second half of its random id. Zeroes for a cut.
    id: [u8; 8],
}

impl ShortName {
    pub fn new(round: u64, id: &[u8]) -> Self {
        Self { round, id: id.last_chunk().copied().unwrap_or_default() }
    }
}

impl Archive {
    /// How many objects the store has of each of the [`FOLDER_ROUNDS`] rounds in the folders with this number, and the names of those
    /// that are not stand-ins.
    pub async fn count_objects(&self, folder: u64) -> Result<(Vec<u32>, BTreeSet<ShortName>)> {
        let (mut counts, mut names) = (vec![0; FOLDER_ROUNDS as usize], BTreeSet::new());
        for kind in Kind::ESSENTIAL {
            for entry in self.list(&self.names().folder_of(kind, folder * FOLDER_ROUNDS)).await?.objects {
                if let Some((round, id)) = self.names().parse(kind, &entry.name) {
                    counts[(round % FOLDER_ROUNDS) as usize] += 1;
                    names.extend((kind != Kind::StandIn).then(|| ShortName::new(round, &id)));
                }
            }
        }
        Ok((counts, names))
    }
}

impl Lister {
    pub(crate) fn new(archive: &Archive, kind: Kind, rounds: RangeInclusive<u64>, order: Order) -> Lister {
        let top = Folder { name: archive.names().folder(kind), first_round: 0, step: FOLDER_ROUNDS * FOLDER_ROUNDS };
        Lister { archive: archive.clone(), kind, rounds, order, folders: vec![top] }
    }

    /// The objects of the next folder that has any.
    pub(crate) async fn next_folder(&mut self) -> Result<Option<Vec<Listed>>> {
        while let Some(folder) = self.folders.pop() {
            let listing = self.archive.list(&folder.name).await?;
            if folder.step > 1 {
                self.descend(&folder, listing.folders);
                continue;
            }
            let objects = self.objects(listing.objects);
            if !objects.is_empty() {
                return Ok(Some(objects));
            }
        }
        Ok(None)
    }

    /// The round of the next object.
    pub(crate) async fn first_round(mut self) -> Result<Option<u64>> {
        Ok(self.next_folder().await?.and_then(|objects| objects.first().map(|object| object.round)))
    }

    fn descend(&mut self, parent: &Folder, names: Vec<String>) {
        let child = |name: String| {
            let first_round =
                last_part(&name).parse::<u64>().ok()?.checked_mul(parent.step)?.checked_add(parent.first_round)?;
            let is_wanted =
                first_round <= *self.rounds.end() && first_round.saturating_add(parent.step) > *self.rounds.start();
            is_wanted.then_some(Folder { name, first_round, step: parent.step / FOLDER_ROUNDS })
        };
        let mut children: Vec<Folder> = names.into_iter().filter_map(child).collect();
        children.sort_by_key(|folder| folder.first_round);
        if self.order == Order::OldestFirst {
            children.reverse();
        }
        self.folders.append(&mut children);
    }

    fn objects(&self, entries: Vec<Entry>) -> Vec<Listed> {
        let listed = |entry: Entry| {
            let (round, id) = self.archive.names().parse(self.kind, &entry.name)?;
            self.rounds.contains(&round).then_some(Listed { round, id, entry })
        };
        let mut objects: Vec<Listed> = entries.into_iter().filter_map(listed).collect();
        if self.order == Order::NewestFirst {
            objects.reverse();
        }
        objects
    }
}
