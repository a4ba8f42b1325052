//! Follows unwell brokers and a cut-off data centre over time: when their trouble counts, and when they are taken back.
//!
//! They are taken back after they have been well for a hold time that doubles with each relapse. A fault that comes and goes therefore
//! moves leaders only a few times.

use super::links::{Links, SiteSplit, site_to_give_up};
use super::slow_links::SlowLinks;
use super::{Cause, Report, Reports, Symptom, delay, disk_symptoms, domains, to_avoid};
use crate::decide::limits::{
    RELAPSE_WINDOW_MS, SHARED_STALL_NOTED_MS, SLOW_DISK_FACTOR, SLOW_DISK_WAIT_FACTOR, UNWELL_AFTER_MS_MIN,
    UNWELL_HOLD_DOUBLINGS_MAX, UNWELL_HOLD_FACTOR,
};
use crate::decide::membership::standing::{Fitness, Triage};
use crate::decide::sessions::Sessions;
use crate::decide::survival::sites::Presence;
use protocol::ids::{BrokerEpoch, BrokerId, Millis};
use protocol::locality::DataCentre;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::LossCause;
use std::collections::{BTreeMap, BTreeSet};

/// The wait until a broker or a data centre is taken back.
#[derive(Debug, Clone, Copy, Default)]
struct Hold {
    relapses: u32,
    well_since: Option<Millis>,
    /// When it was taken back. None while the hold lasts.
    ended_at: Option<Millis>,
}

impl Hold {
    fn begin(&mut self, now: Millis) {
        if let Some(ended_at) = self.ended_at.take() {
            let is_relapse = now.saturating_sub(ended_at) < RELAPSE_WINDOW_MS;
            self.relapses = if is_relapse { (self.relapses + 1).min(UNWELL_HOLD_DOUBLINGS_MAX) } else { 0 };
        }
        self.well_since = None;
    }

    fn length_ms(&self, patience_ms: Millis) -> Millis {
        (UNWELL_HOLD_FACTOR * patience_ms) << self.relapses
    }

    fn observe(&mut self, is_well: bool, patience_ms: Millis, now: Millis) {
        self.well_since = is_well.then(|| self.well_since.unwrap_or(now));
        if self.well_since.is_some_and(|since| now.saturating_sub(since) >= self.length_ms(patience_ms)) {
            self.ended_at.get_or_insert(now);
        }
    }

    fn lasts(&self) -> bool {
        self.ended_at.is_none()
    }
}

/// A broker that has been avoided, with the latest reason.
#[derive(Debug, Clone)]
struct Case {
    epoch: BrokerEpoch,
    cause: Cause,
    hold: Hold,
}

/// An unwell broker, as health shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unwell {
    pub(crate) broker: BrokerId,
    pub(crate) cause: Cause,
    /// All its leaderships are moved to other brokers. They are not if too many of those are unwell too.
    pub(crate) is_avoided: bool,
    /// It has stalled only for a short time, counting the stalls that came right before this one.
    pub(crate) is_brief_stall: bool,
    /// If the trouble has ended, for how long the broker has to stay well to be taken back.
    pub(crate) hold_ms: Option<Millis>,
}

/// What the controller has concluded from the vitals so far.
#[derive(Debug, Clone, Default)]
pub(in crate::decide) struct Cases {
    /// The takeover to which `check_at` and the running holds belong.
    active_since: Option<Millis>,
    check_at: Millis,
    patience_ms: Millis,
    /// Since when each broker has had some symptom.
    suspected_since: BTreeMap<BrokerId, Millis>,
    symptoms: BTreeMap<BrokerId, Symptom>,
    /// The brokers that have reported a long stall lately, each with the time of its last such report.
    stalled_at: BTreeMap<BrokerId, Millis>,
    /// When each broker's present run of stalls began, and when it last had one.
    stall_runs: BTreeMap<BrokerId, (Millis, Millis)>,
    /// The brokers that have a symptom, and give way because of it.
    avoided: BTreeSet<BrokerId>,
    triage: Triage,
    brokers: BTreeMap<BrokerId, Case>,
    cut_off: Option<DataCentre>,
    sites: BTreeMap<DataCentre, Hold>,
    pub(in crate::decide) slow_links: SlowLinks,
}

impl Cases {
    /// Judges the latest vitals, at most once for each heartbeat interval.
    pub(in crate::decide) fn update(
        &mut self,
        image: &MetadataImage,
        sessions: &Sessions,
        presence: &Presence,
        now: Millis,
    ) {
        if self.active_since != sessions.active_since() {
            self.take_over(image, sessions.active_since());
            self.slow_links.take_over(image, now);
        }
        if now < self.check_at {
            return;
        }
        self.check_at = now + sessions.timers().broker_heartbeat_ms / 2;
        self.patience_ms = sessions.timers().session_timeout_ms.max(UNWELL_AFTER_MS_MIN);
        let reports = recent_reports(image, sessions, presence, self.patience_ms, now);
        let links = Links::new(image, &reports, self.patience_ms);
        let is_cut_off = |id: &&BrokerId| matches!(self.symptoms[*id].cause, Cause::CutOff { .. });
        let blamed: BTreeSet<_> =
            self.avoided.iter().chain(self.triage.stopped.keys()).filter(is_cut_off).copied().collect();
        self.follow_sites(image, &reports, &links.site_splits(self.cut_off.as_ref(), &blamed), now);

        let mut culprits = links.culprits(self.cut_off.as_ref(), &blamed);
        // Before the loss of a data centre can be recorded, its brokers are avoided one by one.
        if let Some(site) = self.cut_off.as_ref().filter(|_| !image.cluster.allows(Feature::DataCentreLoss)) {
            culprits.extend(reports.values().filter(|r| site.contains(&r.broker.locality)).map(|r| r.broker.id));
        }
        let mut symptoms = disk_symptoms(&reports, self.patience_ms);
        self.excuse_shared_stalls(&reports, &mut symptoms, now);
        self.follow_stalls(&symptoms, now);
        for culprit in culprits {
            let cause = Cause::CutOff { peers: links.lost_peers(culprit) };
            symptoms.insert(culprit, Symptom { cause, stands_out: true });
        }
        self.follow_brokers(image, &reports, symptoms, now);
        self.slow_links.update(image, sessions, &reports, self.patience_ms, now);
    }

    /// When a stall of all disks ends, some broker is the last to say so. For a moment it would stand out, although nothing is wrong with it.
    fn excuse_shared_stalls(&mut self, reports: &Reports<'_>, symptoms: &mut BTreeMap<BrokerId, Symptom>, now: Millis) {
        let half = self.patience_ms / 2;
        let stalled = reports.values().filter(|r| r.vitals.disk_stall_ms.max(r.vitals.shard_stall_ms) >= half);
        self.stalled_at.extend(stalled.map(|report| (report.broker.id, now)));
        self.stalled_at.retain(|_, at| now.saturating_sub(*at) < half);
        for (id, symptom) in symptoms.iter_mut().filter(|(_, symptom)| symptom.cause.is_stall()) {
            let others = || reports.values().filter(|other| other.domain != reports[id].domain);
            let shared = others().filter(|other| self.stalled_at.contains_key(&other.broker.id)).count();
            symptom.stands_out &= 2 * shared <= others().count();
        }
    }

    /// Stalls with only short breaks between them count as one. A stall shows only after the patience, so the break may be as long again.
    fn follow_stalls(&mut self, symptoms: &BTreeMap<BrokerId, Symptom>, now: Millis) {
        let gap_ms = 2 * self.patience_ms;
        self.stall_runs.retain(|_, (_, last)| now.saturating_sub(*last) <= gap_ms);
        for (id, for_ms) in symptoms.iter().filter_map(|(id, symptom)| Some((*id, symptom.cause.stall_ms()?))) {
            self.stall_runs.entry(id).or_insert((now.saturating_sub(for_ms), now)).1 = now;
        }
    }

    /// Continues from the image. What happened while this controller was not active is unknown, so the holds start again.
    fn take_over(&mut self, image: &MetadataImage, active_since: Option<Millis>) {
        (self.active_since, self.check_at) = (active_since, 0);
        let recorded = image.cluster.lost_dcs.iter().find(|loss| loss.cause == LossCause::CutOff);
        self.cut_off = recorded.map(|loss| loss.dc.clone());
        self.suspected_since.clear();
        let holds = self.brokers.values_mut().map(|case| &mut case.hold).chain(self.sites.values_mut());
        holds.for_each(|hold| hold.well_since = None);
        if let Some(site) = &self.cut_off {
            self.sites.entry(site.clone()).or_default().ended_at = None;
        }
    }

    fn follow_sites(&mut self, image: &MetadataImage, reports: &Reports<'_>, splits: &[SiteSplit], now: Millis) {
        if let Some(site) = site_to_give_up(image, splits, self.cut_off.as_ref()) {
            self.sites.entry(site.clone()).or_default().begin(now);
            self.cut_off = Some(site);
        }
        let Some(site) = self.cut_off.clone() else { return };
        let (inside, outside): (Vec<_>, Vec<_>) =
            image.brokers.iter().filter(|b| b.is_active()).partition(|b| site.contains(&b.locality));
        let is_known = [&inside, &outside].iter().all(|side| side.iter().any(|b| reports.contains_key(&b.id)));
        let hold = self.sites.entry(site.clone()).or_default();
        hold.observe(is_known && !splits.iter().any(|split| split.sites.contains(&site)), self.patience_ms, now);
        // When either side is down, there is no link left to judge.
        if inside.is_empty() || outside.is_empty() {
            hold.ended_at = Some(now);
        }
        if !hold.lasts() {
            self.cut_off = None;
        }
    }

    fn follow_brokers(
        &mut self,
        image: &MetadataImage,
        reports: &Reports<'_>,
        mut symptoms: BTreeMap<BrokerId, Symptom>,
        now: Millis,
    ) {
        let since = |id: &BrokerId| (*id, self.suspected_since.get(id).copied().unwrap_or(now));
        self.suspected_since = symptoms.keys().map(since).collect();
        let takes_no_writes =
            |(id, symptom): (&BrokerId, &Symptom)| (symptom.cause.fitness() >= Fitness::Full).then_some(*id);
        let failing: BTreeSet<_> = symptoms.iter().filter_map(takes_no_writes).collect();
        // Stalls and cuts report their own age. Disks that all become slow or full do not all say so at the same moment.
        symptoms.retain(|id, symptom| {
            let wait_ms = match symptom.cause {
                Cause::SlowDisk { .. } => SLOW_DISK_WAIT_FACTOR * self.patience_ms,
                Cause::FullDisk => self.patience_ms,
                _ => 0,
            };
            now.saturating_sub(self.suspected_since[id]) >= wait_ms
        });
        self.avoided = to_avoid(reports, &symptoms, &self.avoided);
        self.triage = self.sort_out(reports, &symptoms, &failing, now);
        // A restart is how most faults are repaired, so a new process starts without a hold, and without relapses.
        self.brokers.retain(|id, case| image.brokers.get(*id).is_some_and(|broker| broker.epoch == case.epoch));
        for id in self.avoided.iter().chain(self.triage.stopped.keys()) {
            let mut hold = self.brokers.get(id).map(|case| case.hold).unwrap_or_default();
            // The peers of a broker that hung go on reporting it for a moment, which must not replace the real cause.
            let stall = self.brokers.get(id).filter(|case| case.hold.lasts() && case.cause.is_stall());
            let cause = stall.map_or(&symptoms[id].cause, |case| &case.cause).clone();
            hold.begin(now);
            self.brokers.insert(*id, Case { epoch: reports[id].broker.epoch, cause, hold });
        }
        for (id, case) in self.brokers.iter_mut().filter(|(_, case)| case.hold.lasts()) {
            let is_well = reports.contains_key(id) && !self.suspected_since.contains_key(id);
            case.hold.observe(is_well, self.patience_ms, now);
        }
        self.symptoms = symptoms;
    }

    /// Sorts the brokers that are not avoided. `failing` are all that take no writes, however briefly.
    ///
    /// A broker counts as stopped only after it has been suspected for the whole patience. By then even an idle broker has tried its disk,
    /// and has reported the trouble if it shares it.
    fn sort_out(
        &self,
        reports: &Reports<'_>,
        symptoms: &BTreeMap<BrokerId, Symptom>,
        failing: &BTreeSet<BrokerId>,
        now: Millis,
    ) -> Triage {
        let is_stopped = |id: &BrokerId| {
            failing.contains(id)
                && !self.avoided.contains(id)
                && now.saturating_sub(self.suspected_since[id]) >= self.patience_ms
        };
        let causes: Vec<_> = symptoms.iter().filter(|(id, _)| is_stopped(id)).map(|(id, s)| (*id, &s.cause)).collect();
        let shortest_stall = causes.iter().filter_map(|(_, cause)| cause.stall_ms()).min().unwrap_or(Millis::MAX);
        let is_sound = |report: &&Report<'_>| {
            !failing.contains(&report.broker.id)
                && !self.stalled_at.contains_key(&report.broker.id)
                && delay(report.vitals).saturating_mul(SLOW_DISK_FACTOR) <= shortest_stall
        };
        let sound: BTreeSet<_> = reports.values().filter(is_sound).map(|report| report.broker.id).collect();
        if causes.is_empty() || sound.is_empty() {
            return Triage::default();
        }
        Triage { stopped: causes.into_iter().map(|(id, cause)| (id, cause.fitness())).collect(), sound }
    }

    /// The ailing brokers that give way where they can, and those to which they do.
    pub(in crate::decide) fn triage(&self) -> &Triage {
        &self.triage
    }

    /// The data centre that is given up because its link to another one is broken.
    pub(in crate::decide) fn cut_off_site(&self) -> Option<&DataCentre> {
        self.cut_off.as_ref()
    }

    /// The brokers that are not well.
    pub(in crate::decide) fn fitness(&self) -> BTreeMap<BrokerId, Fitness> {
        let held = self.brokers.iter().filter(|(_, case)| case.hold.lasts()).map(|(id, _)| (*id, Fitness::Recovering));
        let sick = self.symptoms.iter().filter_map(|(id, symptom)| match (&symptom.cause, self.avoided.contains(id)) {
            (Cause::SlowDisk { .. }, false) => None,
            (_, false) => Some((*id, Fitness::Ailing)),
            (cause, true) => Some((*id, cause.fitness())),
        });
        let mut fitness: BTreeMap<_, _> = held.collect();
        fitness.extend(sick);
        fitness
    }
}

/// The vitals of the active brokers that are still in contact, unless they are too old.
fn recent_reports<'a>(
    image: &'a MetadataImage,
    sessions: &'a Sessions,
    presence: &Presence,
    patience_ms: Millis,
    now: Millis,
) -> Reports<'a> {
    let domain_of = domains(image);
    let heard = image.brokers.iter().filter(|broker| broker.is_active() && sessions.is_heard(broker, now));
    let recent = heard.filter_map(|broker| {
        let (vitals, _) = sessions.vitals(broker).filter(|(_, at)| now.saturating_sub(*at) < patience_ms)?;
        Some((broker.id, Report { broker, vitals, domain: domain_of(broker), up_for: presence.up_for(broker.id, now) }))
    });
    recent.collect()
}

impl Sessions {
    /// The brokers that are unwell, or were so recently that they have not been taken back yet.
    pub(crate) fn unwell(&self) -> Vec<Unwell> {
        let cases = &self.watch.cases;
        let sick = cases.symptoms.iter().map(|(id, symptom)| Unwell {
            broker: *id,
            cause: symptom.cause.clone(),
            is_avoided: cases.avoided.contains(id),
            is_brief_stall: symptom.cause.is_stall()
                && cases
                    .stall_runs
                    .get(id)
                    .is_some_and(|(began, last)| last.saturating_sub(*began) < SHARED_STALL_NOTED_MS),
            hold_ms: None,
        });
        let held = cases.brokers.iter().filter(|(id, case)| case.hold.lasts() && !cases.symptoms.contains_key(id));
        let recovering = held.map(|(id, case)| Unwell {
            broker: *id,
            cause: case.cause.clone(),
            is_avoided: true,
            is_brief_stall: false,
            hold_ms: Some(case.hold.length_ms(cases.patience_ms)),
        });
        sick.chain(recovering).chain(cases.slow_links.unwell()).collect()
    }
}
