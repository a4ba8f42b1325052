//! Decides who is to blame when brokers cannot replicate with each other: a single broker, or the link between two data centres.
//!
//! A report names two brokers, and either may be at fault. So the broken links are weighed against the links that work: those between
//! brokers that share a partition and do not complain about each other. The direction of a cut does not matter, because replication needs both.

use super::{Report, Reports};
use crate::decide::leaders::leader_preference::area_rank;
use crate::decide::limits::LINK_SAMPLE_MAX;
use protocol::ids::{BrokerId, Millis};
use protocol::locality::DataCentre;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Partition;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Two brokers, the lower id first.
type Link = [BrokerId; 2];

fn link(one: BrokerId, other: BrokerId) -> Link {
    [one.min(other), one.max(other)]
}

/// How many links of a broker, or between two data centres, are broken and how many work.
#[derive(Clone, Copy, Default)]
struct Tally {
    broken: usize,
    working: usize,
}

/// Two data centres that cannot replicate with each other.
pub(super) struct SiteSplit {
    pub(super) sites: [DataCentre; 2],
    /// It has lasted long enough to act on.
    pub(super) is_due: bool,
}

/// The state of the links between the brokers that report.
pub(super) struct Links<'a> {
    image: &'a MetadataImage,
    reports: Reports<'a>,
    /// Links that have been silent for half the patience, each with whether it is due, a little after all of it. One cut breaks many
    /// links, and the reports of all of them should be in before anybody is blamed.
    broken: BTreeMap<Link, bool>,
    working: BTreeSet<Link>,
    tallies: BTreeMap<BrokerId, Tally>,
}

impl<'a> Links<'a> {
    pub(super) fn new(image: &'a MetadataImage, reports: &Reports<'a>, patience_ms: Millis) -> Self {
        // A broker that hangs is silent on all its links, and one that has just started has not tried them yet.
        let tells = |report: &Report<'_>| {
            let hangs = report.vitals.shard_stall_ms >= patience_ms / 2 || report.vitals.disk_stall_ms >= patience_ms;
            !hangs && report.up_for >= patience_ms / 2
        };
        let reports: Reports<'a> = reports.iter().filter(|(_, r)| tells(r)).map(|(id, r)| (*id, *r)).collect();
        let mut broken = BTreeMap::new();
        for (id, report) in &reports {
            for (peer, silence) in &report.vitals.unreachable {
                let Some(other) = reports.get(peer).filter(|_| peer != id) else { continue };
                let silence = (*silence).min(report.up_for).min(other.up_for);
                if silence >= patience_ms / 2 {
                    *broken.entry(link(*id, *peer)).or_default() |= silence >= patience_ms + patience_ms / 4;
                }
            }
        }
        let mut working = if broken.is_empty() { BTreeSet::new() } else { in_use(image, &reports) };
        working.retain(|link| !broken.contains_key(link));
        let mut tallies: BTreeMap<BrokerId, Tally> = BTreeMap::new();
        broken.keys().flatten().for_each(|end| tallies.entry(*end).or_default().broken += 1);
        working.iter().flatten().for_each(|end| tallies.entry(*end).or_default().working += 1);
        Self { image, reports, broken, working, tallies }
    }

    fn site(&self, broker: BrokerId) -> (&'a str, &'a str) {
        self.reports[&broker].broker.locality.data_centre()
    }

    fn sites(&self, link: &Link) -> [(&'a str, &'a str); 2] {
        let [one, other] = link.map(|end| self.site(end));
        [one.min(other), one.max(other)]
    }

    /// The pairs of data centres between which most links are broken, unless one broker explains that. `given_up` and `blamed` are the
    /// data centre and the brokers that were found at fault last time.
    pub(super) fn site_splits(&self, given_up: Option<&DataCentre>, blamed: &BTreeSet<BrokerId>) -> Vec<SiteSplit> {
        let mut between: BTreeMap<_, (Vec<Link>, usize)> = BTreeMap::new();
        self.broken.keys().for_each(|link| between.entry(self.sites(link)).or_default().0.push(*link));
        self.working.iter().for_each(|link| between.entry(self.sites(link)).or_default().1 += 1);
        let mostly_broken = between.into_iter().filter(|([a, b], (broken, working))| a != b && broken.len() > *working);
        let splits = mostly_broken.filter_map(|(sites, (broken, _))| {
            let sites = sites.map(|(region, dc)| DataCentre { region: region.to_owned(), dc: dc.to_owned() });
            let is_known = given_up.is_some_and(|site| sites.contains(site));
            let is_one_broker = broken.first()?.iter().any(|end| self.explains(*end, &broken, blamed));
            let is_due = broken.iter().any(|link| self.broken[link]);
            (is_known || !is_one_broker).then_some(SiteSplit { sites, is_due })
        });
        splits.collect()
    }

    /// Whether these links between two data centres are broken because this broker reaches nobody.
    fn explains(&self, broker: BrokerId, links: &[Link], blamed: &BTreeSet<BrokerId>) -> bool {
        let tally = self.tallies[&broker];
        let has_neighbour = self.reports.keys().any(|other| *other != broker && self.site(*other) == self.site(broker));
        let is_more_than_the_link = tally.broken > links.len() || has_neighbour || blamed.contains(&broker);
        tally.working == 0 && is_more_than_the_link && links.iter().all(|link| link.contains(&broker))
    }

    /// The brokers without which no broken link remains, apart from the links of the data centre that was given up.
    pub(super) fn culprits(&self, given_up: Option<&DataCentre>, blamed: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
        let is_given_up = |end: &BrokerId| given_up.is_some_and(|dc| dc.contains(&self.reports[end].broker.locality));
        let all: Vec<Link> = self.broken.keys().filter(|link| !link.iter().any(is_given_up)).copied().collect();
        let (mut left, mut culprits) = (all.clone(), BTreeSet::new());
        while let Some(culprit) = self.most_suspect(&left, &culprits, blamed) {
            left.retain(|link| !link.contains(&culprit));
            culprits.insert(culprit);
        }
        // Followers in several failure domains that have all lost the same leader are not at fault, whoever else it reaches.
        let domains: BTreeSet<_> = culprits.iter().map(|culprit| self.reports[culprit].domain).collect();
        let common = all.first().into_iter().flatten().find(|end| all.iter().all(|link| link.contains(end)));
        common.filter(|_| domains.len() > 1).map_or(culprits, |end| BTreeSet::from([*end]))
    }

    /// The broker with the largest share of broken links, among those that have one which is due.
    fn most_suspect(&self, left: &[Link], found: &BTreeSet<BrokerId>, blamed: &BTreeSet<BrokerId>) -> Option<BrokerId> {
        let mut counts: BTreeMap<BrokerId, usize> = BTreeMap::new();
        left.iter().flatten().for_each(|end| *counts.entry(*end).or_default() += 1);
        let due: BTreeSet<_> = left.iter().filter(|link| self.broken[*link]).flatten().copied().collect();
        due.into_iter().max_by_key(|id| {
            let Tally { broken, working } = self.tallies[id];
            let is_beside_culprit = found.iter().any(|other| self.reports[other].domain == self.reports[id].domain);
            let leads = self.image.topics.led_count(*id);
            (1_000 * broken / (broken + working), is_beside_culprit, counts[id], blamed.contains(id), Reverse(leads))
        })
    }

    /// The brokers with which this one cannot replicate.
    pub(super) fn lost_peers(&self, broker: BrokerId) -> Vec<BrokerId> {
        let own = self.broken.keys().filter(|link| link.contains(&broker));
        own.flatten().copied().filter(|end| *end != broker).collect()
    }
}

/// The links between brokers that share a partition, from a sample of each broker's partitions.
fn in_use(image: &MetadataImage, reports: &Reports<'_>) -> BTreeSet<Link> {
    let mut links = BTreeSet::new();
    for id in reports.keys() {
        let sample = image.topics.replicas_on(*id).take(LINK_SAMPLE_MAX).filter_map(|at| image.topics.partition(at));
        let peers = sample.flat_map(Partition::hosts).filter(|peer| peer != id && reports.contains_key(peer));
        links.extend(peers.map(|peer| link(*id, peer)));
    }
    links
}

/// The one data centre to give up because of these cuts. That is the one given up `before`, unless another explains more of them.
pub(super) fn site_to_give_up(
    image: &MetadataImage,
    splits: &[SiteSplit],
    before: Option<&DataCentre>,
) -> Option<DataCentre> {
    if !splits.iter().any(|split| split.is_due) {
        return None;
    }
    let count = |site: &DataCentre| splits.iter().filter(|split| split.sites.contains(site)).count();
    let involved: BTreeSet<&DataCentre> = splits.iter().flat_map(|split| &split.sites).collect();
    let most = involved.iter().map(|site| count(site)).max()?;
    if before.is_some_and(|site| count(site) == most) {
        return before.cloned();
    }
    let candidates = involved.into_iter().filter(|site| count(site) == most);
    candidates.min_by_key(|site| (worth(image, site), Reverse(*site))).cloned()
}

/// Higher for the data centre that should be kept. First come the means to go on alone: two brokers, and replicas that are in sync. Then
/// comes `leader.locality`, weighted by partitions, and then the number of leaders.
fn worth(image: &MetadataImage, site: &DataCentre) -> (bool, bool, Reverse<usize>, usize) {
    let active = image.brokers.iter().filter(|b| b.is_active() && site.contains(&b.locality));
    let brokers: Vec<BrokerId> = active.map(|b| b.id).collect();
    let is_in_sync = brokers.iter().any(|b| image.topics.in_sync_replicas_on(*b).next().is_some());
    let ranks = image.topics.iter().filter(|topic| topic.is_live()).map(|topic| {
        let areas = image.leader_areas(topic.id);
        topic.partitions.len() * brokers.iter().map(|b| area_rank(image, &areas, *b)).min().unwrap_or(areas.len())
    });
    (brokers.len() >= 2, is_in_sync, Reverse(ranks.sum()), brokers.iter().map(|b| image.topics.led_count(*b)).sum())
}
