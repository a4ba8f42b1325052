//! The cuts in the store. Each is noted when it is written, and is read later as a restore would, by the product's readers but without
//! faults.

use super::contents::compare;
use super::exactness::offsets_in;
use super::{BackupLaws, COPIER};
use crate::clock::wall;
use crate::laws::{Law, holds};
use crate::plan::INPUT;
use crate::sometimes::Sometimes;
use crate::world::World;
use archive::testing::{MemoryStore, TestHost, block_on};
use archive::{Archive, ArchiveError, Chosen, Copied, Keys, Moment, Part, Rival, State, Topics, Wanted};
use bytes::Bytes;
use futures_util::StreamExt;
use protocol::batch::Header;
use protocol::extract::Position;
use protocol::ids::{HistoryId, Millis, TopicId, TopicPartition};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1::Row;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const YEAR_MS: u64 = 365 * 86_400_000;

type Batches = BTreeMap<TopicPartition, Vec<(Header, Bytes)>>;

#[derive(Default)]
pub(in crate::backed) struct Cuts {
    pub(in crate::backed) archive: Option<Archive>,
    /// The state at each cut, and when it was written. That is 0 for those of a clone.
    pub(super) written: Vec<(State, Millis)>,
    /// For each partition and epoch, the highest offset that a cut has called stored.
    pub(super) stored: BTreeMap<TopicPartition, BTreeMap<u32, u64>>,
    /// The cuts that a later one has called exact and complete, or that were read as such.
    complete: BTreeSet<u64>,
    /// How far each partition was committed when the newest cut was written, and before it began.
    pub(super) committed: [BTreeMap<TopicPartition, u64>; 2],
    /// The same for the copier's offset.
    copier_at: [Option<u64>; 2],
    /// A clone writes to the same history, or has done so.
    pub(in crate::backed) is_shared: bool,
    /// The cuts that it has written.
    pub(super) of_clone: BTreeSet<u64>,
    /// For each of those, the earliest and the latest time at which it may have been written.
    clone_wrote: BTreeMap<u64, (Millis, Millis)>,
    /// When `written` last had all cuts of the store.
    noted_at: Millis,
    /// The rivals whose pins this cluster has written.
    pub(super) disputes: Vec<Rival>,
    /// The cuts that may have been taken while the cluster was a mirror.
    pub(super) of_mirror: BTreeSet<u64>,
    /// All cuts up to this one were read.
    read_to: u64,
    /// The cut that a restore took when so many were written.
    latest: Option<(usize, u64)>,
    pub(in crate::backed) pins: BTreeMap<String, u64>,
    /// The ids of the restores whose pin a full store has refused.
    pub(in crate::backed) refused_restore_pins: BTreeSet<String>,
    /// The objects that expiry has deleted.
    pub(in crate::backed) deleted: BTreeSet<String>,
}

/// Where a cut's row begins and ends.
pub(super) fn span(state: &State, at: TopicPartition) -> Option<(u64, Position)> {
    let row = state.row(at)?;
    let mut end = row.end.unwrap_or_default();
    // A link's cut has no epoch for a log that the owner has emptied. The mirror may still have the records, and a restore then
    // takes those that are stored.
    if end.epoch.is_none() && row.start < end.offset {
        let stored = row.copy.as_ref().and_then(|copy| copy.stored);
        end = stored.filter(|stored| stored.offset == end.offset).unwrap_or(end);
    }
    Some((row.start, end.into()))
}

/// Whether a cut has a topic, and calls its ends exact.
pub(super) fn is_exact_for(state: &State, topic: TopicId) -> bool {
    let inexact = state.head().inexact.as_ref();
    state.topic(topic).is_some_and(|topic| topic.last_live_cut.is_none())
        && inexact.is_none_or(|inexact| !inexact.everything && !inexact.topic_ids.contains(&topic_id_bytes(topic)))
}

/// The partitions of the topics that existed at a cut.
pub(super) fn live_rows(state: &State) -> BTreeSet<TopicPartition> {
    let is_live = |at: &TopicPartition| state.topic(at.topic).is_some_and(|topic| topic.last_live_cut.is_none());
    state.rows().keys().copied().filter(is_live).collect()
}

impl Cuts {
    pub(in crate::backed) fn open(&mut self, store: Arc<MemoryStore>, keys: Arc<Keys>, id: HistoryId) {
        let opened = block_on(Archive::open(store, keys, TestHost::new(0), id));
        self.archive = Some(opened.expect("the operator has just created it"));
    }

    pub(in crate::backed) fn newest(&self) -> Option<&State> {
        self.written.last().map(|(state, _)| state)
    }

    /// The store has lost this cut, and is about to get another with its number. No cut has called the newest one complete.
    pub(in crate::backed) fn forget_if_newest(&mut self, number: u64) {
        if number == self.written.len() as u64 {
            self.written.pop();
            self.latest = None;
        }
    }

    pub(super) fn get(&self, number: u64) -> Option<&(State, Millis)> {
        self.written.get(usize::try_from(number.checked_sub(1)?).ok()?)
    }

    pub(super) fn newest_complete(&self) -> Option<&(State, Millis)> {
        self.get(*self.complete.last()?)
    }

    /// The cut that a restore takes if it names no moment, or offers if that is disputed. None: it is a clone's.
    pub(super) fn latest(&mut self) -> Result<Option<&State>, ArchiveError> {
        let number = match self.latest {
            Some((written, number)) if written == self.written.len() && !self.is_shared => number,
            _ => {
                let archive = self.archive.as_ref().expect("only a backup that was started has an RPO");
                let wanted = Wanted { moment: Moment::Latest, topics: Topics::All, groups: true, inexact: false };
                block_on(archive.choose_even_disputed(&wanted))?.state.head().number
            }
        };
        self.latest = Some((self.written.len(), number));
        assert!(self.is_shared || self.get(number).is_some(), "the cluster's own cuts are noted when they are written");
        Ok(self.get(number).filter(|_| !self.of_clone.contains(&number)).map(|(state, _)| state))
    }

    /// The cut that a restore would take now, from a store without faults.
    pub(in crate::backed) fn usable(&self, wanted: &Wanted) -> Option<u64> {
        Some(block_on(self.archive.as_ref()?.choose(wanted)).ok()?.state.head().number)
    }

    pub(in crate::backed) fn first_of_window(&self) -> u64 {
        self.archive.as_ref().and_then(|archive| self.floor(archive).ok()).unwrap_or(0)
    }

    pub(in crate::backed) fn has_expired(&self, cut: u64) -> bool {
        cut < self.first_of_window() && !self.pins.values().any(|pinned| *pinned == cut)
    }

    /// The earliest and the latest time at which a cut may have been written.
    fn written_between(&self, number: u64) -> Option<(Millis, Millis)> {
        self.clone_wrote.get(&number).copied().or_else(|| self.get(number).map(|(_, at)| (*at, *at)))
    }

    /// The most time that can lie between this cut and the newest one that either cluster has called complete.
    fn age_of(&self, cut: u64) -> Millis {
        // A cut is taken after the one before it was written, unless it was queued.
        let unqueued = (1..=cut).rfind(|number| self.get(*number).is_none_or(|(it, _)| !it.head().was_queued));
        let taken_after = unqueued.and_then(|number| self.written_between(number - 1)).map_or(0, |(from, _)| from);
        let by_clone = self.of_clone.iter().filter_map(|number| Some(self.get(*number)?.0.head().complete));
        let newest = by_clone.chain(self.complete.last().copied()).max();
        newest.and_then(|number| self.written_between(number)).map_or(0, |(_, until)| until.saturating_sub(taken_after))
    }

    fn note_cut_of_clone(&mut self, state: State, now: Millis) {
        let number = state.head().number;
        self.of_clone.insert(number);
        self.clone_wrote.insert(number, (self.noted_at, now));
        self.written.push((state, 0));
    }

    /// The cut of a moment, with the batches of the partitions for which it is complete.
    fn restore(&self, archive: &Archive, moment: Moment) -> Result<(Chosen, Batches), String> {
        let name = format!("{moment:?}");
        let wanted = Wanted { moment, topics: Topics::All, groups: true, inexact: true };
        let chosen = block_on(archive.choose(&wanted)).map_err(|error| self.broken(&name, &error))?;
        let found = complete_partitions(archive, &chosen).map_err(|error| self.broken(&name, &error))?;
        Ok((chosen, found))
    }

    /// The law that an error of a reader breaks.
    pub(super) fn broken(&self, what: &str, error: &ArchiveError) -> String {
        let is_gone = matches!(error, ArchiveError::Missing { .. } | ArchiveError::NotInBackup(_));
        let law =
            if is_gone && !self.deleted.is_empty() { Law::NothingNeededExpires } else { Law::CutsRestoreTheirEnds };
        law.broken(format!("{what} cannot be read: {error}"))
    }

    /// The next cut and the state at it. None: it is not written yet.
    fn next(&self, archive: &Archive) -> Result<Option<State>, ArchiveError> {
        let mut state = self.newest().cloned().unwrap_or_default();
        let stored = match block_on(archive.read_cut(state.head().number + 1)) {
            Err(ArchiveError::Missing { .. }) => return Ok(None),
            other => other?,
        };
        let changed = stored.cut.catalog.as_ref().filter(|_| stored.cut.catalog != state.head().catalog);
        let catalog = changed.map(|catalog| block_on(archive.read_catalog(catalog)).map(Arc::new)).transpose()?;
        state.apply(&stored.cut, stored.hash, stored.size, catalog)?;
        Ok(Some(state))
    }

    /// The complete cuts in the window that have a topic.
    pub(in crate::backed) fn restorable(&self) -> Result<Vec<u64>, String> {
        let floor = self.floor(self.archive.as_ref().expect("a run ends with a complete cut"))?;
        let has_topic = |number: &u64| self.get(*number).is_some_and(|(state, _)| !live_rows(state).is_empty());
        Ok(self.complete.range(floor..).copied().filter(|it| has_topic(it) && !self.of_clone.contains(it)).collect())
    }

    fn floor(&self, archive: &Archive) -> Result<u64, String> {
        block_on(archive.floor()).map_err(|error| self.broken("the floor", &error))
    }
}

/// The batches of the partitions for which a cut is complete.
fn complete_partitions(archive: &Archive, chosen: &Chosen) -> Result<Batches, ArchiveError> {
    let complete = chosen.spans.keys().copied().filter(|at| chosen.lacks.iter().all(|lack| lack.at != *at));
    let from: BTreeMap<_, _> = complete.map(|at| (at, 0)).collect();
    let mut found: BTreeMap<_, Vec<_>> = from.keys().map(|at| (*at, Vec::new())).collect();
    for part in block_on(archive.records(chosen, &from, false).collect::<Vec<_>>()) {
        let Part::Piece(mut piece) = part? else { unreachable!("nothing is skipped unless that is asked for") };
        let batches = piece.infos.iter().map(|info| (info.header, piece.batches.split_to(info.len)));
        found.entry(piece.at).or_default().extend(batches);
    }
    Ok(found)
}

impl BackupLaws {
    pub(super) fn is_clone(&self) -> bool {
        self.is_copy && self.cuts.is_shared
    }

    /// Notes the clone's cuts before they can expire. The cluster's own were noted when the store took them.
    pub(in crate::backed) fn note_cuts_of_clone(&mut self, now: Millis) -> Result<(), String> {
        let archive = self.cuts.archive.clone().filter(|_| self.cuts.is_shared && !self.is_copy);
        let Some(archive) = archive else { return Ok(()) };
        while let Some(state) = self.cuts.next(&archive).map_err(|error| self.cuts.broken("a clone's cut", &error))? {
            self.cuts.note_cut_of_clone(state, now);
            self.note_mirror();
        }
        self.cuts.noted_at = now;
        Ok(())
    }

    /// The store has taken a cut.
    pub(in crate::backed) fn cut_written(&mut self, world: &mut World) -> Result<(), String> {
        let Some(archive) = self.cuts.archive.clone().filter(|_| !self.is_copy) else { return Ok(()) };
        let state = loop {
            let next = self.cuts.next(&archive).map_err(|error| self.cuts.broken("the newest cut", &error))?;
            let Some(state) = next else { return Ok(()) };
            // The cut that has just been written is the last one.
            if !self.cuts.is_shared || block_on(archive.read_cut(state.head().number + 1)).is_err() {
                break state;
            }
            self.cuts.note_cut_of_clone(state, world.now);
            self.note_mirror();
        };
        self.cuts.noted_at = world.now;
        self.judge_freshness(&state)?;
        self.judge_copier(&state)?;
        self.judge_settings(&state)?;
        self.troubles.look_for_retired(world);
        self.judge_inexactness(&state, world.now)?;
        let head = state.head();
        for (at, row) in state.rows() {
            let deleted_to = self.histories.get(at).map_or(0, |history| history.deleted_to);
            let what = || format!("cut {} lets {at} start at {}, and no log has", head.number, row.start);
            holds(Law::CutsRestoreTheirEnds, row.start <= deleted_to, what)?;
            let stored = Position::from(row.copy.as_ref().and_then(|copy| copy.stored).unwrap_or_default());
            if let Some(epoch) = stored.epoch {
                let highest = self.cuts.stored.entry(*at).or_default().entry(epoch).or_default();
                *highest = stored.offset.max(*highest);
            }
        }
        world.trace.fold([world.now, head.number, head.complete]);
        let before = self.cuts.newest();
        let changed = state.rows().iter().filter(|(at, row)| before.and_then(|it| it.row(**at)) != Some(*row));
        let rows: Vec<_> = changed.map(|(at, row)| (at, row.start, row.end, &row.copy)).collect();
        let (number, complete, inexact) = (head.number, head.complete, &head.inexact);
        let is_repacked = |(at, row): (&TopicPartition, &Row)| {
            let is_deleted = state.topic(at.topic).is_some_and(|topic| topic.last_live_cut.is_some());
            is_deleted && !row.reusable.is_empty() && row.copy.as_ref().is_some_and(|copy| copy.generation == number)
        };
        self.tally.saw_if(state.rows().iter().any(is_repacked), Sometimes::TailRepacked);
        world.trace.note(world.now, None, format_args!("cut {number}, complete: {complete}, {inexact:?}"));
        if world.trace.is_read() {
            rows.iter().for_each(|row| world.trace.line(world.now, None, &format!("  row {row:?}")));
        }
        self.tally.saw_if(head.time_ms.abs_diff(wall(world.now).unsigned_abs()) > YEAR_MS, Sometimes::CutWithWrongTime);
        self.cuts.complete.extend((complete > 0).then_some(complete));

        self.cuts.written.push((state, world.now));
        self.note_mirror();
        Ok(())
    }

    /// A cut is taken after the one before it was written, so it has what was committed by then. One that was queued for the store
    /// is only known to be newer than the one before it.
    fn judge_freshness(&mut self, state: &State) -> Result<(), String> {
        let [when_written, when_begun] = &mut self.cuts.committed;
        let before = std::mem::replace(when_written, self.committed_to.clone());
        if state.head().was_queued {
            self.tally.sometimes(Sometimes::QueuedCutWritten);
        } else {
            *when_begun = before;
        }
        for (&at, &committed) in &*when_begun {
            if is_exact_for(state, at.topic) {
                let (number, end) = (state.head().number, span(state, at).map_or(0, |(_, end)| end.offset));
                let what = || format!("cut {number} ends {at} at {end}, and {committed} was committed before it began");
                holds(Law::ExactCutsAreConsistent, end >= committed, what)?;
            }
        }
        Ok(())
    }

    /// The same for the offset of the group without transactions.
    fn judge_copier(&mut self, state: &State) -> Result<(), String> {
        let (head, [when_written, when_begun]) = (state.head(), &mut self.cuts.copier_at);
        let before = std::mem::replace(when_written, self.copier_at);
        if !head.was_queued {
            *when_begun = before;
        }
        let has_groups = head.inexact.as_ref().is_none_or(|inexact| !inexact.groups);
        let input = self.image.topics.by_name(INPUT).filter(|topic| has_groups && is_exact_for(state, topic.id));
        let Some(input) = input else { return Ok(()) };
        let found = offsets_in(state, TopicPartition { topic: input.id, partition: 0 }).get(COPIER).copied();
        let what = || format!("cut {} has the copier at {found:?}, and began after {when_begun:?}", head.number);
        holds(Law::ExactCutsAreConsistent, found >= *when_begun, what)
    }

    /// A copy that has reported no damage has to verify. The cut that its newest one calls complete has to give its records back,
    /// unless `verify` finds damage that may hurt it.
    pub(in crate::backed) fn judge_copy(
        &mut self,
        world: &World,
        store: Arc<MemoryStore>,
        keys: Arc<Keys>,
        copied: &Copied,
    ) -> Result<(), String> {
        let (Some(original), Some((state, _))) = (self.cuts.archive.clone(), self.cuts.get(copied.newest.unwrap_or(0)))
        else {
            return Ok(());
        };
        let (complete, broken) = (state.head().complete, |error| self.cuts.broken("the history", &error));
        let copy = block_on(Archive::open(store, keys, TestHost::new(0), original.id())).map_err(broken)?;
        let verified = block_on(copy.verify(!copied.damage.is_empty(), &|_| {})).map_err(broken)?;
        let damage = [verified.damage, verified.harmless].concat();
        holds(Law::CutsRestoreTheirEnds, damage.is_empty() || !copied.damage.is_empty(), || {
            format!("verify finds {damage:?}")
        })?;
        let is_hurt = damage
            .iter()
            .filter_map(|it| it.cuts)
            .any(|(first, last)| (first.number..=last.number).contains(&complete));
        if is_hurt || complete < self.cuts.floor(&copy)?.max(1) {
            return Ok(());
        }
        self.tally.sometimes(Sometimes::CopyOfBackupRead);
        self.cuts.archive = Some(copy);
        let verdict = self.read(world, Moment::Cut(complete));
        self.cuts.archive = Some(original);
        verdict
    }

    /// Reads a backup in which the cluster has dealt with damage: all its cuts and pins, or the newest complete one if records are lost.
    pub(in crate::backed) fn judge_mended(
        &mut self,
        world: &World,
        mended: Archive,
        has_loss: bool,
    ) -> Result<(), String> {
        let last = self.cuts.complete.last().copied().unwrap_or(0);
        let first = if has_loss { last } else { self.cuts.floor(&mended)? };
        let pins = self.cuts.pins.keys().filter(|_| !has_loss).cloned().map(Moment::Pin);
        let moments: Vec<Moment> = (first..=last).map(Moment::Cut).chain(pins).collect();
        let original = self.cuts.archive.replace(mended);
        let verdict = moments.into_iter().try_for_each(|moment| self.read(world, moment));
        self.cuts.archive = original;
        verdict.map_err(|text| format!("{text}, after mending"))
    }

    /// Restores every partition for which a cut is complete, and compares it with what was committed at its end.
    pub(super) fn read(&mut self, world: &World, moment: Moment) -> Result<(), String> {
        let Some(archive) = self.cuts.archive.clone() else { return Ok(()) };
        if matches!(moment, Moment::Cut(number) if self.cuts.of_clone.contains(&number)) {
            return Ok(());
        }
        // By such a pin, this cluster says that the cut has its own records.
        let rival = if let Moment::Pin(name) = &moment { Rival::of_pin(name) } else { None };
        let is_claimed = rival.is_some_and(|rival| rival.last_own > 0 && self.cuts.disputes.contains(&rival));
        let (chosen, found) = self.cuts.restore(&archive, moment)?;
        let number = chosen.state.head().number;
        // The other cluster has written it, so its records are not known.
        let is_foreign = self.cuts.get(number).is_none() || (self.cuts.of_clone.contains(&number) && !is_claimed);
        if self.cuts.is_shared && is_foreign {
            return Ok(());
        }
        let law = if number <= self.cuts.read_to { Law::NothingNeededExpires } else { Law::CutsRestoreTheirEnds };
        let what = || format!("cut {number} was called complete, and lacks {:?}: {:?}", chosen.lacks, chosen.warnings);
        holds(law, chosen.is_exact || !self.cuts.complete.contains(&number), what)?;
        self.tally.saw_if(chosen.is_exact && chosen.through > number, Sometimes::CompletedByLaterCut);
        for (at, batches) in found {
            let row = self.cuts.get(number).and_then(|(state, _)| span(state, at));
            let Some(((start, end), history)) = row.zip(self.histories.get(&at)) else {
                holds(Law::CutsRestoreTheirEnds, batches.is_empty(), || format!("cut {number} has no row of {at}"))?;
                continue;
            };
            let name = chosen.state.topic(at.topic).map_or("", |topic| &topic.name);
            let differs = |how| {
                Law::CutsRestoreTheirEnds.broken(format!("cut {number}, {name} ({at}) from {start} to {end:?}: {how}"))
            };
            // Until a mirror has caught up, it lacks the values that its source has removed for the sake of later ones.
            if history.is_compacted && self.cuts.of_mirror.contains(&number) && !is_exact_for(&chosen.state, at.topic) {
                continue;
            }
            compare(history, (start, end), batches, &mut self.tally).map_err(differs)?;
            if end.offset <= start {
                continue;
            }
            let newest =
                self.cuts.newest().and_then(|state| span(state, at)).filter(|(_, last)| last.epoch > end.epoch);
            let is_lost = newest.is_some_and(|(first, last)| first < end.offset && !history.leads(end, last));
            let is_live = world.quorum.image.topics.get(at.topic).is_some_and(|topic| topic.is_live());
            let is_sealed =
                chosen.state.row(at).and_then(|row| row.copy.as_ref()).is_some_and(|copy| copy.index.is_some());
            self.tally.sometimes(Sometimes::CutRead);
            self.tally.saw_if(world.plan.link.is_none() && at.partition > 1, Sometimes::AddedPartitionBackedUp);
            self.tally.saw_if(is_lost, Sometimes::LostRecordsRead);
            self.tally.saw_if(!is_live, Sometimes::DeletedTopicRead);
            self.tally.saw_if(is_sealed, Sometimes::SealedCutRead);
            self.tally.saw_if(history.deleted_to > start, Sometimes::DeletedRecordsRead);
            self.tally.saw_if(history.deleted_by_mistake_to > start, Sometimes::ShortRetentionSurvived);
        }
        Ok(())
    }

    /// With objects damaged, the newest complete cut has to give the same records. Or it cannot be read, and `verify` reports damage.
    pub(in crate::backed) fn judge_damaged(&mut self, store: Arc<MemoryStore>, keys: Arc<Keys>) -> Result<(), String> {
        let (Some(sound), Some(&number)) = (&self.cuts.archive, self.cuts.complete.last()) else { return Ok(()) };
        let wanted = Wanted { moment: Moment::Cut(number), topics: Topics::All, groups: true, inexact: false };
        let read = |archive: &Archive| complete_partitions(archive, &block_on(archive.choose(&wanted))?);
        let right = read(sound).map_err(|error| self.cuts.broken("the newest complete cut", &error))?;
        // If the history cannot be opened, `verify` fails like every other command.
        let Ok(damaged) = block_on(Archive::open(store, keys, TestHost::new(0), sound.id())) else { return Ok(()) };
        let error = match read(&damaged) {
            Ok(found) => {
                return holds(Law::CutsRestoreTheirEnds, found == right, || format!("damage changes cut {number}"));
            }
            Err(error) => error,
        };
        let is_missed = block_on(damaged.verify(true, &|_| {})).is_ok_and(|verified| verified.damage.is_empty());
        self.tally.sometimes(Sometimes::DamagedObjectFound);
        holds(Law::CutsRestoreTheirEnds, !is_missed, || format!("verify finds nothing, and a reader says: {error}"))
    }

    /// Reads the cuts that the next expiry may remove. Those after the newest complete one stay, and may still be completed.
    pub(in crate::backed) fn judge_new_cuts(&mut self, world: &World) -> Result<(), String> {
        let (Some(archive), Some(&complete)) = (&self.cuts.archive, self.cuts.complete.last()) else { return Ok(()) };
        for number in self.cuts.floor(archive)?.max(self.cuts.read_to + 1)..=complete {
            self.read(world, Moment::Cut(number))?;
            self.cuts.read_to = number;
        }
        Ok(())
    }

    /// After an expiry: the window is long enough, and its first cut, the pinned ones and that of a restore can be read.
    pub(in crate::backed) fn judge_window(&mut self, world: &World, keep_ms: Millis) -> Result<(), String> {
        let (Some(archive), Some(_)) = (self.cuts.archive.clone(), self.cuts.newest()) else { return Ok(()) };
        self.note_cuts_of_clone(world.now)?;
        let floor = self.cuts.floor(&archive)?;
        // A clone does not know when the newer cuts were written. The original judges the length of their common window.
        if floor > 1 && !self.is_clone() {
            // A restore to the first moment of the window needs a cut from before it. A clock may be a little fast.
            let age = self.cuts.age_of(floor);
            let what = || format!("a window of {keep_ms} ms begins with cut {floor}, which is at most {age} ms old");
            holds(Law::NothingNeededExpires, age >= keep_ms * 9 / 10, what)?;
        }
        self.read(world, Moment::Cut(floor))?;
        for (name, number) in self.cuts.pins.clone() {
            self.read(world, Moment::Pin(name))?;
            self.tally.saw_if(number < floor, Sometimes::PinnedCutOutlivedWindow);
        }
        let backup = &world.quorum.image.backup;
        let Some(restore) = backup.running_restore().filter(|_| !self.has_restore_lost_its_cut(world)) else {
            return Ok(());
        };
        let chosen = block_on(archive.chosen(
            restore.cut,
            restore.through,
            &backup.restoring.values().copied().collect(),
            false,
        ));
        let read = chosen.and_then(|chosen| complete_partitions(&archive, &chosen));
        read.map(drop).map_err(|error| self.cuts.broken("the cut of the restore", &error))
    }

    /// Whether the cut of the running restore has left the window, after a full store has refused its pin and before a retry has succeeded.
    pub(in crate::backed) fn has_restore_lost_its_cut(&self, world: &World) -> bool {
        world.quorum.image.backup.running_restore().is_some_and(|restore| {
            self.cuts.refused_restore_pins.contains(&restore.id.to_string()) && self.cuts.has_expired(restore.cut)
        })
    }

    /// Reads every cut in the window, unless it was read before and nothing has been deleted. Then the whole history has to verify, and a
    /// restore that names no moment has to find the newest complete cut.
    pub(super) fn judge_all_cuts(&mut self, world: &World) -> Result<(), String> {
        let Some(archive) = self.cuts.archive.clone() else { return Ok(()) };
        let first = if self.cuts.deleted.is_empty() { self.cuts.read_to + 1 } else { self.cuts.floor(&archive)? };
        (first..=self.cuts.written.len() as u64).try_for_each(|number| self.read(world, Moment::Cut(number)))?;
        self.cuts.pins.clone().into_keys().try_for_each(|name| self.read(world, Moment::Pin(name)))?;
        let verified =
            block_on(archive.verify(true, &|_| {})).map_err(|error| self.cuts.broken("the history", &error))?;
        let law = if self.cuts.deleted.is_empty() { Law::CutsRestoreTheirEnds } else { Law::NothingNeededExpires };
        let found = [verified.damage, verified.harmless].concat();
        holds(law, found.is_empty(), || format!("verify finds {found:?}"))?;
        let wanted = Wanted { moment: Moment::Latest, topics: Topics::All, groups: true, inexact: false };
        let latest = block_on(archive.choose(&wanted)).map_err(|error| self.cuts.broken("the latest cut", &error))?;
        let (chosen, complete) = (latest.state.head().number, self.cuts.complete.last().copied().unwrap_or(0));
        holds(Law::CutsResume, chosen >= complete, || {
            format!("a restore takes cut {chosen}, and {complete} is complete")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::Scribe;

    #[test]
    fn a_window_among_the_cuts_of_a_clone_is_measured_by_when_they_were_written() {
        let (mut scribe, mut laws) = (Scribe::new(false), BackupLaws::default());
        (laws.cuts.archive, laws.cuts.is_shared) = (Some(scribe.archive.clone()), true);
        scribe.create_topic(1, "orders", 1);
        for number in 1..=5 {
            scribe.cut(true);
            laws.note_cuts_of_clone(1_000 * number).unwrap();
        }
        laws.note_cuts_of_clone(60_000).unwrap();
        let complete = scribe.state.head().complete;
        // Cut 2 was written after the look at 1,000 ms, and cut 3 was taken after that.
        assert_eq!(laws.cuts.age_of(3), 1_000 * complete - 1_000);
    }
}
