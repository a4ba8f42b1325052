//! Says how a link is doing, from what the coordinator knows already. It asks nobody, and changes nothing.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets};
use protocol::rpc::pb::link::v1::{Catalog, CatalogTopic};
use protocol::rpc::pb::links::v1::{
    CutOffsets, DescribeLinksRequest, LinkDescription, PartitionStatus, SwitchReport, TopicStatus,
};
use std::collections::BTreeSet;

use super::deleted_copies;
use super::hand_back;
use super::is_kafka;
use super::mirror::Mirror;
use super::problems::{Faults, first_of, problems};
use super::role::Role;
use super::shared::Shared;
use super::short_copies;
use super::skips::copied_from;
use super::switch_progress::awaited;
use crate::catalog::findings::shown;
use crate::catalog::{added_topics, suspension};
use crate::context::{Cx, numbered, seconds, since_latest, since_wall, topics_of};
use crate::effects::Now;
use crate::limits::SILENCE_MS;
use crate::pending::Pending;
use crate::stored::StoredCut;

/// How well the last survey shows where an owner's logs end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ends {
    /// It began after the request.
    Fresh,
    /// It is one of the regular ones.
    Sampled,
    /// A fresh one was asked for, and has not ended in time.
    Overdue,
}

pub(super) struct Status<'a> {
    pub(super) ends: Ends,
    pub(super) shared: &'a Shared,
    pub(super) role: &'a Role,
    pub(super) faults: &'a Faults,
    /// How many groups were in the latest cut that this cluster took as the owner.
    pub(super) groups_taken: u64,
}

impl Status<'_> {
    pub(super) fn describe(
        &self,
        image: &MetadataImage,
        link: &Link,
        request: &DescribeLinksRequest,
        now: Now,
    ) -> LinkDescription {
        let short = short_copies::topics(self.shared, self.role, image, link);
        let status = |topic| self.topic_status(image, link, topic, &short, request.with_partitions, now);
        let mut topic_status: Vec<TopicStatus> = topics_of(image, link.id).map(status).collect();
        topic_status.sort_by(|one, other| one.name.cmp(&other.name));
        let lag_records =
            topic_status.iter().try_fold(0_u64, |sum, topic| Some(sum.saturating_add(topic.lag_records?)));
        let (is_known, mut delayed) = match self.role {
            Role::Owner(owner) => {
                (link.is_mirrored, [owner.inheriting.delayed.clone(), owner.trims.delayed(image)].concat())
            }
            Role::Mirror(mirror) => (mirror.following.is_catalog_applied, delayed_changes(mirror, image, link)),
            Role::Fenced(_) => (false, Vec::new()),
        };
        deleted_copies::add_delayed(image, link, &mut delayed);
        let problems = problems(self.shared, self.role, self.faults, image, link, now);
        let cut_age_ms = cut_age_ms(self.shared, image, link, now);
        let (is_timed, covers_all) = match self.role {
            Role::Owner(owner) => (
                owner.knows_rpo,
                !owner.has_uncovered_topic(self.shared, image, link) && !owner.has_uncovered_groups(link),
            ),
            role => (self.shared.has_timed_cut, uncovered_topics(self.shared, role.catalog(), image, link).is_empty()),
        };
        let covers_all = covers_all && short.is_empty() && uncovered_groups(self.shared, link).is_none();
        let cut = self.shared.cut.as_ref().filter(|cut| link.state.copies() && !cut.omits_all_topics());
        let advance_age_ms = cut.and_then(|cut| Some(since_wall(cut.head.advance.as_ref()?.asked_wall, now)));
        let has_outcomes = request.with_partitions || !request.name.is_empty();
        LinkDescription {
            link: Some(link.into()),
            topics: u32::try_from(topic_status.len()).unwrap_or(u32::MAX),
            partitions: topic_status.iter().map(|topic| u64::from(topic.partition_count)).sum(),
            groups: match &self.shared.cut {
                Some(cut) if !link.state.owns() => cut.groups.len() as u64,
                _ => self.groups_taken,
            },
            lag_records: lag_records.filter(|_| is_known || !topic_status.is_empty()),
            // An estimate is good enough for an alert, but not for a link that looks well.
            rpo_ms: cut_age_ms.filter(|_| covers_all && (is_timed || !problems.is_empty())),
            cut_age_ms,
            partial_rpo_ms: advance_age_ms.or(cut_age_ms.filter(|_| !covers_all && is_timed)),
            silent_ms: self.shared.peer.heard_at.map(|at| now.mono.saturating_sub(at)),
            bytes_per_second: self.shared.surveys.seen.bytes_per_second,
            topic_status,
            problems,
            delayed,
            lost_by_owner: Vec::new(),
            accepted_access: accepted_access(image, link),
            last_switch: self.last_switch(image, link, has_outcomes, now),
            cut_offsets: self
                .shared
                .cut
                .as_ref()
                .filter(|_| request.with_cut_offsets && link.state.copies())
                .map(cut_offsets),
        }
    }

    fn topic_status(
        &self,
        image: &MetadataImage,
        link: &Link,
        topic: &Topic,
        short: &BTreeSet<TopicId>,
        with_partitions: bool,
        now: Now,
    ) -> TopicStatus {
        let is_short = short.contains(&topic.id);
        // Until a former owner has stored a cut, it keeps the ends that its mirror had confirmed. They are no cut of the present owner.
        let has_cut = if link.state.copies() { self.shared.cut.is_some() } else { link.is_mirrored };
        let status = |at: TopicPartition| {
            let log = self.shared.surveys.seen.get(at);
            PartitionStatus {
                partition: at.partition,
                state: log.map_or(0, |log| log.copy.state),
                high_watermark: log.map(|log| log.end.high_watermark),
                peer_high_watermark: log.and_then(|log| log.copy.peer_high_watermark),
                cut: self.shared.grants.kept(at).filter(|_| has_cut),
                detail: log.map_or("its leader has not answered".to_owned(), |log| log.copy.detail.clone()),
                cut_epoch: self.shared.cut.as_ref().filter(|_| link.state.copies()).and_then(|cut| cut.last_epoch(at)),
                copied_from: copied_from(self.shared, image, link, at),
            }
        };
        let is_copying = !link.terms.is_paused && self.shared.peer.is_reached(now);
        let is_known = |lag: &u64| match self.ends {
            // An owner counts from what was confirmed.
            _ if is_short && (link.state.owns() || *lag == 0) => false,
            // Without the source, a mirror does not know what it lacks.
            _ if !link.state.owns() => link.state.copies() && is_copying && (*lag > 0 || !self.lacks_ends(topic, now)),
            Ends::Fresh => true,
            // What was written since the survey will not arrive, so 0 would be a false comfort.
            Ends::Sampled => is_copying || *lag > 0,
            Ends::Overdue => false,
        };
        TopicStatus {
            name: topic.name.clone(),
            partition_count: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            lag_records: self.faults.lags.get(&topic.id).copied().filter(is_known),
            is_complete: has_cut && !is_short && self.shared.grants.keep().contains_key(&topic.id),
            begins_above_zero: link.state.copies() && self.faults.above_zero.contains(&topic.id),
            partitions: numbered(topic).take_while(|_| with_partitions).map(|(at, _)| status(at)).collect(),
        }
    }

    /// Whether the source fails to say where a topic ends. It may have written more before the topic went offline.
    fn lacks_ends(&self, topic: &Topic, now: Now) -> bool {
        let is_stale = |cut: &Pending| cut.lacking.contains(&topic.id) || now.mono >= cut.asked.mono + SILENCE_MS;
        self.role.mirror().is_some_and(|mirror| mirror.copying.no_cut.latest().is_some())
            && self.role.newest_cut().is_none_or(is_stale)
    }

    fn last_switch(&self, image: &MetadataImage, link: &Link, has_outcomes: bool, now: Now) -> Option<SwitchReport> {
        let stored = &self.shared.switches.latest.as_ref()?.report;
        let outcomes = if has_outcomes { stored.outcomes.clone() } else { Vec::new() };
        let (step, failure, warnings) = (String::new(), stored.failure.clone(), stored.warnings.clone());
        let mut report = SwitchReport { outcomes, step, failure, warnings, ..*stored };
        if !report.has_ended {
            report.step = format!("waiting for {}", awaited(self.shared, self.role, image, link, now));
            report.took_ms = since_latest(i64::try_from(report.began_ms).unwrap_or(i64::MAX), now);
        }
        Some(report)
    }
}

fn cut_offsets(cut: &StoredCut) -> CutOffsets {
    let of_group = |(group, offsets): (&String, &Vec<CommittedOffset>)| GroupOffsets {
        group: group.clone(),
        offsets: offsets.clone(),
        ..GroupOffsets::default()
    };
    CutOffsets { groups: cut.groups.iter().map(of_group).collect() }
}

fn accepted_access(image: &MetadataImage, link: &Link) -> Vec<String> {
    if link.state.copies() && !link.access.is_guarded && image.cluster.allows(Feature::LinkAccess) {
        return vec!["everything, until the source has listed its ACLs".to_owned()];
    }
    suspension::describe(image, &link.access.accepted)
}

fn delayed_changes(mirror: &Mirror, image: &MetadataImage, link: &Link) -> Vec<String> {
    let trims = mirror.trims.delayed(image).into_iter().filter(|_| link.state.copies());
    mirror.following.delayed.iter().cloned().chain(trims).collect()
}

/// The topics of the source of which a mirror may lack records from before its cut. No RPO holds for them.
fn uncovered_topics(shared: &Shared, catalog: Option<&Catalog>, image: &MetadataImage, link: &Link) -> Vec<String> {
    let Some(cut) = &shared.cut else { return Vec::new() };
    let is_uncovered = |topic: &&CatalogTopic| {
        topic_id(&topic.topic_id).is_ok_and(|id| !cut.covers_named(id, &topic.name))
            && link.terms.selects_topic(&topic.name)
    };
    let listed = catalog.into_iter().flat_map(|catalog| &catalog.topics);
    let mut uncovered: Vec<String> = listed.filter(is_uncovered).map(|topic| shown(&topic.name)).collect();
    // Kafka also takes writes for the topics that it hides from the link's login.
    if catalog.is_none() || is_kafka(link) {
        uncovered.extend(topics_of(image, link.id).filter(|topic| !cut.covers(topic)).map(|topic| shown(&topic.name)));
    }
    uncovered.extend(short_copies::without_copy(shared, catalog, image, link).into_values());
    uncovered.extend(deleted_copies::discarded_topics(image, link, catalog).iter().map(|topic| topic.name.clone()));
    // The source may not have said yet which topics these patterns match.
    uncovered.extend(added_topics(&cut.selection(), &link.terms));
    let mut named = BTreeSet::new();
    uncovered.retain(|name| named.insert(name.clone()));
    uncovered
}

/// Names the groups that have joined the link since a mirror's cut took its offsets. No RPO holds for them.
pub(super) fn uncovered_groups(shared: &Shared, link: &Link) -> Option<String> {
    let cut = shared.cut.as_ref().filter(|_| !link.state.owns() && !hand_back::is_taken_back(shared, link))?;
    let missing = cut.missing_groups(&link.terms);
    Some(first_of(missing.first()?, missing.len()))
}

/// States a failover's RPO, or says for which topics there is none.
pub(super) fn state_rpo(
    cx: &Cx,
    shared: &Shared,
    catalog: Option<&Catalog>,
    leaving: &[String],
    report: &mut SwitchReport,
) {
    let has_topics = shared.cut.as_ref().is_some_and(|cut| !cut.omits_all_topics());
    let age = shared.confirmed.filter(|_| has_topics).map(|asked| asked.age(cx.now));
    let mut uncovered = uncovered_topics(shared, catalog, cx.image, cx.link);
    uncovered.extend_from_slice(leaving);
    let groups = uncovered_groups(shared, cx.link);
    report.rpo_ms = age.filter(|_| uncovered.is_empty() && groups.is_none());
    if let Some(groups) = groups {
        let warning = format!("no RPO holds for group {groups}, whose offsets may be missing or of any age");
        report.warnings.push(warning);
    }
    if let Some(first) = uncovered.first() {
        let others = age.map_or(String::new(), |age| format!("; the other topics lose at most {}", seconds(age)));
        let names = first_of(first, uncovered.len());
        report.warnings.push(format!(
            "neither an RPO nor a bound holds for topic {names}, which may lack records of any age{others}"
        ));
    }
    if age.is_some() && !shared.has_timed_cut {
        let warning = "an earlier coordinator has timed the cut, so its age is only as exact as the brokers' clocks";
        report.warnings.push(warning.to_owned());
    }
}

/// The RPO of the topics that the cut covers. None while it leaves out every topic.
pub(super) fn cut_age_ms(shared: &Shared, image: &MetadataImage, link: &Link, now: Now) -> Option<Millis> {
    let omits_all_topics = if link.state.owns() {
        let has_topics = image.links.topics_of(link.id).next().is_some();
        !link.is_mirrored || (shared.confirmed.is_some() && shared.grants.keep().is_empty() && has_topics)
    } else {
        link.state == LinkState::Fenced || shared.cut.as_ref().is_none_or(|cut| cut.omits_all_topics())
    };
    shared.unconfirmed_ms(link, now).filter(|_| !omits_all_topics)
}

/// The records of a partition that the mirror lacks, or has not confirmed.
pub(super) fn lag(shared: &Shared, newest: Option<&Pending>, link: &Link, at: TopicPartition) -> Option<u64> {
    let log = shared.surveys.seen.get(at)?;
    if link.state.owns() {
        let confirmed = shared.grants.kept(at).unwrap_or(log.end.log_start);
        return (link.is_mirrored && shared.confirmed.is_some())
            .then(|| log.end.high_watermark.saturating_sub(confirmed));
    }
    if shared.surplus(at).is_some() {
        return Some(0);
    }
    let is_known = log.copy.peer_high_watermark.is_some() || newest?.end(at).is_some();
    is_known.then(|| shared.source_end(newest, at).saturating_sub(log.end.high_watermark))
}
