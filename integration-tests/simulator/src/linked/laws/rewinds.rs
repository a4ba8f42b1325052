//! What rewinds remove must be found among the strays of the same broker.
//!
//! A replica's log is noted between the controllers' order and the moment at which its broker hears of it. At the end the
//! strays are read as an operator would read them: tails as files of batches, and whole logs as logs.

use super::logs::{read, values_in};
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::node::{Node, ROOT};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use bytes::Bytes;
use log::{Log, LogConfig};
use protocol::batch::{Header, batches};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::links::{Rewind, RewindTo};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// A record: its leader epoch, offset and value.
type Name = (Option<u32>, u64, u64);

#[derive(Debug, Default)]
pub(super) struct Rewinds {
    /// The records that a replica has to keep aside, by its data directory and the number of the rewind.
    owed: BTreeMap<(Uuid, TopicPartition, u32), Vec<Name>>,
    /// How many rewinds were ordered since each replica last ran.
    missed: BTreeMap<(Side, BrokerId, TopicPartition), u32>,
    /// The data directories of which there is a snapshot.
    with_snapshot: BTreeSet<Uuid>,
}

fn names(header: &Header, batch: &Bytes) -> Vec<Name> {
    values_in(batch).into_iter().map(|(offset, value)| (header.leader_epoch, offset, value)).collect()
}

impl Rewinds {
    /// A snapshot that is put back takes the strays with it, like a new disk.
    pub(super) fn look_at_disk(&mut self, node: &Node) {
        if node.copy.is_some() {
            self.with_snapshot.insert(node.directory);
        } else if self.with_snapshot.remove(&node.directory) {
            self.owed.retain(|(directory, ..), _| *directory != node.directory);
        }
    }

    /// The controllers have ordered a rewind of a replica on this machine.
    pub(super) fn ordered(&mut self, side: Side, node: &Node, at: TopicPartition, tally: &mut Tally) {
        if node.process.is_none() {
            let missed = self.missed.entry((side, node.id, at)).or_default();
            *missed += 1;
            tally.sometimes(if *missed == 1 {
                Sometimes::ReplicaMissedRewind
            } else {
                Sometimes::ReplicaMissedTwoRewinds
            });
        }
    }

    /// Notes what a running replica would lose by the latest rewind, unless its broker has heard of that already.
    pub(super) fn look(&mut self, side: Side, node: &Node, at: TopicPartition, rewind: Rewind) -> Result<(), String> {
        let Some(process) = node.process.as_ref().filter(|_| !node.damaged.contains(&at)) else { return Ok(()) };
        let (id, Some(partition)) = (process.who().id, process.partition(at)) else { return Ok(()) };
        self.missed.remove(&(side, id, at));
        let known = process.image().links.foreign_log(at).rewind.map_or(0, |known| known.number);
        if known + 1 != rewind.number || partition.log().is_poisoned() {
            return Ok(());
        }
        let log = partition.log();
        let from = match rewind.to {
            RewindTo::End(end) => end.max(log.start_offset()),
            RewindTo::Empty(_) => log.start_offset(),
        };
        // A power failure may take the rest before the rewind does.
        let upto = partition.replica().high_watermark().min(log.durable_end());
        let owed = read(log, from, upto)?.iter().flat_map(|(header, batch)| names(header, batch)).collect();
        self.owed.insert((node.directory, at, rewind.number), owed);
        Ok(())
    }

    /// Checks a machine's strays, as they would be after a power failure.
    pub(super) fn judge(&self, side: Side, node: &Node, tally: &mut Tally) -> Result<(), String> {
        let here = self.owed.iter().filter(|((directory, at, _), owed)| {
            *directory == node.directory && !owed.is_empty() && !node.damaged.contains(at)
        });
        let (id, mut aside) = (node.id, None);
        for ((_, at, number), owed) in here {
            let aside = aside.get_or_insert_with(|| strays(node));
            let missing: Vec<_> = owed.iter().filter(|name| !aside.contains(*name)).collect();
            let what = || {
                format!(
                    "{at}: rewind {number} took (epoch, offset, value) {missing:?} from broker {id} of {side}, of {} records",
                    owed.len()
                )
            };
            holds(Law::RewoundRecordsAreKept, missing.is_empty(), what)?;
            tally.sometimes(Sometimes::RewoundRecordsFoundAside);
        }
        Ok(())
    }
}

/// Every record that can be read from a machine's strays after a power failure.
fn strays(node: &Node) -> BTreeSet<Name> {
    let disk = node.disk.fork();
    disk.crash(&mut || false);
    let (mut found, mut logs) = (BTreeSet::new(), BTreeSet::new());
    for path in disk.files_below(&Path::new(ROOT).join("strays")).unwrap_or_default() {
        if path.extension().is_some_and(|extension| extension == "log") {
            logs.extend(path.parent().map(Path::to_owned));
            continue;
        }
        for batch in batches(&Bytes::from(disk.contents(&path).unwrap_or_default())).flatten() {
            found.extend(Header::parse(&batch).map(|header| names(&header, &batch)).unwrap_or_default());
        }
    }
    for dir in logs {
        let Ok((log, _)) = Log::open(Arc::new(disk.clone()), &dir, LogConfig::default()) else { continue };
        for (header, batch) in read(&log, log.start_offset(), log.end_offset()).unwrap_or_default() {
            found.extend(names(&header, &batch));
        }
    }
    found
}
