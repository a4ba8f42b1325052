//! A reader's way through the cuts in which its tails lie: by maps where there are any, and otherwise cut by cut.
//!
//! Invariant: it finds the same places either way. A map counts only if it is of the store's own cuts, and follows what was read before
//! it. One that cannot be read for any reason is passed over, and `verify` reports it.

use crate::calls::concurrently;
use crate::chain::{Chain, CutHash};
use crate::error::Result;
use crate::history::Archive;
use crate::limits::{CALLS_IN_FLIGHT, MAP_READ_AHEAD_BYTES};
use crate::listing::Listed;
use crate::map::{Additions, Map};
use crate::tails::{Need, Tails};
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use protocol::ids::TopicPartition;
use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::ops::RangeInclusive;

pub(crate) struct Route {
    archive: Archive,
    wanted: BTreeSet<TopicPartition>,
    next: u64,
    last: u64,
    /// The hash of the cut before `next`, once that has been passed.
    previous: Option<CutHash>,
    looks_for_maps: bool,
    /// In the order of their first cuts.
    maps: VecDeque<Map>,
    /// What the first of them have.
    ahead: VecDeque<Result<Additions>>,
    /// Those before the next map.
    cuts: Option<Chain>,
}

impl Route {
    /// Up to the cut `last`. No map is expected after the cut `mapped`.
    pub(crate) fn new(archive: &Archive, tails: &Tails, last: u64, mapped: u64) -> Route {
        let (archive, wanted, next) = (archive.clone(), tails.partitions(), tails.since().unwrap_or(last + 1));
        let looks_for_maps = next <= mapped;
        Route {
            archive,
            wanted,
            next,
            last,
            previous: None,
            looks_for_maps,
            maps: VecDeque::new(),
            ahead: VecDeque::new(),
            cuts: None,
        }
    }

    /// Passes one map or one cut. Returns the needs of each cut, and at the end those that none has accounted for.
    pub(crate) async fn step(&mut self, tails: &mut Tails) -> Result<Vec<Vec<Need>>> {
        if mem::take(&mut self.looks_for_maps) {
            self.maps = find_maps(&self.archive, self.next..=self.last, &self.wanted).await.into();
        }
        if self.ahead.is_empty() {
            self.ahead = read_ahead(&self.archive, &self.maps, &self.wanted).collect().await;
        }
        match self.maps.pop_front_if(|map| *map.cuts.start() <= self.next) {
            Some(map) => Ok(self.pass_map(&map, tails)),
            None => Ok(vec![self.pass_cut(tails).await?]),
        }
    }

    fn pass_map(&mut self, map: &Map, tails: &mut Tails) -> Vec<Vec<Need>> {
        self.cuts = None;
        let follows = self.previous.is_none() || self.previous == map.previous;
        let Some(Ok(additions)) = self.ahead.pop_front().filter(|_| follows) else { return Vec::new() };
        (self.next, self.previous) = (map.cuts.end() + 1, Some(map.hash));
        additions.into_values().map(|places| tails.advance_mapped(places, map.oldest_round)).collect()
    }

    async fn pass_cut(&mut self, tails: &mut Tails) -> Result<Vec<Need>> {
        let upto = self.maps.front().map_or(self.last, |map| map.cuts.start() - 1);
        let cuts = self.cuts.get_or_insert_with(|| self.archive.chain(self.next..=upto).after(self.previous));
        let Some(link) = cuts.next_link().await? else { return Ok(tails.finish()) };
        // Either side of a fork may be the foreign one, and the earlier side has been used. So it cannot be skipped.
        if let Some(fork) = link.fork {
            return Err(fork);
        }
        (self.next, self.previous) = (link.numbers.end() + 1, link.cut.as_ref().ok().map(|stored| stored.hash));
        match &link.cut {
            Ok(stored) => Ok(tails.advance(&stored.cut)),
            Err(damage) => {
                // Only the rows of later cuts show where a bridge has to lead.
                if !mem::take(&mut self.maps).is_empty() {
                    self.cuts = None;
                }
                tails.skip(&link.numbers, damage).await.map(|()| Vec::new())
            }
        }
    }
}

/// Each map vouches for the one before it, so few cuts have to be read.
async fn find_maps(archive: &Archive, cuts: RangeInclusive<u64>, wanted: &BTreeSet<TopicPartition>) -> Vec<Map> {
    let listed = archive.list_maps(cuts).await.unwrap_or_default();
    let (mut opened, mut maps, mut hashes) =
        (open_last_first(archive, &listed, wanted), Vec::new(), BTreeSet::<CutHash>::new());
    while let Some(map) = opened.next().await {
        let Ok(map) = map else { continue };
        if hashes.contains(&map.hash) || archive.expect_cuts_of(&map).await.is_ok() {
            hashes.extend(map.previous);
            maps.push(map);
        }
    }
    maps.sort_by_key(|map| *map.cuts.start());
    maps
}

fn open_last_first<'a>(
    archive: &'a Archive,
    listed: &'a [Listed],
    wanted: &'a BTreeSet<TopicPartition>,
) -> BoxStream<'a, Result<Map>> {
    concurrently(listed.iter().rev().map(|map| archive.open_map(map, Some(wanted)).boxed()).collect(), CALLS_IN_FLIGHT)
}

/// Reads the first map, and the next ones too if little is wanted of them.
fn read_ahead<'a>(
    archive: &'a Archive,
    maps: &'a VecDeque<Map>,
    wanted: &'a BTreeSet<TopicPartition>,
) -> BoxStream<'a, Result<Additions>> {
    let (mut reads, mut bytes) = (Vec::new(), 0);
    for map in maps.iter().take(CALLS_IN_FLIGHT) {
        reads.push(archive.read_map(map, wanted).boxed());
        bytes += map.wanted_bytes();
        if bytes >= MAP_READ_AHEAD_BYTES {
            break;
        }
    }
    concurrently(reads, CALLS_IN_FLIGHT)
}
