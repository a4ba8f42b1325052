//! Chooses the cut that a restore uses, and says exactly which offsets it has.
//!
//! Unless an inexact one is asked for, the cut is exact and complete for what is wanted. Whatever makes it older or poorer than the caller
//! may expect is an error or a warning. A cut that a [`Rival`] disputes has to be named.

use crate::chain::{CutHash, Link, StoredCut};
use crate::completion::{Completion, Lack, Verdict};
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{CANDIDATE_PARTITIONS_MAX, CATALOG_PROBES_MAX, SAME_TIME_MS, SEARCH_CUTS, WARNINGS_MAX};
use crate::pb;
use crate::rivals::Rival;
use crate::rows::{label, span_of, time_text, topic_id};
use crate::state::State;
use futures_util::future::BoxFuture;
use protocol::ids::{TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Range, RangeInclusive};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// The last usable cut that has all the topics, which may have been deleted since.
    Latest,
    /// Likewise, up to this time since 1970.
    Time(u64),
    Cut(u64),
    Pin(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topics {
    All,
    /// A cut need not have these.
    Except(BTreeSet<String>),
    /// Empty if no records are wanted.
    Named(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub moment: Moment,
    pub topics: Topics,
    /// Whether the offsets of groups have to be exact.
    pub groups: bool,
    /// Whether the cut may tear transactions, or lack records.
    pub inexact: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Chosen {
    /// As of the cut. Its rows and the offsets of its groups are not lowered.
    pub state: State,
    /// The last cut whose uploads it needs.
    pub through: u64,
    /// If the caller sets the hash of that cut, no records are read by way of cuts that have replaced the chosen ones.
    pub through_hash: Option<CutHash>,
    pub topics: BTreeSet<TopicId>,
    /// The offsets that the archive has for each partition of these topics.
    pub spans: BTreeMap<TopicPartition, Range<u64>>,
    pub lacks: Vec<Lack>,
    /// Whether it is exact and complete for what was wanted.
    pub is_exact: bool,
    pub warnings: Vec<String>,
}

impl Archive {
    /// Fails with [`ArchiveError::Conflict`] if it would take a disputed cut that the caller has not named.
    pub fn choose<'a>(&'a self, wanted: &'a Wanted) -> BoxFuture<'a, Result<Chosen>> {
        // Boxed, so that it is compiled once.
        Box::pin(self.choose_unboxed(wanted, matches!(wanted.moment, Moment::Cut(_) | Moment::Pin(_))))
    }

    /// Only warns of a dispute. It is for callers that restore nothing.
    pub fn choose_even_disputed<'a>(&'a self, wanted: &'a Wanted) -> BoxFuture<'a, Result<Chosen>> {
        Box::pin(self.choose_unboxed(wanted, true))
    }

    async fn choose_unboxed(&self, wanted: &Wanted, may_be_disputed: bool) -> Result<Chosen> {
        let (newest, floor) = (self.newest_cut().await?.unwrap_or(0), self.floor().await?);
        if newest == 0 {
            return Err(ArchiveError::NotInBackup(format!("history {} has no cut yet", self.id())));
        }
        // Whoever may write to the store can write a floor, so it hides no cut that is asked for by name.
        if newest < floor && matches!(wanted.moment, Moment::Latest | Moment::Time(_)) {
            return Err(ArchiveError::NotInBackup(format!(
                "object {} says that the window begins at cut {floor}, but the newest cut is {newest}: this is an unfinished copy, \
                 or somebody has tampered with the store. A pin or the number of a cut can still be chosen",
                self.names().floor(floor)
            )));
        }
        let mut search = Search { archive: self, wanted, floor, newest, latest: None, passed: BTreeMap::new() };
        let mut warnings = Vec::new();
        let number = match &wanted.moment {
            Moment::Latest => search.last_usable(newest).await?,
            Moment::Time(time_ms) => {
                let last = search.last_until(*time_ms).await?;
                search.last_usable(last).await?
            }
            Moment::Cut(number) => search.check_number(*number, &mut warnings).await?,
            Moment::Pin(name) => self.pinned_cut(name, &mut warnings).await?,
        };
        warnings.extend(search.passed_after(number));
        drop(search);
        let state = self.load(number).await?;
        match dispute(&self.rivals().await?, state.head()) {
            Some(refusal) if !may_be_disputed => return Err(ArchiveError::Conflict(refusal)),
            warning => warnings.extend(warning),
        }
        let topics = live_ids(state.catalog(), &wanted.topics).map_err(|name| no_topic(&state, name))?;
        warnings.extend(superseded_warning(state.head(), floor));
        warnings.extend(recovery_warning(state.head(), floor));
        warnings.extend(self.left_out(&state, &wanted.topics, newest).await);
        let doubt = doubt(state.head(), &topics, wanted.groups).map(str::to_owned);
        if let Some(reason) = doubt.as_ref().filter(|_| !wanted.inexact) {
            return Err(unusable(&state, &format!("is inexact: {reason}")));
        }
        let mut completion = Completion::of(&state, &topics);
        if let Some(damage) = self.complete(&mut completion, newest).await? {
            if !wanted.inexact && completion.verdict() == Verdict::Pending {
                return Err(damage);
            }
            warnings.push(format!("later uploads cannot be used, because {damage}"));
        }
        warnings.extend(doubt.iter().map(|reason| format!("cut {number} is inexact: {reason}")));
        let torn = kafka_warning(&state, &topics);
        let is_exact = doubt.is_none() && torn.is_none();
        warnings.extend(torn);
        let chosen = assemble(state, topics, &completion, wanted.inexact)?;
        Ok(Chosen { is_exact: chosen.is_exact && is_exact, warnings, ..chosen })
    }

    /// Warns of the topics that a whole restore lacks, or of a named one that makes the cut an old one.
    async fn left_out(&self, state: &State, topics: &Topics, newest: u64) -> Option<String> {
        let Topics::Named(names) = topics else {
            let (first, others) = state.catalog().left_out_topics.split_first()?;
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            return Some(format!(
                "backup.enable=false has left out topic {first}{more}, so a restore does not create it"
            ));
        };
        let later = self.read_cut(Some(newest).filter(|newest| *newest > state.head().number)?).await.ok()?.cut.catalog;
        let catalog = self.read_catalog(later.as_ref().filter(|_| later != state.head().catalog)?).await.ok()?;
        let name = names.iter().find(|name| catalog.left_out_topics.contains(name))?;
        Some(format!("topic {name} has backup.enable=false, so no newer cut has it; restore other topics without it"))
    }

    /// The spans that `choose` has found, whatever has been written since.
    pub async fn chosen(&self, cut: u64, through: u64, topics: &BTreeSet<TopicId>, inexact: bool) -> Result<Chosen> {
        let state = self.load(cut).await?;
        if let Some(id) = topics.iter().find(|id| state.topic(**id).is_none()) {
            return Err(ArchiveError::NotInBackup(format!("cut {cut} has no topic with the id {id}")));
        }
        let mut completion = Completion::of(&state, topics);
        if let Some(damage) = self.complete(&mut completion, through.min(i64::MAX as u64)).await? {
            return Err(damage);
        }
        let warnings = Vec::from_iter(kafka_warning(&state, topics));
        let is_exact = doubt(state.head(), topics, false).is_none() && warnings.is_empty();
        let chosen = assemble(state, topics.clone(), &completion, inexact)?;
        Ok(Chosen { is_exact: chosen.is_exact && is_exact, warnings, ..chosen })
    }

    /// Applies later cuts while they can add anything. Returns the damage that has ended this early.
    pub(crate) async fn complete(&self, completion: &mut Completion, last: u64) -> Result<Option<ArchiveError>> {
        let mut cuts = self.chain(completion.cut().number + 1..=last);
        while completion.waiting() > 0 {
            let Some(link) = cuts.next_link().await? else { break };
            match link.fork.map_or(link.cut, Err) {
                Ok(stored) => completion.apply(&stored.cut),
                Err(damage) => return Ok(Some(damage)),
            }
        }
        Ok(None)
    }
}

/// Why the cut may be a clone's, and what to do about it.
fn dispute(rivals: &[Rival], cut: &pb::Cut) -> Option<String> {
    let rival = rivals.iter().filter(|rival| rival.disputes(cut)).max_by_key(|rival| rival.seen)?;
    let (number, name) = (cut.number, rival.pin_name());
    let other = match rival.last_own {
        0 => "an earlier --cut".to_owned(),
        _ => format!("--pin {name}"),
    };
    Some(format!(
        "cut {number} may be a clone's, with old records under a new time, because {}. If the cluster that has written cut \
         {number} has served your clients, give --cut {number}, and otherwise {other}",
        rival.account()
    ))
}

/// Lost offsets and settings look like changed ones, so it warns even if no records are lost.
fn recovery_warning(cut: &pb::Cut, floor: u64) -> Option<String> {
    let recovery = cut.recovery.filter(|it| it.last_cut >= floor.max(1) && it.last_cut != it.superseded)?;
    Some(format!(
        "cut {} may lack offsets and settings that cut {last} has: a cluster has continued the backup after `quorum recover` or \
         `dc failover`. If that cluster has served your clients, keep to this cut. If it was a clone, restore cut {last} or the \
         last complete one before it",
        cut.number,
        last = recovery.last_cut
    ))
}

/// The time of a cut says nothing of the age of its records if a clone has written it. The warning ends when the earlier cut has expired.
fn superseded_warning(cut: &pb::Cut, floor: u64) -> Option<String> {
    let earlier = Some(cut.recovery?.superseded).filter(|earlier| *earlier >= floor.max(1))?;
    Some(format!(
        "cut {} lacks records that cut {earlier} has: a cluster without them has continued the backup after `quorum recover` or \
         `dc failover`. If that cluster has served your clients, keep to this cut, because cut {earlier} lacks all that they have \
         written since. If it was a clone, this cut has old records whatever its time: restore cut {earlier} or the last complete \
         one before it",
        cut.number
    ))
}

fn kafka_warning(state: &State, topics: &BTreeSet<TopicId>) -> Option<String> {
    let name = &topics.iter().filter_map(|id| state.topic(*id)).find(|topic| topic.is_kafka_mirror)?.name;
    Some(format!(
        "cut {} may tear transactions in the mirrors of Apache Kafka, such as topic {name}",
        state.head().number
    ))
}

fn assemble(state: State, topics: BTreeSet<TopicId>, completion: &Completion, inexact: bool) -> Result<Chosen> {
    let lacks = completion.lacks();
    if let Some(lack) = lacks.first().filter(|_| !inexact) {
        let topic = state.topic(lack.at.topic).map_or("", |topic| topic.name.as_str());
        let (count, partition, cause) = (lacks.len(), lack.at.partition, lack.cause);
        let what =
            format!("is incomplete in {count} partitions, such as topic {topic}, partition {partition}: {cause}");
        return Err(unusable(&state, &what));
    }
    let mut spans = BTreeMap::new();
    for &topic in &topics {
        for partition in 0..state.topic(topic).map_or(0, |topic| topic.partitions) {
            let at = TopicPartition { topic, partition };
            spans.insert(at, state.row(at).map_or(0..0, span_of));
        }
    }
    for lack in &lacks {
        if let Some(span) = spans.get_mut(&lack.at) {
            *span = lack.usable.clone();
        }
    }
    let (through, is_exact) = (completion.through(), lacks.is_empty());
    Ok(Chosen { state, through, through_hash: None, topics, spans, lacks, is_exact, warnings: Vec::new() })
}

fn unusable(state: &State, what: &str) -> ArchiveError {
    ArchiveError::NotInBackup(format!("cut {} {what}. Choose another one, or give --inexact", state.head().number))
}

fn no_topic(state: &State, name: &str) -> ArchiveError {
    let deleted = state.catalog().topics.iter().filter(|topic| topic.name == name);
    let hint = match deleted.filter_map(|topic| topic.last_live_cut).max() {
        Some(last) if last > 0 => format!("; it was deleted after cut {last}"),
        _ => String::new(),
    };
    ArchiveError::NotInBackup(format!("cut {} has no topic {name}{hint}", state.head().number))
}

/// The ids of the topics, or the first name that no live topic has.
fn live_ids<'a>(catalog: &pb::Catalog, topics: &'a Topics) -> Result<BTreeSet<TopicId>, &'a str> {
    let live = catalog.topics.iter().filter(|topic| topic.last_live_cut.is_none());
    let named = live.filter_map(|topic| Some((topic.name.as_str(), topic_id(&topic.id)?)));
    let names = match topics {
        Topics::All => return Ok(named.map(|(_, id)| id).collect()),
        Topics::Except(names) => {
            return Ok(named.filter(|(name, _)| !names.contains(*name)).map(|(_, id)| id).collect());
        }
        Topics::Named(names) => names,
    };
    let ids: BTreeMap<&str, TopicId> = named.collect();
    names.iter().map(|name| ids.get(name.as_str()).copied().ok_or(name.as_str())).collect()
}

/// Why the cut is inexact for these topics, and for the groups if they count.
fn doubt<'a>(cut: &'a pb::Cut, topics: &BTreeSet<TopicId>, groups: bool) -> Option<&'a str> {
    let inexact = cut.inexact.as_ref()?;
    let names_one = inexact.topic_ids.iter().filter_map(|id| topic_id(id)).any(|id| topics.contains(&id));
    let in_topics = names_one || (inexact.everything && !topics.is_empty());
    let in_groups = groups && (inexact.groups || inexact.everything);
    (in_topics || in_groups).then_some(inexact.reason.as_str())
}

/// Looks for the last usable cut. States can be had only forwards, so it reads ever longer stretches of ever older cuts.
struct Search<'a> {
    archive: &'a Archive,
    wanted: &'a Wanted,
    floor: u64,
    newest: u64,
    /// As of the newest cut, if records have to be complete and it can be loaded.
    latest: Option<State>,
    /// The last cuts that damage has made unusable.
    passed: BTreeMap<u64, String>,
}

/// The cuts of one stretch that may be usable.
#[derive(Default)]
struct Candidates {
    best: Option<u64>,
    /// Later ones that are not complete yet, oldest first.
    pending: VecDeque<Completion>,
    /// The last one that there was no room for.
    dropped: Option<u64>,
}

impl Candidates {
    fn apply(&mut self, later: &pb::Cut) {
        self.pending.iter_mut().for_each(|completion| completion.apply(later));
        self.settle();
    }

    fn add(&mut self, completion: Completion) {
        self.pending.push_back(completion);
        self.settle();
        while self.pending.len() > 1
            && self.pending.iter().map(Completion::waiting).sum::<usize>() > CANDIDATE_PARTITIONS_MAX
        {
            self.dropped = self.pending.pop_front().map(|completion| completion.cut().number);
        }
    }

    fn settle(&mut self) {
        let complete = self.pending.iter().filter(|completion| completion.verdict() == Verdict::Complete);
        let best = self.best.max(complete.map(|completion| completion.cut().number).max());
        self.pending
            .retain(|completion| completion.verdict() == Verdict::Pending && Some(completion.cut().number) > best);
        self.best = best;
    }
}

impl Search<'_> {
    async fn check_number(&self, number: u64, warnings: &mut Vec<String>) -> Result<u64> {
        let (floor, newest) = (self.floor, self.newest);
        if (floor..=newest).contains(&number) {
            return Ok(number);
        }
        let found = tolerate(self.archive.describe(&self.archive.names().cut(number)).await)?;
        let is_pinned = self
            .archive
            .pinnings()
            .await?
            .iter()
            .any(|one| one.witnesses.contains_key(&number) || one.pin.as_ref().is_ok_and(|pin| pin.cut == number));
        // A pinned cut may have a spare.
        if (found.is_err() && !is_pinned) || number > newest {
            let window = format!("its window has the cuts {} to {newest}", floor.min(newest));
            return Err(ArchiveError::NotInBackup(format!("the backup has no cut {number}; {window}")));
        }
        if !is_pinned {
            warnings.push(format!("cut {number} has expired and is not pinned, so its records may have been deleted"));
        }
        Ok(number)
    }

    /// The cut with the latest time up to this one. Times rise only until a clock is set back, so each such run is searched by itself.
    async fn last_until(&self, time_ms: u64) -> Result<u64> {
        // Of each run: the time and number of that cut, and whether the clock has gone on from there to the time that is asked for.
        let (mut found, mut high, mut oldest) = (Vec::new(), self.newest, None);
        let mut next_elapsed_ms = u64::MAX;
        while high >= self.floor {
            let since = self.archive.readable_cut(high).await?.map_or(0, |stored| stored.cut.rising_since);
            let low = since.clamp(self.floor, high);
            let first = self.archive.first_readable_cut(low..=high).await?.map(|stored| stored.cut);
            oldest = first.as_ref().map(label);
            if oldest.is_none_or(|first| first.time_ms <= time_ms) {
                let number = self.last_in_run(low, high, time_ms).await?;
                let cut = self.archive.readable_cut(number).await?.map(|stored| stored.cut).unwrap_or_default();
                // The clock may have run on until just before the first cut of the next run.
                let reached_ms = cut.time_ms.saturating_add(next_elapsed_ms.saturating_sub(cut.elapsed_ms));
                found.push((cut.time_ms, number, number < high || time_ms < reached_ms));
            }
            next_elapsed_ms = first.map_or(next_elapsed_ms, |first| first.elapsed_ms);
            high = low - 1;
        }
        let (asked, oldest) = (time_text(time_ms), oldest.unwrap_or_default());
        let Some((nearest_ms, number, _)) = found.iter().copied().max() else {
            let (first, begins) = (oldest.number, time_text(oldest.time_ms));
            return Err(ArchiveError::NotInBackup(format!(
                "{asked} is before the window of the backup, which begins with cut {first} at {begins}; older cuts are kept \
                 only by pins"
            )));
        };
        found.retain(|(own_ms, _, has_gone_on)| *has_gone_on && nearest_ms - own_ms <= SAME_TIME_MS);
        match found[..] {
            [(_, later, _), .., (_, earlier, _)] => Err(ArchiveError::NotInBackup(format!(
                "a clock was set back, so {asked} follows both cut {earlier} and cut {later}; choose one with --cut"
            ))),
            _ => Ok(number),
        }
    }

    /// The last cut up to this time, among cuts whose times rise.
    async fn last_in_run(&self, mut low: u64, mut high: u64, time_ms: u64) -> Result<u64> {
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            match self.archive.readable_cut(middle).await? {
                Some(probe) if probe.cut.number > low && probe.cut.time_ms > time_ms => high = probe.cut.number - 1,
                _ => low = middle,
            }
        }
        Ok(low)
    }

    async fn last_usable(&mut self, last: u64) -> Result<u64> {
        if !self.wanted.inexact && self.wanted.topics != Topics::Named(Vec::new()) {
            self.latest = tolerate(self.archive.load(self.newest).await)?.ok();
        }
        let (mut upper, mut reach, mut has_topics) = (last, 0, false);
        while let Some(end) = self.last_with_topics(upper).await? {
            let probe = self.archive.readable_cut(end.saturating_sub(reach).max(self.floor)).await?;
            let start = probe.map_or(0, |stored| stored.cut.full).max(self.floor);
            let Candidates { best, dropped, .. } = self.scan(start..=end).await?;
            has_topics = true;
            match (best, dropped) {
                (_, Some(number)) if dropped > best => upper = number,
                (Some(number), _) => return Ok(number),
                _ => (upper, reach) = (start - 1, reach.saturating_mul(4).max(SEARCH_CUTS)),
            }
        }
        let what = match &self.wanted.topics {
            Topics::Named(names) if !has_topics && names.len() == 1 => format!("has the topic {}", names[0]),
            Topics::Named(names) if !has_topics => format!("has all of the topics {} at once", names.join(", ")),
            _ if self.wanted.inexact => "can be read".to_owned(),
            _ => "is exact and complete for this restore; an inexact one may have most of it".to_owned(),
        };
        let damage: String = self.passed_after(0).into_iter().flat_map(|text| [". ".to_owned(), text]).collect();
        Err(ArchiveError::NotInBackup(format!("none of the cuts {} to {last} {what}{damage}", self.floor)))
    }

    /// Goes back from catalog to catalog, until one has the topics or cannot be read.
    async fn last_with_topics(&self, mut upper: u64) -> Result<Option<u64>> {
        while upper >= self.floor {
            let readable = self.archive.readable_cut(upper).await?.filter(|stored| stored.cut.number >= self.floor);
            let Some(StoredCut { cut: pb::Cut { number, catalog: Some(reference), .. }, .. }) = readable else {
                return Ok(Some(upper));
            };
            let catalog = tolerate(self.archive.read_catalog(&reference).await)?;
            if !catalog.is_ok_and(|catalog| live_ids(&catalog, &self.wanted.topics).is_err()) {
                return Ok(Some(upper));
            }
            upper = number - 1;
            let first = reference.round.max(self.floor);
            for probe in first..number.min(first.saturating_add(CATALOG_PROBES_MAX)) {
                let stored = tolerate(self.archive.read_cut(probe).await)?;
                if stored.is_ok_and(|stored| stored.cut.catalog.as_ref() == Some(&reference)) {
                    upper = probe - 1;
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Judges the cuts of a stretch that begins with a full one, and reads on as long as later cuts can complete one of them.
    async fn scan(&mut self, numbers: RangeInclusive<u64>) -> Result<Candidates> {
        let (mut candidates, mut state, mut topics) = (Candidates::default(), State::default(), None);
        let mut cuts = self.archive.chain(*numbers.start()..=self.newest);
        while let Some(Link { numbers: read, cut, fork, .. }) = cuts.next_link().await? {
            if read.start() > numbers.end() && candidates.pending.is_empty() {
                break;
            }
            if let Some(damage) = fork.as_ref().or(cut.as_ref().err()) {
                self.pass(*read.start(), damage);
                (state, candidates.pending) = (State::default(), VecDeque::new());
            }
            let Ok(stored) = cut else { continue };
            candidates.apply(&stored.cut);
            let can_be_loaded = state.head().number > 0 || stored.cut.full == stored.cut.number;
            if read.start() > numbers.end() || !can_be_loaded {
                continue;
            }
            let has_new_catalog = stored.cut.catalog != state.head().catalog;
            if let Err(damage) = tolerate(self.archive.advance(&mut state, &stored).await)? {
                self.pass(stored.cut.number, &damage);
                state = State::default();
                continue;
            }
            if has_new_catalog {
                topics = live_ids(state.catalog(), &self.wanted.topics).ok();
            }
            if let Some(topics) = &topics {
                self.consider(&state, topics, &mut candidates);
            }
        }
        Ok(candidates)
    }

    fn consider(&self, state: &State, topics: &BTreeSet<TopicId>, candidates: &mut Candidates) {
        if matches!(self.wanted.moment, Moment::Time(time_ms) if state.head().time_ms > time_ms) {
            return;
        }
        if self.wanted.inexact {
            candidates.best = Some(state.head().number);
        } else if doubt(state.head(), topics, self.wanted.groups).is_none() {
            let completion = Completion::of(state, topics);
            if !self.latest.as_ref().is_some_and(|latest| completion.is_pending_in(latest)) {
                candidates.add(completion);
            }
        }
    }

    fn pass(&mut self, cut: u64, damage: &ArchiveError) {
        self.passed.insert(cut, format!("cut {cut} cannot be used, because {damage}"));
        if self.passed.len() > WARNINGS_MAX {
            self.passed.pop_first();
        }
    }

    fn passed_after(&self, cut: u64) -> Vec<String> {
        self.passed.range(cut.saturating_add(1)..).map(|(_, text)| text.clone()).collect()
    }
}
