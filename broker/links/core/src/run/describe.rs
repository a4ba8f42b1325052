//! Says how a link is doing, from what the coordinator knows already. It asks nobody, and changes nothing.

use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::topics::Topic;
use protocol::rpc::pb::links::v1::{
    DescribeLinksRequest, LinkDescription, PartitionStatus, SwitchKind, SwitchReport, TopicStatus,
};

use super::{Run, is_kafka};
use crate::context::{Moment, name_of, numbered, seconds, since_wall, topics_of};
use crate::effects::Now;

impl Run {
    pub(crate) fn describe(
        &self,
        image: &MetadataImage,
        link: &Link,
        request: &DescribeLinksRequest,
        now: Now,
    ) -> LinkDescription {
        let status = |topic| self.topic_status(link, topic, request.with_partitions, now);
        let mut topic_status: Vec<TopicStatus> = topics_of(image, link.id).map(status).collect();
        topic_status.sort_by(|one, other| one.name.cmp(&other.name));
        let lag_records =
            topic_status.iter().try_fold(0_u64, |sum, topic| Some(sum.saturating_add(topic.lag_records?)));
        let is_known = if link.state.owns() { link.is_mirrored } else { self.mirror.is_catalog_applied };
        let mut delayed = self.mirror.delayed.clone();
        let trimmed = self.repairs.starts.keys().filter(|_| link.state.copies()).filter_map(|id| image.topics.get(*id));
        delayed.extend(trimmed.map(|topic| format!("the source has deleted old records of topic {}", topic.name)));
        let has_outcomes = request.with_partitions || !request.name.is_empty();
        LinkDescription {
            link: Some(link.into()),
            topics: u32::try_from(topic_status.len()).unwrap_or(u32::MAX),
            partitions: topic_status.iter().map(|topic| u64::from(topic.partition_count)).sum(),
            groups: match &self.cut {
                Some(cut) if !link.state.owns() => cut.groups.len() as u64,
                _ => self.owner.groups,
            },
            lag_records: lag_records.filter(|_| is_known || !topic_status.is_empty()),
            rpo_ms: self.rpo_ms(image, link, now),
            silent_ms: self.peer.heard_at.map(|at| now.mono.saturating_sub(at)),
            bytes_per_second: self.seen.bytes_per_second,
            topic_status,
            problems: self.problems(image, link, now),
            delayed,
            last_switch: self.last_switch(image, link, has_outcomes, now),
        }
    }

    /// The age of the last stored or confirmed cut. An owner that has not heard of one falls back on what is in its log.
    pub(super) fn unconfirmed_ms(&self, link: &Link, now: Now) -> Option<Millis> {
        let is_silent = link.is_mirrored && self.peer.called_at.is_none();
        let logged = is_silent.then(|| Moment::of_wall(self.memo.confirmed_wall, now));
        self.confirmed.or(logged).map(|asked| asked.age(now))
    }

    /// None while the mirror has no topic to show for its cuts.
    pub(super) fn rpo_ms(&self, image: &MetadataImage, link: &Link, now: Now) -> Option<Millis> {
        let is_hollow = if link.state.owns() {
            let has_topics = image.links.topics_of(link.id).next().is_some();
            !link.is_mirrored || (self.confirmed.is_some() && self.grants.keep().is_empty() && has_topics)
        } else {
            link.state == LinkState::Fenced || self.cut.as_ref().is_none_or(|cut| cut.is_hollow())
        };
        self.unconfirmed_ms(link, now).filter(|_| !is_hollow)
    }

    /// The records of a partition that the mirror lacks, or has not confirmed.
    pub(super) fn lag(&self, link: &Link, at: TopicPartition) -> Option<u64> {
        let log = self.seen.get(at)?;
        if link.state.owns() {
            let confirmed = self.grants.kept(at).unwrap_or(log.end.log_start);
            return (link.is_mirrored && self.confirmed.is_some())
                .then(|| log.end.high_watermark.saturating_sub(confirmed));
        }
        if self.surplus(at).is_some() {
            return Some(0);
        }
        let is_known = log.copy.peer_high_watermark.is_some() || self.mirror.queue.newest()?.end(at).is_some();
        is_known.then(|| self.source_end(at).saturating_sub(log.end.high_watermark))
    }

    fn topic_status(&self, link: &Link, topic: &Topic, with_partitions: bool, now: Now) -> TopicStatus {
        let status = |at: TopicPartition| {
            let log = self.seen.get(at);
            PartitionStatus {
                partition: at.partition,
                state: log.map_or(0, |log| log.copy.state),
                high_watermark: log.map(|log| log.end.high_watermark),
                peer_high_watermark: log.and_then(|log| log.copy.peer_high_watermark),
                cut: self.grants.kept(at).filter(|_| link.state.copies() || link.is_mirrored),
                detail: log.map_or("its leader has not answered".to_owned(), |log| log.copy.detail.clone()),
                cut_epoch: self.cut.as_ref().filter(|_| link.state.copies()).and_then(|cut| cut.last_epoch(at)),
            }
        };
        // Without the source, a mirror does not know what it lacks.
        let is_known = link.state.owns() || (link.state.copies() && !link.terms.is_paused && self.peer.is_present(now));
        TopicStatus {
            name: topic.name.clone(),
            partition_count: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            lag_records: self.faults.lags.get(&topic.id).copied().filter(|_| is_known),
            is_complete: (link.state.copies() || link.is_mirrored) && self.grants.keep().contains_key(&topic.id),
            partitions: numbered(topic).take_while(|_| with_partitions).map(|(at, _)| status(at)).collect(),
        }
    }

    fn last_switch(&self, image: &MetadataImage, link: &Link, has_outcomes: bool, now: Now) -> Option<SwitchReport> {
        let stored = &self.switch.as_ref()?.report;
        let outcomes = if has_outcomes { stored.outcomes.clone() } else { Vec::new() };
        let (step, failure, warnings) = (String::new(), stored.failure.clone(), stored.warnings.clone());
        let mut report = SwitchReport { outcomes, step, failure, warnings, ..*stored };
        if !report.has_ended {
            report.step = format!("waiting for {}", self.step(image, link, now));
            report.took_ms = since_wall(i64::try_from(report.began_ms).unwrap_or(i64::MAX), now);
        }
        Some(report)
    }

    /// What the running switch is waiting for.
    pub(super) fn step(&self, image: &MetadataImage, link: &Link, now: Now) -> String {
        let because = |what: &str, why: Option<&str>| why.map_or(what.to_owned(), |why| format!("{what} ({why})"));
        let controller = because("the controller", self.record_lane.trouble.latest());
        let owner = &self.owner;
        match link.state {
            _ if !self.record_lane.is_idle(image) || self.record_lane.error.is_some() => controller,
            LinkState::Draining | LinkState::Closed => match (owner.no_cut.latest(), &owner.not_last) {
                (Some(why), _) => because("a cut", Some(why)),
                (None, Some(what)) => what.clone(),
                (None, None) => "the mirror to store the last cut".to_owned(),
            },
            LinkState::TakingOver => self.step_of_taking_over(link, now),
            LinkState::Resyncing => self.repairs.unresolved.map_or("the owner's first cut".to_owned(), |at| {
                because(
                    &format!("{} to agree with the owner's log", name_of(image, at)),
                    self.partition_lane.trouble.latest(),
                )
            }),
            LinkState::Stopping => {
                let left_ms = self.fence_ends().saturating_sub(now.mono);
                let import = self.offsets.trouble.latest().or(self.transactional_ids.trouble.latest());
                match &self.opening.waits_for {
                    Some(what) => because(what, self.partition_lane.trouble.latest()),
                    None if import.is_none() && left_ms > 0 && self.running(SwitchKind::Failover).is_some() => {
                        format!("the old owner's bound to run out, in {}", seconds(left_ms))
                    }
                    None => because("the coordinators of groups and transactions", import),
                }
            }
            _ => controller,
        }
    }

    fn step_of_taking_over(&self, link: &Link, now: Now) -> String {
        let mirror = &self.mirror;
        let is_final = mirror.queue.newest().is_some_and(|cut| cut.head.is_last);
        if let Some(error) = self.peer.error.as_ref().filter(|_| !self.peer.is_present(now)) {
            format!("the source to answer ({})", error.message)
        } else if let Some(why) = mirror.no_cut.latest() {
            format!("a cut ({why})")
        } else if !is_final && is_kafka(link) {
            format!("Kafka to stand still{}", mirror.moved.as_ref().map_or(String::new(), |what| format!(" ({what})")))
        } else if !is_final {
            "the source to end its transactions and close".to_owned()
        } else if let Some(why) = &mirror.behind {
            format!("the last records ({why})")
        } else if !self.has_everything() {
            let why = mirror
                .catalog_lane
                .trouble
                .latest()
                .or(mirror.problems.first().map(|problem| problem.message.as_str()));
            format!("all topics and settings of the source{}", why.map_or(String::new(), |why| format!(" ({why})")))
        } else {
            "the source to hand the link over".to_owned()
        }
    }
}
