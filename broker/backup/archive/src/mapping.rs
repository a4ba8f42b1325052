//! Finds the cuts that no intact map has, to write one or to warn of them.
//!
//! A map is made from the stored cuts alone. So the same step maps new cuts, those of release 0.3, and those whose map is damaged.

use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{MAP_CUTS_MAX, MAP_PLACES, WARNINGS_MAX};
use crate::map::{MapWriter, cuts_of};
use crate::rows::span_of;
use crate::tails::Tails;
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mapped {
    /// The last cut that needs no more attention.
    pub upto: u64,
    /// How much was downloaded.
    pub bytes: u64,
}

impl Archive {
    /// Checks the map that has the first of these cuts, or else writes one for as many of them as fit.
    pub async fn map_cuts(&self, cuts: RangeInclusive<u64>, section_bytes: usize) -> Result<Mapped> {
        let (first, mut bytes) = (*cuts.start(), 0);
        let mut last = (first + MAP_CUTS_MAX - 1).min(*cuts.end());
        for listed in self.list_maps(first..=last + MAP_CUTS_MAX).await? {
            let (from, upto) = cuts_of(&listed).into_inner();
            if from <= first {
                bytes += listed.entry.size;
                // Whatever keeps a map from being read, another one helps.
                if self.check_map(&listed).await.is_ok() {
                    return Ok(Mapped { upto, bytes });
                }
            }
            last = last.min(if from <= first { upto } else { from - 1 });
        }
        let (mut map, mut chain, mut upto) = (MapWriter::default(), self.chain(first..=last), first);
        while map.places < MAP_PLACES {
            let link = match chain.next_link().await {
                Ok(Some(link)) if link.fork.is_none() => link,
                Err(error @ ArchiveError::Unreachable(_)) => return Err(error),
                // A cut that may not be read ends the map. If it is the first, it is left out.
                _ => break,
            };
            upto = *link.numbers.end();
            // Readers have to come to a damaged cut, to look for its places elsewhere.
            let Ok(stored) = link.cut else { break };
            bytes += stored.size + stored.spare_size;
            map.add(&stored);
        }
        self.write_map(map, section_bytes).await?;
        Ok(Mapped { upto, bytes })
    }

    /// Names the damaged maps that have no replacement, and counts the cuts without a map that the newest one needs.
    pub(crate) async fn map_warnings(&self, newest: u64) -> Result<Vec<String>> {
        let Ok(state) = tolerate(self.load(newest).await)? else { return Ok(Vec::new()) };
        let mut tails = Tails::new(self);
        for (at, row) in state.rows() {
            if state.topic(at.topic).is_some_and(|topic| topic.last_live_cut.is_none()) {
                tails.want(*at, row, newest, span_of(row));
            }
        }
        let (floor, mut intact, mut damaged) = (self.floor().await?, Vec::new(), Vec::new());
        for listed in self.list_maps(1..=newest).await? {
            match self.check_map(&listed).await {
                Ok(()) => intact.push(cuts_of(&listed).into_inner()),
                // An expiry deletes cuts before their maps, and release 0.3 deletes no maps.
                Err(error) if listed.round < floor && error.is_missing() => {}
                Err(error) => damaged.push((listed.round, error)),
            }
        }
        intact.sort_unstable();
        damaged.retain(|(cut, _)| !intact.iter().any(|(first, last)| (first..=last).contains(&cut)));
        let slower =
            |(cut, error)| format!("the map up to cut {cut} cannot be used, which only slows restores: {error}");
        let mut warnings: Vec<String> = damaged.into_iter().take(WARNINGS_MAX).map(slower).collect();
        let end = state.head().mapped.clamp(newest.saturating_sub(2 * MAP_CUTS_MAX), newest) + 1;
        let (mut next, mut unmapped) = (tails.since().unwrap_or(end), 0);
        for (first, last) in intact.into_iter().chain([(end, end)]) {
            unmapped += first.min(end).saturating_sub(next);
            next = next.max(last + 1);
        }
        warnings.extend((unmapped > 0).then(|| {
            format!("{unmapped} cut(s) that the newest one needs are in no map, so a restore has to read each of them")
        }));
        Ok(warnings)
    }
}
