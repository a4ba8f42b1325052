//! Decides what a broker fetches from the sources of its links, and what it appends.
//!
//! **State**: for each partition that it leads in a link that copies or is fenced, the source's leader, the search for a
//! divergence or the ranges in flight, and a [`Status`]. For each source broker, its connections and their speed.
//!
//! **Inputs**: images, the [`Done`] of each job, and the time. **Effects**: questions to the source, and requests to the
//! local leaders. After any inputs, and at [`Planner::next_deadline`], the caller takes [`Planner::effects`].
//!
//! **Invariants**:
//! * Batches are appended only after the source's leader has confirmed the log's last epoch and offset, and samples of both
//!   logs have shown no difference; and only if they were fetched under that leader's epoch, and in its order.
//!   So the log stays a prefix of what the source committed.
//! * `Agrees` is reported only from such a confirmation until the next error or change of a leader epoch.
//! * A log that has skipped records agrees only once it has inherited their producers.
//! * Nothing is ever truncated here. A divergence is only reported.
//! * Reserved, waiting and uncommitted responses together stay within `COPY_BUDGET_BYTES`.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod answers;
mod assignment;
mod batches;
mod budget;
mod contents;
mod jobs;
mod link;
mod messages;
mod rates;
mod requests;
mod search;
mod source;
mod stream;
#[cfg(test)]
mod tests;

pub use assignment::{Assignment, Led, Origin, assignments};
pub use link::Status;
pub use messages::{
    Answer, Append, Ask, Done, Effect, Fetch, Fetched, Inherit, JobId, Lane, Leader, Outcome, Question, Shape, Wanted,
};

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LinkId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::links::v1::{CopyState, SurveyResponse, ThrottleGrant};
use std::collections::BTreeMap;

use jobs::{Jobs, Pending};
use link::LinkCopy;
use requests::Clock;

#[derive(Debug, Default)]
pub struct Planner {
    links: BTreeMap<LinkId, LinkCopy>,
    jobs: Jobs,
    deadline: Option<Millis>,
}

impl Planner {
    /// With less memory for responses than the default.
    pub fn with_budget(bytes: usize) -> Self {
        let mut planner = Self::default();
        planner.jobs.budget = budget::Budget::new(bytes);
        planner
    }

    /// Takes on what broker `me` has to do according to an image that its shards have taken.
    pub fn set_image(&mut self, image: &MetadataImage, me: BrokerId, now: Millis) {
        self.assign(&assignments(image, me), now);
    }

    /// Takes on this work, and stops all other.
    pub fn assign(&mut self, assignments: &BTreeMap<LinkId, Assignment>, now: Millis) {
        self.links.retain(|id, link| {
            let goes_on = assignments.get(id).is_some_and(|assignment| assignment.origin == link.origin);
            if !goes_on {
                link.disconnect(&mut self.jobs);
            }
            goes_on
        });
        for (id, assignment) in assignments {
            let link = self.links.entry(*id).or_insert_with(|| LinkCopy::new(*id, assignment.origin.clone(), now));
            link.assign(assignment, &mut self.jobs, now);
        }
    }

    /// Takes what the coordinator allows instead of this broker's share of the throttle.
    pub fn grant_throttle(&mut self, link: LinkId, grant: Option<ThrottleGrant>, now: Millis) {
        if let Some(link) = self.links.get_mut(&link) {
            link.throttle.grant(grant, now);
        }
    }

    /// Starts again on new connections, because the addresses or logins of peers have changed.
    pub fn reconnect(&mut self) {
        self.links.values_mut().for_each(|link| link.disconnect(&mut self.jobs));
    }

    /// Takes the result of a job. The results of abandoned jobs are ignored.
    pub fn done(&mut self, id: JobId, done: Done, now: Millis) {
        let Some((link, pending)) = self.jobs.pending.remove(&id) else { return };
        let response = if let Pending::Append { response, .. } = &pending { *response } else { id };
        if let Some(link) = self.links.get_mut(&link) {
            finish(link, (id, pending), done, &mut self.jobs, now);
        }
        self.jobs.budget.release(response);
    }

    /// What has to be done now, in order.
    pub fn effects(&mut self, now: Millis) -> Vec<Effect> {
        let (mut clock, mut lagging) = (Clock { now, deadline: None }, Vec::new());
        for (id, link) in &mut self.links {
            link.ask(&mut self.jobs, &mut clock);
            let sources = link.sources.iter().filter(|(_, source)| source.first_lagging().is_some());
            lagging.extend(sources.map(|(broker, source)| (source.served, *id, *broker)));
        }
        // Sources take turns, so that none can keep the budget or a throttle to itself.
        lagging.sort_unstable();
        while !lagging.is_empty() {
            lagging.retain(|(_, link, broker)| {
                self.links.get_mut(link).is_some_and(|link| link.catch_up(*broker, &mut self.jobs, &mut clock))
            });
        }
        self.deadline = clock.deadline;
        std::mem::take(&mut self.jobs.effects)
    }

    /// When [`Planner::effects`] has to be called again if no input comes first.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Where a link's questions go.
    pub fn origin(&self, link: LinkId) -> Option<&Origin> {
        self.links.get(&link).map(|link| &link.origin)
    }

    pub fn status(&self, link: LinkId, at: TopicPartition) -> Option<&Status> {
        self.links.get(&link)?.partitions.get(&at).map(|partition| &partition.status)
    }

    /// The part of the budget that is in use, bytes.
    pub fn held_bytes(&self) -> usize {
        self.jobs.budget.held()
    }

    /// Adds what is known about a link to a survey of its leaders. A partition that was surveyed in another leader epoch
    /// gets nothing, because it may have been rewound in between.
    pub fn add_to(&self, link: LinkId, survey: &mut SurveyResponse, now: Millis) {
        let Some(link) = self.links.get(&link) else { return };
        survey.bytes_per_second = link.meter.bytes_per_second(now);
        survey.throttle_share = link.throttle.share().unwrap_or(0);
        survey.is_throttled = link.throttle.is_delaying(now);
        survey.copy_error = link.error.clone().map(Into::into);
        for topic in &mut survey.topics {
            let Ok(id) = convert::topic_id(&topic.topic_id) else { continue };
            // Both are in order, and walking them together is much faster than looking each partition up.
            let mut copies = link.partitions.range(TopicPartition { topic: id, partition: 0 }..).peekable();
            for surveyed in &mut topic.partitions {
                let Some(end) = &surveyed.end else { continue };
                let at = TopicPartition { topic: id, partition: end.partition };
                while copies.next_if(|(other, _)| **other < at).is_some() {}
                let partition = copies.next_if(|(other, _)| **other == at).map(|(_, partition)| partition);
                let Some(partition) = partition.filter(|partition| partition.led.leader_epoch.0 == end.leader_epoch)
                else {
                    continue;
                };
                let status = &partition.status;
                surveyed.set_state(status.state);
                surveyed.peer_leader_epoch = status.peer_leader_epoch;
                surveyed.peer_high_watermark = status.peer_high_watermark;
                surveyed.peer_log_start = status.peer_log_start;
                surveyed.diverges_at = status.diverges_at;
                surveyed.is_fork_unknown = status.is_fork_unknown;
                surveyed.is_fork_hidden = status.is_fork_hidden;
                surveyed.is_unproven = status.is_unproven;
                surveyed.detail.clone_from(&status.detail);
            }
        }
    }
}

fn finish(link: &mut LinkCopy, (id, pending): (JobId, Pending), done: Done, jobs: &mut Jobs, now: Millis) {
    let error = |done| match done {
        Done::Failed(error) => error,
        _ => ApiError::new(ErrorCode::Internal, "the answer belongs to another kind of request"),
    };
    match (pending, done) {
        (Pending::Leaders { topics, .. }, Done::Leaders(leaders)) => link.leaders_found(&topics, &leaders, jobs, now),
        (Pending::Leaders { broker, topics }, done) => {
            if let Some(source) = broker.and_then(|broker| link.sources.get_mut(&broker)) {
                source.is_answering = false;
            }
            link.leaders_failed(topics, error(done), now);
        }
        (Pending::Request(request), Done::Fetched(fetched)) => link.fetched(id, &request, fetched, jobs, now),
        (Pending::Request(request), Done::Starts(starts)) => link.starts_found(&request, &starts, jobs, now),
        (Pending::Request(request), done) => link.request_failed(&request, &error(done), jobs, now),
        (Pending::Shape(part), Done::Shape(shape)) => link.shape_read(part, shape, jobs, now),
        (Pending::Sample(part), Done::Sampled { ours, high_watermark }) => {
            link.sampled(part, ours, high_watermark, jobs, now)
        }
        (Pending::Inherit { part, broker }, Done::Committed) => link.start_copying(part, broker),
        (Pending::Append { part, bytes, .. }, Done::Committed) => link.committed(part, bytes, now),
        (Pending::Append { part, .. }, Done::Failed(error)) if error.code == ErrorCode::NotInTransaction => {
            if link.current(part).is_some() {
                let detail = "the source's log has more open transactions than a partition may have here";
                link.stop(part.at, CopyState::Failed, detail, jobs, now);
            }
        }
        (
            Pending::Shape(part) | Pending::Sample(part) | Pending::Inherit { part, .. } | Pending::Append { part, .. },
            done,
        ) => {
            if link.current(part).is_some() {
                link.retry(part.at, &format!("the leader here refuses: {}", error(done).message), jobs, now);
            }
        }
    }
}
