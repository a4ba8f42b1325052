//! Checks that the cuts of the window and the pinned ones can be restored, without a cluster. It changes nothing.
//!
//! It reads all cuts, catalogs, indexes and their stand-ins, and checks that offsets continue and that packs exist; if asked, it also reads every batch. Each
//! finding names the records that are lost, and the cuts that need them. The pins of restores do not count, since they stay for a while
//! after they were refused or have lapsed.
//!
//! A walk also comes by objects that no restore reads, and that the cluster therefore neither checks nor mends. Their damage is harmless,
//! unless it holds up an expiry.

use crate::calls::concurrently;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{CALLS_IN_FLIGHT, FINDINGS_MAX, PACKS_IN_FLIGHT, SMALL_OBJECT_BYTES_MAX, UNSTORED_ENDS_MAX};
use crate::names::Kind;
use crate::pack::bytes_of;
use crate::pb;
use crate::rows::{copy_of, end_of, label, rows_of, stored_offset, tail_base, topic_id};
use crate::tails::Need;
use crate::walk::{Amount, CutStep, IndexStep, OnProgress, Step, Subject, Walk};
use bytes::Bytes;
use futures_util::future::{self, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::backup::v1::CutLabel;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Range, RangeInclusive};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Verified {
    pub oldest: Option<CutLabel>,
    pub newest: Option<CutLabel>,
    /// Of the window.
    pub cuts: u64,
    pub objects: u64,
    pub bytes: u64,
    pub damage: Vec<Damage>,
    /// Damage that hurts no restore and no expiry, and that the cluster does not look for.
    pub harmless: Vec<Damage>,
    /// Findings that are not listed, because there are too many.
    pub omitted: u64,
    /// About maps, whose loss costs only time.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Damage {
    pub object: String,
    pub reason: String,
    /// An object has a finding for each partition that it hurts.
    pub records: Option<LostRecords>,
    /// The first and the last cut that cannot be restored in full. None if no restore needs what is damaged. A cut that cannot be read
    /// has the time of a neighbour.
    pub cuts: Option<(CutLabel, CutLabel)>,
    /// A pinned cut that the store has lost. It is not among `cuts`, because its number now belongs to another.
    pub lost_cut: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostRecords {
    pub topic: String,
    pub at: TopicPartition,
    pub offsets: Range<u64>,
    pub max_timestamp: Option<i64>,
}

impl Archive {
    /// Damage is part of the result. An error means that the archive could not be judged.
    pub async fn verify(&self, read_data: bool, progress: OnProgress<'_>) -> Result<Verified> {
        let mut findings = Findings::default();
        let (floor, mut pinned) = (self.floor().await?, BTreeSet::new());
        for pinning in self.pinnings().await? {
            pinned.extend(pinning.lasting_cuts());
            if let Some(damage) = self.replacement(&pinning).await?
                && let Some(finding) = findings.add(damage, None, Weight::Damage)
            {
                findings.listed[finding].lost_cut = self.leading_cut(&pinning).await?;
            }
            if let Err(damage) = pinning.pin {
                findings.add_alone(damage);
            }
            for witness in pinning.witnesses.values() {
                // One that is missing has just been unpinned.
                if let Err(damage @ ArchiveError::Damaged { .. }) =
                    tolerate(self.fetch(&witness.name, SMALL_OBJECT_BYTES_MAX).await)?
                {
                    findings.add_alone(damage);
                }
            }
        }
        for (_, entry) in self.floors().await? {
            if let Err(damage) = tolerate(self.fetch(&entry.name, SMALL_OBJECT_BYTES_MAX).await)? {
                findings.add_alone(damage);
            }
        }
        let newest = self.newest_cut().await?.unwrap_or(0).max(pinned.last().copied().unwrap_or(0));
        let cuts = (newest + 1).saturating_sub(floor);
        let mut verifier =
            Verifier { archive: self, read_data, progress, floor, cuts, checked: Amount::default(), findings };
        for cut in pinned.into_iter().take_while(|cut| *cut < floor) {
            let (needed, damage) = self.cuts_of_pin(cut, newest).await?;
            verifier.check(needed.clone(), cut).await?;
            self.confirm_damage(needed, newest, damage).await?;
        }
        let (oldest, newest) = if cuts > 0 { verifier.check(floor..=newest, newest).await? } else { (None, None) };
        let Verifier { checked, findings, .. } = verifier;
        let (damage, harmless, omitted) = (findings.of(Weight::Damage), findings.harmless(), findings.omitted);
        if !findings.is_empty() && self.floor().await? != floor {
            return Err(ArchiveError::Conflict("cuts have expired while they were verified; verify again".to_owned()));
        }
        let warnings = match newest {
            Some(newest) => self
                .map_warnings(newest.number)
                .await
                .unwrap_or_else(|error| vec![format!("the maps cannot be checked: {error}")]),
            None => Vec::new(),
        };
        let Amount { objects, bytes } = checked;
        Ok(Verified { oldest, newest, cuts, objects, bytes, damage, harmless, omitted, warnings })
    }

    /// Whether the store has every object that a cut below the floor needs.
    pub(crate) async fn is_whole(&self, cut: u64) -> Result<bool> {
        let (floor, newest) = (self.floor().await?, self.newest_cut().await?.unwrap_or(0).max(cut));
        let (needed, damage) = self.cuts_of_pin(cut, newest).await?;
        if damage.is_some() {
            return Ok(false);
        }
        let (checked, findings) = (Amount::default(), Findings::default());
        let mut verifier =
            Verifier { archive: self, read_data: false, progress: &|_| {}, floor, cuts: 0, checked, findings };
        verifier.check(needed, cut).await?;
        Ok(verifier.findings.is_empty())
    }
}

impl Archive {
    /// Checks some places of one pack. Returns its size, and the damaged places by their position in the list.
    pub async fn check_places(
        &self,
        pack: &pb::ObjectRef,
        places: &[(TopicPartition, pb::Place)],
        read_data: bool,
    ) -> Result<(u64, Vec<(usize, ArchiveError)>)> {
        let need =
            |(at, place): &(_, pb::Place)| Need { at: *at, offsets: place.base..place.end, place: Ok(place.clone()) };
        let needs: Vec<Need> = places.iter().map(need).collect();
        let numbered = needs.iter().enumerate().map(|(position, need)| ((0, position), need)).collect();
        let (size, flaws) = check_pack(self, pack, numbered, read_data).await?;
        Ok((size, flaws.of_needs.into_iter().map(|((_, position), flaw)| (position, flaw)).collect()))
    }
}

struct Verifier<'a> {
    archive: &'a Archive,
    read_data: bool,
    progress: OnProgress<'a>,
    floor: u64,
    cuts: u64,
    checked: Amount,
    findings: Findings,
}

/// What is wrong with the packs of some steps.
#[derive(Default)]
struct Flaws {
    /// By the number of the step and of its need.
    of_needs: BTreeMap<(usize, usize), ArchiveError>,
    /// Those that hurt no need.
    others: Vec<ArchiveError>,
}

impl Verifier<'_> {
    /// Cuts after `upto` serve only to complete it. Returns the first and the last readable cut up to that one.
    async fn check(&mut self, cuts: RangeInclusive<u64>, upto: u64) -> Result<(Option<CutLabel>, Option<CutLabel>)> {
        let mut harm = Harm { first: *cuts.start(), upto, ..Harm::default() };
        let mut walk = Walk::begin(self.archive, cuts, 0).await?;
        loop {
            let steps = walk.next_steps().await?;
            if steps.is_empty() {
                break;
            }
            let mut flaws = self.check_packs(&steps).await?;
            for flaw in flaws.others.drain(..) {
                self.findings.add(flaw, None, Weight::Harmless);
            }
            let stand_ins: Vec<Result<Option<ArchiveError>>> = stand_in_flaws(self.archive, &steps).collect().await;
            for (number, (step, of_stand_in)) in steps.iter().zip(stand_ins).enumerate() {
                let (weight, of_stand_in) = (harm.weight_of(step), of_stand_in?);
                let stretch = match &step.subject {
                    Subject::Index(index) => Some(&index.sealed.index.id),
                    Subject::Cut(_) => None,
                };
                for (position, need) in step.needs.iter().enumerate() {
                    if let Some(damage) = flaws.of_needs.remove(&(number, position)).or(need.place.clone().err()) {
                        harm.lose(need, stretch, damage, weight, &mut self.findings);
                    }
                }
                match &step.subject {
                    Subject::Index(index) => {
                        self.checked.count(0);
                        harm.pass_index(index, of_stand_in, weight, &mut self.findings);
                    }
                    Subject::Cut(cut) => self.check_cut(cut, of_stand_in, &mut harm).await?,
                }
            }
            let done = harm.last.map_or(0, |last| (last.number + 1).saturating_sub(self.floor));
            (self.progress)(self.checked.progress(done, self.cuts));
        }
        harm.name_topics(&mut self.findings);
        Ok((harm.oldest, harm.last))
    }

    async fn check_cut(&mut self, step: &CutStep, of_stand_in: Option<ArchiveError>, harm: &mut Harm) -> Result<()> {
        self.checked.count(step.link.cut.as_ref().map_or(0, |stored| stored.size + stored.spare_size));
        step.link.flaw.iter().for_each(|flaw| self.findings.add_alone(flaw.clone()));
        let catalog = match &step.catalog {
            Some(reference) => {
                let read = tolerate(self.archive.read_message(Kind::Catalog, reference).await)?;
                Some(read.map(|(catalog, flaw)| {
                    for flaw in of_stand_in.into_iter().chain(flaw) {
                        self.findings.add(flaw, None, harm.weight_of_catalog(step));
                    }
                    catalog
                }))
            }
            None => None,
        };
        self.checked.objects += u64::from(catalog.is_some());
        harm.pass_cut(step, catalog, &mut self.findings);
        Ok(())
    }

    async fn check_packs(&mut self, steps: &[Step]) -> Result<Flaws> {
        let (mut flaws, mut outcomes) = (Flaws::default(), check_packs(self.archive, steps, self.read_data));
        while let Some(outcome) = outcomes.next().await {
            let (size, mut more) = outcome?;
            self.checked.count(size);
            flaws.of_needs.append(&mut more.of_needs);
            flaws.others.append(&mut more.others);
        }
        Ok(flaws)
    }
}

/// One outcome for each step.
fn stand_in_flaws<'a>(archive: &'a Archive, steps: &'a [Step]) -> BoxStream<'a, Result<Option<ArchiveError>>> {
    let originals = steps.iter().map(|step| match &step.subject {
        Subject::Index(index) => Some(&index.sealed.index),
        Subject::Cut(cut) => cut.catalog.as_ref(),
    });
    let reads = originals.map(|original| match original {
        Some(original) => archive.stand_in_flaw(original).boxed(),
        None => future::ready(Ok(None)).boxed(),
    });
    concurrently(reads.collect(), CALLS_IN_FLIGHT)
}

/// The needs that lie in one pack, each with the number of its step and its own.
type NeedsOfPack<'a> = Vec<((usize, usize), &'a Need)>;

fn check_packs<'a>(archive: &'a Archive, steps: &'a [Step], read_data: bool) -> BoxStream<'a, Result<(u64, Flaws)>> {
    let mut packs: BTreeMap<(u64, &[u8], u64), (&pb::ObjectRef, NeedsOfPack<'a>)> = BTreeMap::new();
    for (number, step) in steps.iter().enumerate() {
        for (position, need) in step.needs.iter().enumerate() {
            if let Some(pack) = need.pack() {
                let key = (pack.round, &pack.id[..], pack.key_id);
                packs.entry(key).or_insert((pack, Vec::new())).1.push(((number, position), need));
            }
        }
    }
    let checks = packs.into_values().map(|(pack, needs)| check_pack(archive, pack, needs, read_data).boxed());
    concurrently(checks.collect(), if read_data { PACKS_IN_FLIGHT } else { CALLS_IN_FLIGHT })
}

/// Returns the size of the pack, and its flaws that are not mended.
async fn check_pack<'a>(
    archive: &'a Archive,
    pack: &'a pb::ObjectRef,
    needs: NeedsOfPack<'a>,
    read_data: bool,
) -> Result<(u64, Flaws)> {
    let name = archive.name_of(Kind::Pack, pack);
    let examined = async {
        if read_data {
            let inspected = archive.inspect(pack).await?;
            return Ok((inspected.object.len() as u64, Some(inspected)));
        }
        // Without its key, a pack that exists is of no use.
        archive.pack_envelope(pack)?;
        Ok::<_, ArchiveError>((archive.describe(&name).await?.size, None))
    };
    let (examined, mut flaws) = (tolerate(examined.await)?, Flaws::default());
    for &(key, need) in &needs {
        let Ok(place) = &need.place else { continue };
        let flaw = match &examined {
            Err(damage) => Some(damage.clone()),
            Ok((_, Some(inspected))) => inspected.check(need.at, place).err(),
            Ok((size, None)) => (*size < bytes_of(place).end)
                .then(|| ArchiveError::damaged(&name, format!("it ends before byte {}", bytes_of(place).end))),
        };
        flaws.of_needs.extend(flaw.map(|flaw| (key, flaw)));
    }
    let (size, inspected) = examined.unwrap_or((0, None));
    if flaws.of_needs.is_empty() {
        flaws.others.extend(inspected.and_then(|inspected| inspected.flaw));
        return Ok((size, flaws));
    }
    let mended = archive.mended_places(pack).await?;
    for (key, need) in needs {
        if let Ok(place) = &need.place
            && mended.contains(&(place.position, place.length))
            && (!read_data || archive.read_mended(pack, place).await?.is_some())
        {
            flaws.of_needs.remove(&key);
        }
    }
    Ok((size, flaws))
}

/// What a finding counts as, unless a cut turns out to need its object. That makes it damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    Damage,
    Harmless,
    /// A stretch below the log start may be missing from a sound backup.
    Nothing,
}

#[derive(Default)]
struct Findings {
    listed: Vec<Damage>,
    /// One for each of those.
    weights: Vec<Weight>,
    /// How many of those were added as [`Weight::Nothing`]. They have room of their own, so that they crowd out no others.
    below_start: usize,
    omitted: u64,
}

impl Findings {
    /// Returns its number, if it is listed.
    fn add(&mut self, damage: ArchiveError, records: Option<LostRecords>, weight: Weight) -> Option<usize> {
        let counts = weight != Weight::Nothing;
        let taken = if counts { self.listed.len() - self.below_start } else { self.below_start };
        if taken >= FINDINGS_MAX {
            self.omitted += u64::from(counts);
            return None;
        }
        self.below_start += usize::from(!counts);
        let (object, reason) = damage.into_object_and_reason();
        self.listed.push(Damage { object, reason, records, cuts: None, lost_cut: None });
        self.weights.push(weight);
        Some(self.listed.len() - 1)
    }

    fn add_alone(&mut self, damage: ArchiveError) {
        self.add(damage, None, Weight::Damage);
    }

    fn is_empty(&self) -> bool {
        self.omitted == 0 && self.weights.iter().all(|weight| *weight == Weight::Nothing)
    }

    fn of(&self, weight: Weight) -> Vec<Damage> {
        let found = self.listed.iter().zip(&self.weights).filter(|(_, own)| **own == weight);
        found.map(|(finding, _)| finding.clone()).collect()
    }

    /// Without the objects that do harm elsewhere.
    fn harmless(&self) -> Vec<Damage> {
        let harmful: BTreeSet<String> = self.of(Weight::Damage).into_iter().map(|finding| finding.object).collect();
        self.of(Weight::Harmless).into_iter().filter(|finding| !harmful.contains(&finding.object)).collect()
    }

    /// Notes that a cut is affected, and all between it and those that were noted before.
    fn affect(&mut self, finding: usize, cut: CutLabel) {
        self.weights[finding] = Weight::Damage;
        let cuts = &mut self.listed[finding].cuts;
        let (first, last) = cuts.unwrap_or((cut, cut));
        let first = if cut.number < first.number { cut } else { first };
        *cuts = Some((first, if cut.number > last.number { cut } else { last }));
    }
}

/// Records that a copy still has, and that are lost or have only one intact index left.
struct Loss {
    finding: usize,
    offsets: Range<u64>,
    /// The index of their stretch. None in a tail.
    stretch: Option<Bytes>,
    /// That of the first row which has them. None until that is read.
    generation: Option<u64>,
    /// Whether some are at or above the start of the last row. That may fall again after a change of leaders.
    is_in_log: bool,
}

/// Follows the cuts of one walk, to tell which of them each finding affects.
#[derive(Default)]
struct Harm {
    /// Earlier and later cuts are not asked about.
    first: u64,
    upto: u64,
    oldest: Option<CutLabel>,
    last: Option<CutLabel>,
    topics: BTreeMap<TopicId, String>,
    /// No restore reads these until they are back.
    deleted: BTreeSet<TopicId>,
    losses: BTreeMap<TopicPartition, Vec<Loss>>,
    /// For each partition, where the losses below its log start end that there was no room for.
    unlisted: BTreeMap<TopicPartition, u64>,
    /// Findings that affect every cut until the next full one.
    broken_cuts: Vec<usize>,
    broken_catalog: Option<usize>,
    /// Ends that are not stored yet, each with the first cut that has it. Those cuts need what later ones upload.
    unstored: BTreeMap<TopicPartition, VecDeque<(u64, CutLabel)>>,
}

impl Harm {
    /// The cluster checks all that the cuts after the window's first add, whether or not a restore reads it.
    fn weight_of(&self, step: &Step) -> Weight {
        match self.last {
            _ if !step.is_needed() => Weight::Nothing,
            Some(last) if last.number < self.upto => Weight::Damage,
            _ => Weight::Harmless,
        }
    }

    fn weight_of_catalog(&self, step: &CutStep) -> Weight {
        if *step.link.numbers.start() <= self.upto { Weight::Damage } else { Weight::Harmless }
    }

    /// The later of this cut and the first that is asked about. None until that has been read.
    fn asked_since(&self, cut: CutLabel) -> Option<CutLabel> {
        self.oldest.map(|oldest| if cut.number < oldest.number { oldest } else { cut })
    }

    fn lose(
        &mut self,
        need: &Need,
        stretch: Option<&Bytes>,
        damage: ArchiveError,
        weight: Weight,
        findings: &mut Findings,
    ) {
        // A cut that does not say where its records are is damaged itself.
        let weight = if stretch.is_none() && need.place.is_err() { Weight::Damage } else { weight };
        let (at, offsets) = (need.at, need.offsets.clone());
        let max_timestamp = need.place.as_ref().ok().map(|place| place.max_timestamp);
        let losses = self.losses.entry(at).or_default();
        // Neighbouring places that are lost for the same reason are one finding.
        if let Some(loss) =
            losses.last_mut().filter(|loss| loss.generation.is_none() && loss.offsets.end == offsets.start)
            && let Damage { object, reason, records: Some(records), .. } = &mut findings.listed[loss.finding]
            && loss.stretch.as_ref() == stretch
            && damage.clone().into_object_and_reason() == (object.clone(), reason.clone())
        {
            (loss.offsets.end, records.offsets.end) = (offsets.end, offsets.end);
            records.max_timestamp = records.max_timestamp.max(max_timestamp);
            return;
        }
        let records = LostRecords { topic: at.topic.to_string(), at, offsets: offsets.clone(), max_timestamp };
        if let Some(finding) = findings.add(damage, Some(records), weight) {
            losses.push(Loss { finding, offsets, stretch: stretch.cloned(), generation: None, is_in_log: false });
        } else if weight == Weight::Nothing {
            let end = self.unlisted.entry(at).or_default();
            *end = offsets.end.max(*end);
        }
    }

    fn pass_index(
        &mut self,
        step: &IndexStep,
        of_stand_in: Option<ArchiveError>,
        weight: Weight,
        findings: &mut Findings,
    ) {
        let (at, id) = (step.sealed.at, &step.sealed.index.id);
        for flaw in of_stand_in.into_iter().chain(step.flaw.clone()) {
            let Some(finding) = findings.add(flaw, None, weight) else { continue };
            let (offsets, stretch) = (step.sealed.offsets.clone(), Some(id.clone()));
            self.losses.entry(at).or_default().push(Loss {
                finding,
                offsets,
                stretch,
                generation: None,
                is_in_log: false,
            });
        }
        if let Some(damage) = &step.damage {
            let need = Need { at, offsets: step.sealed.offsets.clone(), place: Err(damage.clone()) };
            // An expiry cannot tell what the index needs, so it keeps everything older.
            let holds_up_expiry = step.sealed.is_needed() || !damage.is_missing();
            let weight = if holds_up_expiry { Weight::Damage } else { weight };
            self.lose(&need, Some(id), damage.clone(), weight, findings);
        }
        let (Some(earlier), Some(losses)) = (&step.earlier, self.losses.get_mut(&at)) else { return };
        losses.retain(|loss| loss.stretch.as_ref().is_none_or(|stretch| stretch == id || earlier.contains(stretch)));
    }

    fn pass_cut(&mut self, step: &CutStep, catalog: Option<Result<pb::Catalog>>, findings: &mut Findings) {
        let (first, last) = (*step.link.numbers.start(), *step.link.numbers.end());
        let time_ms =
            step.link.cut.as_ref().map_or(self.last.map_or(0, |last| last.time_ms), |stored| stored.cut.time_ms);
        if step.link.cut.as_ref().is_ok_and(|stored| stored.cut.full == first) {
            self.broken_cuts.clear();
        }
        if let Some(damage) = step.link.fork.as_ref().or(step.link.cut.as_ref().err()) {
            self.break_cuts(&step.link.numbers, damage, findings);
        }
        match catalog {
            Some(Ok(catalog)) => {
                let deleted = catalog.topics.iter().filter(|topic| topic.last_live_cut.is_some());
                self.deleted = deleted.filter_map(|topic| topic_id(&topic.id)).collect();
                self.topics
                    .extend(catalog.topics.into_iter().filter_map(|topic| Some((topic_id(&topic.id)?, topic.name))));
                self.broken_catalog = None;
            }
            Some(Err(damage)) => {
                // The cuts after it cannot be loaded either, until one is full.
                self.broken_catalog = findings.add(damage, None, self.weight_of_catalog(step));
                self.deleted.clear();
            }
            None => {}
        }
        self.broken_cuts.extend(self.broken_catalog.filter(|finding| !self.broken_cuts.contains(finding)));
        let is_asked = last >= self.first && first <= self.upto;
        if is_asked {
            for &finding in &self.broken_cuts {
                findings.affect(finding, CutLabel { number: first.max(self.first), time_ms });
                findings.affect(finding, CutLabel { number: last.min(self.upto), time_ms });
            }
        }
        let Ok(stored) = &step.link.cut else { return };
        if !step.is_past {
            self.pass_rows(&stored.cut, findings);
        }
        if is_asked {
            self.last = Some(label(&stored.cut));
            self.oldest = self.oldest.or(self.last);
            self.note_needs(label(&stored.cut), findings);
        }
    }

    /// Notes which losses a restore of this cut meets.
    fn note_needs(&self, cut: CutLabel, findings: &mut Findings) {
        let live = self.losses.iter().filter(|(at, _)| !self.deleted.contains(&at.topic));
        for loss in live.flat_map(|(_, losses)| losses).filter(|loss| loss.is_in_log) {
            if findings.listed[loss.finding].records.is_some() {
                findings.affect(loss.finding, cut);
            } else {
                findings.weights[loss.finding] = Weight::Damage;
            }
        }
    }

    fn break_cuts(&mut self, numbers: &RangeInclusive<u64>, damage: &ArchiveError, findings: &mut Findings) {
        let Some(finding) = findings.add(damage.clone(), None, Weight::Damage) else { return };
        if numbers.end() > numbers.start() {
            findings.listed[finding].reason = format!("it is missing, and so are the cuts up to {}", numbers.end());
        }
        // Earlier cuts that waited for uploads cannot be shown to be complete any more.
        for (_, cut) in std::mem::take(&mut self.unstored).into_values().flatten() {
            self.asked_since(cut).into_iter().for_each(|cut| findings.affect(finding, cut));
        }
        self.broken_cuts.push(finding);
    }

    fn pass_rows(&mut self, cut: &pb::Cut, findings: &mut Findings) {
        let now = Some(label(cut)).filter(|cut| cut.number <= self.upto);
        for (at, row) in rows_of(cut) {
            self.judge_losses(at, Some(row), findings);
            self.judge_unlisted(at, row, findings);
            let (end, stored) = (end_of(row), stored_offset(copy_of(row)));
            let mut ends = self.unstored.remove(&at).unwrap_or_default();
            ends.retain(|(end, _)| *end > stored);
            if let Some(now) = now.filter(|_| end > stored.max(row.start)) {
                let is_crowded = ends.len() >= UNSTORED_ENDS_MAX;
                match ends.back_mut() {
                    Some((last, _)) if is_crowded || *last >= end => *last = end,
                    _ => ends.push_back((end, now)),
                }
            }
            if !ends.is_empty() {
                self.unstored.insert(at, ends);
            }
        }
        if cut.full == cut.number && !(self.losses.is_empty() && self.unstored.is_empty()) {
            let present: BTreeSet<TopicPartition> = rows_of(cut).map(|(at, _)| at).collect();
            self.unstored.retain(|at, _| present.contains(at));
            let gone: Vec<TopicPartition> = self.losses.keys().filter(|at| !present.contains(at)).copied().collect();
            gone.into_iter().for_each(|at| self.judge_losses(at, None, findings));
        }
    }

    /// Notes the earlier cuts that new losses were to complete, and forgets those that the row's copy no longer has.
    fn judge_losses(&mut self, at: TopicPartition, row: Option<&pb::Row>, findings: &mut Findings) {
        let Some(mut losses) = self.losses.remove(&at) else { return };
        losses.retain_mut(|loss| {
            let ends = self.unstored.get(&at).filter(|_| loss.generation.is_none() && loss.stretch.is_none());
            let waiting = ends.and_then(|ends| ends.iter().find(|(end, _)| *end > loss.offsets.start));
            if let Some(first) = waiting.and_then(|(_, cut)| self.asked_since(*cut)) {
                self.last.into_iter().chain([first]).for_each(|cut| findings.affect(loss.finding, cut));
            }
            let Some(row) = row.filter(|row| loss.is_in(copy_of(row))) else { return false };
            loss.generation = loss.generation.or(Some(copy_of(row).generation));
            loss.is_in_log = loss.offsets.end > row.start;
            true
        });
        if !losses.is_empty() {
            self.losses.insert(at, losses);
        }
    }

    /// Counts a finding if the row's start has fallen into losses that are not listed.
    fn judge_unlisted(&mut self, at: TopicPartition, row: &pb::Row, findings: &mut Findings) {
        let Some(&end) = self.unlisted.get(&at) else { return };
        let copy = copy_of(row);
        let is_in_copy = copy.index.is_some() && end > copy.first;
        if !is_in_copy || end > row.start {
            findings.omitted += u64::from(is_in_copy);
            self.unlisted.remove(&at);
        }
    }

    fn name_topics(&self, findings: &mut Findings) {
        for records in findings.listed.iter_mut().filter_map(|damage| damage.records.as_mut()) {
            if let Some(name) = self.topics.get(&records.at.topic) {
                records.topic.clone_from(name);
            }
        }
    }
}

impl Loss {
    fn is_in(&self, copy: &pb::Copy) -> bool {
        let is_in_copy = match self.stretch {
            Some(_) => copy.index.is_some(),
            None => self.offsets.end > tail_base(copy) && self.generation.is_none_or(|own| own == copy.generation),
        };
        is_in_copy && self.offsets.end > copy.first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::partition;

    #[test]
    fn any_number_of_losses_below_the_log_start_counts_only_once_the_start_falls() {
        let (mut harm, mut findings, at) = (Harm::default(), Findings::default(), partition(1, 0));
        let end = FINDINGS_MAX as u64 + 1;
        for base in 0..end {
            let damage = ArchiveError::damaged(&format!("pack {base}"), "it is empty");
            let need = Need { at, offsets: base..base + 1, place: Err(damage.clone()) };
            harm.lose(&need, Some(&Bytes::new()), damage, Weight::Nothing, &mut findings);
        }
        let copy = pb::Copy { index: Some(pb::ObjectRef::default()), ..pb::Copy::default() };
        let row = |start| pb::Row { start, copy: Some(copy.clone()), ..pb::Row::default() };
        harm.judge_unlisted(at, &row(end), &mut findings);
        assert!(findings.is_empty());
        findings.add_alone(ArchiveError::damaged("cut 1", "it is empty"));
        assert_eq!((findings.of(Weight::Damage).len(), findings.omitted), (1, 0));
        harm.judge_unlisted(at, &row(end - 1), &mut findings);
        assert_eq!(findings.omitted, 1);
    }
}
