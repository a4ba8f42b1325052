//! Deletes what no cut of the window and no pinned cut needs, and extends the locks of the rest.
//!
//! * A cut leaves the window only if it is too old both by the store's clock and by the time that archivists have run, counted back from the
//!   newest complete cut. So neither a wrong clock nor a stopped backup shortens the window, and nothing that a broker writes does.
//!   If later cuts are written but none is complete, it warns and says how much longer erased records stay.
//! * The pin of a restore also lapses only by both clocks.
//! * The floor is written before anything is deleted, and the pins are read after that. An interrupted expiry leaves only garbage.
//! * `copy` brings pins for cuts below the floor. It writes the pin and then looks for the objects, and expiry deletes and then reads the
//!   pins again. So what such a cut loses is either copied again or warned of.
//! * Objects of rounds that a future cut may still name stay, so it cannot race with an upload.
//! * If it cannot tell what a damaged or missing object needs, everything up to that object's round stays. A note tells the cluster
//!   of that or of a failure, and how far the expiry has got.
//! * No single answer of the store proves that something is absent: a listing has to confirm a missing object, pins are listed twice,
//!   and a pin counts as removed only if its witness is gone too.

use crate::calls::concurrently;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{CALLS_IN_FLIGHT, STALLED_WINDOW_CUTS, STALLED_WINDOW_MS, WARNINGS_MAX};
use crate::listing::{Listed, Lister, Order};
use crate::names::Kind;
use crate::notes::FAILED;
use crate::pb;
use crate::rows::{label, time_text};
use crate::store::Entry;
use crate::walk::{Amount, OnProgress, Step, Subject, Walk};
use crate::witnesses::Pinning;
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use protocol::rpc::pb::backup::v1::CutLabel;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    pub keep_ms: u64,
    pub is_dry_run: bool,
    /// Since 1970. Everything that stays is locked until then.
    pub lock_until_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Expired {
    /// The first cut of the window.
    pub floor: u64,
    pub oldest: Option<CutLabel>,
    /// In a dry run, what would be.
    pub deleted: Amount,
    pub kept: Amount,
    pub locked: u64,
    /// What the store would not delete, because of a lock or for want of the right. A later expiry tries again.
    pub refused: Amount,
    /// The store's first reason.
    pub refusal: Option<String>,
    /// The damage that keeps most of what has left the window.
    pub holdup: Option<String>,
    /// The `elapsed_ms` of the window's first cut, if all is gone that neither the window nor a pin needs.
    pub reached_ms: Option<u64>,
    pub warnings: Vec<String>,
}

/// What has to stay.
#[derive(Debug, Default)]
struct Needed {
    /// Everything of this round or a later one.
    from_round: u64,
    /// Everything of an earlier round than this one.
    below_round: u64,
    /// The warning that explains `below_round`.
    holdup: Option<String>,
    cuts: BTreeSet<u64>,
    /// Rounds and ids of other objects.
    objects: BTreeSet<(u64, u128)>,
    warnings: Vec<String>,
}

fn key(round: u64, id: &[u8]) -> (u64, u128) {
    (round, id.iter().fold(0, |key, byte| (key << 8) | u128::from(*byte)))
}

impl Needed {
    fn contains(&self, kind: Kind, object: &Listed) -> bool {
        let is_named = match kind {
            Kind::Cut | Kind::StandIn if object.id.is_empty() => self.cuts.contains(&object.round),
            Kind::Map => self.cuts.contains(&object.round),
            _ => self.objects.contains(&key(object.round, &object.id)),
        };
        is_named || object.round >= self.from_round || object.round < self.below_round
    }

    fn add(&mut self, step: &Step) {
        step.needs.iter().filter_map(|need| need.pack()).for_each(|pack| self.add_object(pack));
        match &step.subject {
            Subject::Index(index) => {
                self.add_object(&index.sealed.index);
                if let Some(damage) = index.damage.as_ref().filter(|damage| step.is_needed() || !damage.is_missing()) {
                    self.keep_up_to(index.sealed.index.round, damage);
                }
            }
            Subject::Cut(cut) => {
                self.cuts.insert(*cut.link.numbers.start());
                if let Some(flaw) = cut.link.flaw.as_ref().filter(|_| self.warnings.len() < WARNINGS_MAX) {
                    self.warnings.push(format!("{flaw}; the next cut has a spare of it"));
                }
                cut.catalog.iter().for_each(|catalog| self.add_object(catalog));
                if let Some(damage) = cut.link.fork.as_ref().or(cut.link.cut.as_ref().err()) {
                    self.keep_up_to(*cut.link.numbers.end(), damage);
                }
            }
        }
    }

    fn add_object(&mut self, object: &pb::ObjectRef) {
        if object.round < self.from_round {
            self.objects.insert(key(object.round, &object.id));
        }
    }

    fn keep_up_to(&mut self, round: u64, damage: &impl Display) {
        let warning = format!("everything up to cut {round} stays, because {damage}");
        if round >= self.below_round {
            (self.below_round, self.holdup) = (round.saturating_add(1), Some(warning.clone()));
        }
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        }
    }
}

/// Says what it costs that the window counts from this complete cut, if that is far behind the newest.
fn stall_warning(complete: Option<&pb::Cut>, newest: &pb::Cut) -> Option<String> {
    let (number, elapsed_ms) = complete.map_or((0, 0), |cut| (cut.number, cut.elapsed_ms));
    let stalled_ms = newest.elapsed_ms.saturating_sub(elapsed_ms);
    if stalled_ms < STALLED_WINDOW_MS || newest.number.saturating_sub(number) <= STALLED_WINDOW_CUTS {
        return None;
    }
    let span = humantime::format_duration(Duration::from_secs(stalled_ms / 1_000));
    let cost = match complete {
        Some(cut) => format!(
            "the window counts from cut {number} at {}, because no later one is complete, so erased records stay {span} longer",
            time_text(cut.time_ms)
        ),
        None => format!("no cut of the history's {span} is complete, so nothing expires and erased records stay"),
    };
    let cause =
        newest.inexact.as_ref().map_or("`seawall backup status` says what is lacking", |inexact| &inexact.reason);
    Some(format!("{cost}; {cause}"))
}

impl Archive {
    pub async fn expire(&self, expiry: &Expiry, progress: OnProgress<'_>) -> Result<Expired> {
        let mut outcome = self.cross_checked().delete_unneeded(expiry, progress).await;
        if expiry.is_dry_run {
            return outcome;
        }
        let noted = self.note_outcome(expiry.keep_ms, &outcome).await;
        if let (Ok(expired), Err(error)) = (&mut outcome, noted) {
            expired.warnings.push(format!("the cluster may not learn the outcome of this expiry: {error}"));
        }
        outcome
    }

    /// An earlier holdup is not carried over: what it has kept lies after `reached_ms`, and is reported when it outlasts this window.
    async fn note_outcome(&self, keep_ms: u64, outcome: &Result<Expired>) -> Result<()> {
        let (reached_ms, holdup) = match outcome {
            Ok(expired) => (expired.reached_ms, expired.holdup.clone()),
            Err(error) => (None, Some(format!("{FAILED}{error}"))),
        };
        let reached_ms = match reached_ms {
            Some(reached_ms) => reached_ms,
            // A damaged note says nothing.
            None => tolerate(self.last_note().await)?.ok().flatten().map_or(0, |earlier| earlier.reached_ms),
        };
        self.write_note(keep_ms, reached_ms, holdup.as_deref()).await
    }

    async fn delete_unneeded(&self, expiry: &Expiry, progress: OnProgress<'_>) -> Result<Expired> {
        let old_floor = self.floor().await?;
        let newest = self.readable_cut(self.newest_cut().await?.unwrap_or(0)).await?.map(|stored| stored.cut);
        let newest = newest.unwrap_or_default();
        let complete = self.readable_cut(newest.complete).await?.map(|stored| Box::new(stored.cut));
        let new_floor = self.find_floor(old_floor, complete.as_deref(), expiry.keep_ms).await?;
        let floor = new_floor.unwrap_or(old_floor);
        if floor > old_floor && !expiry.is_dry_run {
            self.write_floor(floor).await?;
        }
        let mut needed = Needed { warnings: self.witness_pins(expiry, old_floor).await?, ..Needed::default() };
        needed.warnings.extend(stall_warning(complete.as_deref(), &newest));
        let (mut small, mut pinned) = self.judge_small_objects(floor, &newest, &mut needed).await?;
        let mut spared = None;
        if new_floor.is_some() {
            needed.from_round = floor.min(newest.oldest_round);
            self.find_needed(floor..=newest.number, Some(floor), &mut needed).await?;
            // The pin of a restore has no witness, so only another listing can show that the first has left one out.
            pinned.extend(self.judge_small_objects(floor, &newest, &mut needed).await?.1);
            spared = (!expiry.is_dry_run).then(|| pinned.clone());
            for cut in pinned.into_iter().take_while(|cut| *cut < floor) {
                let (cuts, damage) = self.cuts_of_pin(cut, newest.number).await?;
                if let Some(damage) = damage {
                    let why = format!("{damage}. The pinned cut {cut} needs it; `seawall backup unpin` gives that up");
                    needed.keep_up_to(floor, &why);
                }
                // It has the spare of the last one.
                needed.cuts.insert(cuts.end() + 1);
                self.find_needed(cuts, None, &mut needed).await?;
            }
        }
        let first = self.first_readable_cut(floor..=newest.number).await?;
        let (oldest, oldest_ms) = first.map(|stored| (label(&stored.cut), stored.cut.elapsed_ms)).unzip();
        let (holdup, warnings) = (needed.holdup.take(), std::mem::take(&mut needed.warnings));
        let mut expired = Expired { floor, oldest, holdup, warnings, ..Expired::default() };
        let kinds: Vec<Kind> = Kind::ESSENTIAL.into_iter().chain([Kind::Map]).collect();
        let passes = kinds.len() as u64;
        for (passes_done, kind) in (0..).zip(kinds) {
            let mut lister = Lister::new(self, kind, 0..=u64::MAX, Order::OldestFirst);
            while let Some(objects) = lister.next_folder().await? {
                let round = objects.last().map_or(0, |object| object.round.min(newest.number));
                let judged: Vec<_> =
                    objects.into_iter().map(|object| (needed.contains(kind, &object), object.entry)).collect();
                self.sweep(&judged, expiry, &mut expired).await?;
                let done = (newest.number / passes).saturating_mul(passes_done) + round / passes;
                progress(expired.deleted.progress(done, newest.number));
            }
        }
        // The small objects have no records, so it does not matter if one of them is locked.
        let is_done = new_floor.is_some() && expired.holdup.is_none() && expired.refusal.is_none();
        expired.reached_ms = oldest_ms.filter(|_| is_done);
        if let Some(spared) = spared {
            expired.warnings.extend(self.late_pins(floor, &spared).await?);
        }
        small.extend(self.list(&self.names().releases()).await?.objects.into_iter().map(|release| (true, release)));
        small.push((true, self.describe(&self.names().history()).await?));
        self.sweep(&small, expiry, &mut expired).await?;
        progress(expired.deleted.progress(newest.number, newest.number));
        Ok(expired)
    }

    /// The full cut at which the window begins. None unless the present floor is old enough, since a broker could have written that.
    async fn find_floor(&self, old_floor: u64, complete: Option<&pb::Cut>, keep_ms: u64) -> Result<Option<u64>> {
        let Some(reference) = complete else { return Ok(None) };
        let stored_ms = self.describe(&self.names().cut(reference.number)).await?.created_ms;
        let (mut low, mut high, mut last_too_old) = (old_floor, reference.number, None);
        while low < high {
            let middle = low + (high - low) / 2;
            let Some(probe) = self.readable_cut(middle).await?.filter(|stored| stored.cut.number >= low) else {
                low = middle + 1;
                continue;
            };
            let created_ms = self.describe(&self.names().cut(probe.cut.number)).await?.created_ms;
            let ages =
                [stored_ms.saturating_sub(created_ms), reference.elapsed_ms.saturating_sub(probe.cut.elapsed_ms)];
            if ages.iter().all(|age| *age > keep_ms) {
                (low, last_too_old) = (middle + 1, Some(probe.cut));
            } else {
                high = probe.cut.number;
            }
        }
        let Some(cut) = last_too_old else { return Ok(None) };
        // A restore to the first moment of the window takes the last complete cut before it.
        let first = if cut.complete == 0 { cut.number } else { cut.complete };
        Ok(Some(self.readable_cut(first).await?.map_or(0, |stored| stored.cut.full).max(old_floor)))
    }

    /// Writes the witnesses that lasting pins lack, such as those of release 0.3. Returns warnings about pins.
    async fn witness_pins(&self, expiry: &Expiry, old_floor: u64) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for pinning in self.pinnings().await? {
            let replacement = self.replacement(&pinning).await?;
            let Pinning { name, pin, witnesses, .. } = pinning;
            match replacement.map_or(pin, Err) {
                Ok(pin) if pin.lasts_ms > 0 || expiry.is_dry_run || witnesses.contains_key(&pin.cut) => {}
                Ok(pin) => {
                    // A witness vouches for the cut, and an earlier expiry may have missed this pin.
                    if pin.cut < old_floor && pin.hash.is_some() && !Box::pin(self.is_whole(pin.cut)).await? {
                        warnings.push(format!("pin {name} has not kept all of cut {}; unpin it", pin.cut));
                        continue;
                    }
                    match self.add_witness(&pin).await {
                        Err(ArchiveError::Refused(why)) => warnings.push(format!("pin {name} has no witness: {why}")),
                        outcome => outcome?,
                    }
                }
                Err(damage) => warnings.push(format!("{damage}; its cut stays until `seawall backup unpin {name}`")),
            }
        }
        warnings.truncate(WARNINGS_MAX);
        Ok(warnings)
    }

    /// Warnings about lasting pins that have come too late for their cuts to be spared.
    async fn late_pins(&self, floor: u64, spared: &BTreeSet<u64>) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for pinning in self.pinnings().await? {
            for cut in pinning.lasting_cuts().into_iter().filter(|cut| *cut < floor && !spared.contains(cut)) {
                warnings.push(format!(
                    "pin {} has come during this expiry, which may have deleted parts of cut {cut}; run `seawall backup verify`",
                    pinning.name
                ));
            }
        }
        warnings.truncate(WARNINGS_MAX);
        Ok(warnings)
    }

    /// Pins, witnesses and floors, each with whether it stays, and the cuts that are pinned.
    async fn judge_small_objects(
        &self,
        floor: u64,
        newest: &pb::Cut,
        needed: &mut Needed,
    ) -> Result<(Vec<(bool, Entry)>, BTreeSet<u64>)> {
        // The store tells no time but that of its objects.
        let now_ms =
            if newest.number > 0 { self.describe(&self.names().cut(newest.number)).await?.created_ms } else { 0 };
        let (mut judged, mut cuts) = (Vec::new(), BTreeSet::new());
        for pinning in self.pinnings().await? {
            cuts.extend(pinning.lasting_cuts());
            judged.extend(pinning.witnesses.values().map(|witness| (true, witness.clone())));
            // A witness that is older than the pin belongs to an earlier pin of that name.
            let pinned_ms = pinning.entry.as_ref().map_or(0, |entry| entry.created_ms);
            let is_witnessed = pinning.witnesses.values().any(|witness| witness.created_ms >= pinned_ms);
            let (pin, pinned) = match (pinning.pin, pinning.entry) {
                (Ok(pin), Some(entry)) => (pin, entry),
                (Err(damage), _) if !is_witnessed => return Err(damage),
                _ => continue,
            };
            let before =
                if pin.lasts_ms > 0 { self.cut_before(&pin, pinned.created_ms, newest.number).await? } else { None };
            let is_in_force = pin.lasts_ms == 0
                || now_ms.saturating_sub(pinned.created_ms) <= pin.lasts_ms
                || before.as_ref().is_some_and(|cut| newest.elapsed_ms.saturating_sub(cut.elapsed_ms) <= pin.lasts_ms);
            if is_in_force {
                cuts.insert(pin.cut);
                // The next expiry has to date the pin too.
                needed.cuts.extend(before.map(|cut| cut.number));
            }
            // A pin that lapses by itself is not locked, so that it can be deleted then.
            if pin.lasts_ms == 0 || !is_in_force {
                let entry = tolerate(self.describe(&self.names().pin(&pin.name)).await)?;
                judged.extend(
                    entry.ok().filter(|entry| entry.created_ms == pinned.created_ms).map(|entry| (is_in_force, entry)),
                );
            }
        }
        judged.extend(self.floors().await?.into_iter().map(|(cut, entry)| (cut >= floor, entry)));
        Ok((judged, cuts))
    }

    /// The last cut that the store took before a pin. It tells how long archivists had run by then.
    async fn cut_before(&self, pin: &pb::Pin, pinned_ms: u64, newest: u64) -> Result<Option<pb::Cut>> {
        let mut before = tolerate(self.read_cut_or_spare(pin.cut).await)?.ok();
        let (mut low, mut high) = (pin.cut, newest);
        while low < high {
            let middle = high - (high - low) / 2;
            let Some(probe) = self.readable_cut(middle).await?.filter(|stored| stored.cut.number > low) else {
                low = middle;
                continue;
            };
            if self.describe(&self.names().cut(probe.cut.number)).await?.created_ms <= pinned_ms {
                (low, before) = (middle, Some(probe));
            } else {
                high = probe.cut.number - 1;
            }
        }
        Ok(before.map(|stored| stored.cut))
    }

    /// Ends early at a cut after which nothing is named that was ordered up to the floor.
    async fn find_needed(&self, cuts: RangeInclusive<u64>, floor: Option<u64>, needed: &mut Needed) -> Result<()> {
        let mut walk = Walk::begin(self, cuts, 0).await?;
        loop {
            let steps = walk.next_steps().await?;
            for step in &steps {
                needed.add(step);
                if let Subject::Cut(cut) = &step.subject
                    && let Ok(stored) = &cut.link.cut
                    && !cut.is_past
                    && floor.is_some_and(|floor| stored.cut.oldest_round > floor)
                {
                    return Ok(());
                }
            }
            if steps.is_empty() {
                return Ok(());
            }
        }
    }

    /// Locks the objects that stay, and deletes the others.
    async fn sweep(&self, judged: &[(bool, Entry)], expiry: &Expiry, expired: &mut Expired) -> Result<()> {
        let mut outcomes = self.calls_for(judged, expiry);
        for (stays, entry) in judged {
            let Some(outcome) = outcomes.next().await else { break };
            match (*stays, outcome) {
                (true, Ok(())) => {
                    expired.kept.count(entry.size);
                    expired.locked += u64::from(expiry.lock_until_ms.is_some());
                }
                (false, Ok(())) => expired.deleted.count(entry.size),
                (false, Err(ArchiveError::Refused(reason))) => {
                    expired.refused.count(entry.size);
                    expired.refusal.get_or_insert(reason);
                }
                // Another expiry has deleted it since it was listed.
                (_, Err(ArchiveError::Missing { .. })) => {}
                (_, Err(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn calls_for<'a>(&'a self, judged: &'a [(bool, Entry)], expiry: &'a Expiry) -> BoxStream<'a, Result<()>> {
        let mut calls = Vec::new();
        for (stays, entry) in judged {
            let call = async move {
                match (*stays, expiry.lock_until_ms) {
                    _ if expiry.is_dry_run => Ok(()),
                    (true, None) => Ok(()),
                    (true, Some(until_ms)) => self.lock(&entry.name, until_ms).await,
                    (false, _) => self.delete(&entry.name).await,
                }
            };
            calls.push(call.boxed());
        }
        concurrently(calls, CALLS_IN_FLIGHT)
    }
}
