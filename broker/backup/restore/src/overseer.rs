//! The archivist's part in a restore: it waits until the leaders have filled all partitions, commits the groups' offsets, and has the
//! topics opened.
//!
//! State: the newest image, the cut's ends and offsets, what leaders have reported, and the jobs under way. Inputs: images, the results
//! of jobs, and time. Effects: [`Job`]s, each of which gets exactly one [`Done`]. Nothing is stored, so a successor begins by asking.
//!
//! Invariant: `EndRestore` is given only when all topics exist, every partition is filled under its present leader, and every
//! coordinator has confirmed its offsets.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicId};
use protocol::metadata::backup::Restore;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, coordinator_index};
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::admin::v1::change_backup_request::Change;
use protocol::rpc::pb::admin::v1::{BackupProblem, ChangeBackupRequest, ChangeBackupResponse, EndRestore};
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse, RestoreOffsets, SurveyRestore};
use protocol::rpc::pb::backup::v1::RestoreProgress;
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{about, broker_request};
use crate::goal::Goal;
use crate::limits::{LOAD_RETRY_MS, PROBLEMS_MAX, SURVEY_MS, SURVEY_PARTITIONS_PER_MS, TROUBLE_MS};
use crate::offsets::{coordinator, split_into_requests, translated};
use crate::share::source_topics;
use crate::tally::{Tally, named};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "a job is moved once, and there are few")]
pub enum Job {
    AskBroker {
        id: JobId,
        to: BrokerId,
        request: BrokerRequest,
    },
    Command {
        id: JobId,
        request: ChangeBackupRequest,
    },
    /// For [`crate::load_goal`].
    Load {
        id: JobId,
        restore: Restore,
        topics: BTreeSet<TopicId>,
    },
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a result is moved once, and there are few")]
pub enum Done {
    Broker(JobId, Result<BrokerResponse, ApiError>),
    Command(JobId, Result<ChangeBackupResponse, ApiError>),
    Loaded(JobId, Result<Goal, ApiError>),
}

/// What a job is for, or a problem is about. Each has one job at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Create,
    Load,
    Elect,
    Survey(BrokerId),
    /// For the groups in this partition of their topic.
    Offsets(u32),
    CreateOffsetsTopic,
    End,
}

#[derive(Debug)]
pub struct Overseer {
    restore: Restore,
    image: MetadataImage,
    /// None until the cut has been read.
    tally: Option<Tally>,
    /// Offsets that wait until their topic exists, and so their coordinators are known.
    unsorted: Vec<GroupOffsets>,
    /// The requests that each coordinator has yet to confirm. The last one is next.
    uncommitted: BTreeMap<u32, Vec<Vec<GroupOffsets>>>,
    jobs: BTreeMap<Task, JobId>,
    last_job: u64,
    /// What fails, and since when.
    troubles: BTreeMap<Task, (Millis, ApiError)>,
    step: &'static str,
    /// When it next looks at what there is to do. None once the restore has ended.
    next_round: Option<Millis>,
    has_surveyed: bool,
}

impl Overseer {
    /// None: no restore is under way.
    pub fn new(image: &MetadataImage) -> Option<Self> {
        Some(Self {
            restore: image.backup.running_restore()?.clone(),
            image: image.clone(),
            tally: None,
            unsorted: Vec::new(),
            uncommitted: BTreeMap::new(),
            jobs: BTreeMap::new(),
            last_job: 0,
            troubles: BTreeMap::new(),
            step: "creating topics",
            next_round: Some(0),
            has_surveyed: false,
        })
    }

    pub fn restore(&self) -> &Restore {
        &self.restore
    }

    pub fn set_image(&mut self, image: &MetadataImage, now: Millis) -> Vec<Job> {
        match image.backup.running_restore() {
            Some(restore) if restore.id == self.restore.id => self.image = image.clone(),
            _ => self.next_round = None,
        }
        self.tick(now)
    }

    pub fn next_deadline(&self) -> Option<Millis> {
        self.next_round
    }

    pub fn tick(&mut self, now: Millis) -> Vec<Job> {
        if self.next_round.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let partitions = self.tally.as_ref().map_or(0, Tally::partitions);
        self.next_round = Some(now + SURVEY_MS + (partitions / SURVEY_PARTITIONS_PER_MS) as Millis);
        let is_surveying = self.jobs.keys().any(|task| matches!(task, Task::Survey(_)));
        let Some(tally) = &mut self.tally else { return self.load(now).into_iter().collect() };
        // What an earlier overseer saw restored must not count as speed.
        if self.has_surveyed && (!is_surveying || tally.is_sampling()) {
            tally.sample(now);
        }
        let (unfilled, skipped_records) = (tally.unfilled(&self.image), tally.skipped_records());
        // If the topics were open before, groups have committed newer offsets, which must not be set back.
        let commits = !tally.were_open;
        self.troubles.retain(|task, _| !matches!(task, Task::Survey(broker) if !unfilled.leaders.contains(broker)));
        let leaderless = unfilled.leaderless.map(|at| format!("{} has no leader", named(&self.image, at)));
        self.note(Task::Elect, leaderless.map(|text| ApiError::new(ErrorCode::LeaderNotAvailable, text)), now);
        if !unfilled.is_empty() {
            (self.step, self.has_surveyed) = ("restoring records", true);
            return unfilled.leaders.into_iter().filter_map(|leader| self.survey(leader)).collect();
        }
        if commits && !(self.unsorted.is_empty() && self.uncommitted.is_empty()) {
            self.step = "committing the offsets of groups";
            return self.commit(now);
        }
        self.step = "opening the topics";
        let end = EndRestore { id: uuid_bytes(self.restore.id.0), cancel: false, skipped_records };
        let request = ChangeBackupRequest { change: Some(Change::EndRestore(end)), validate_only: false };
        self.begin(Task::End).map(|id| Job::Command { id, request }).into_iter().collect()
    }

    pub fn done(&mut self, done: Done, now: Millis) -> Vec<Job> {
        let (Done::Broker(id, _) | Done::Command(id, _) | Done::Loaded(id, _)) = &done;
        let task = self.jobs.iter().find(|(_, job)| *job == id).map(|(task, _)| *task);
        let Some(task) = task.filter(|_| self.next_round.is_some()) else { return Vec::new() };
        self.jobs.remove(&task);
        let outcome = match (task, done) {
            (Task::Survey(broker), Done::Broker(_, answer)) => answer
                .and_then(|answer| self.surveyed(answer))
                .map_err(|error| about(&format!("broker {broker}"), error)),
            (_, Done::Broker(_, answer)) => answer.map(drop),
            (_, Done::Command(_, answer)) => answer.map(drop),
            (_, Done::Loaded(_, goal)) => goal.and_then(|goal| self.loaded(&goal)),
        };
        let is_ok = outcome.is_ok();
        self.note(task, outcome.err(), now);
        match task {
            Task::Load => self.next_round = Some(if is_ok { now } else { now + LOAD_RETRY_MS }),
            Task::Offsets(partition) if is_ok => return self.committed(partition, now).into_iter().collect(),
            _ => {}
        }
        self.tick(now)
    }

    pub fn progress(&self, now: Millis) -> RestoreProgress {
        let lasting = self.troubles.values().filter(|(since, error)| is_critical(error) || since + TROUBLE_MS <= now);
        let progress = RestoreProgress {
            restore: Some((&self.restore).into()),
            step: self.step.to_owned(),
            problems: lasting.take(PROBLEMS_MAX).map(|(_, error)| problem(error)).collect(),
            ..Default::default()
        };
        let Some(tally) = &self.tally else { return progress };
        RestoreProgress {
            partitions: tally.partitions() as u64,
            partitions_done: tally.partitions_done,
            bytes: tally.bytes,
            bytes_done: tally.bytes_done,
            bytes_per_second: tally.bytes_per_second(now),
            skipped: tally.skipped(&self.image),
            ..progress
        }
    }

    /// The id for a job, unless the task has one.
    fn begin(&mut self, task: Task) -> Option<JobId> {
        if self.jobs.contains_key(&task) {
            return None;
        }
        self.last_job += 1;
        self.jobs.insert(task, JobId(self.last_job));
        Some(JobId(self.last_job))
    }

    fn ask(&mut self, task: Task, to: BrokerId, request: Request) -> Option<Job> {
        Some(Job::AskBroker { id: self.begin(task)?, to, request: broker_request(&self.image, request) })
    }

    fn note(&mut self, task: Task, error: Option<ApiError>, now: Millis) {
        let since = self.troubles.remove(&task).map_or(now, |(since, _)| since);
        self.troubles.extend(error.map(|error| (task, (since, error))));
    }

    fn load(&mut self, now: Millis) -> Option<Job> {
        let Some(topics) = source_topics(&self.image) else {
            let (has, all) = (self.image.backup.restoring.size(), self.restore.topic_count);
            let text = format!("only {has} of its {all} topics are created, and the same command creates the others");
            self.note(Task::Create, Some(ApiError::new(ErrorCode::WrongBackupState, text)), now);
            return None;
        };
        self.note(Task::Create, None, now);
        self.step = "reading the cut";
        Some(Job::Load { id: self.begin(Task::Load)?, restore: self.restore.clone(), topics })
    }

    fn loaded(&mut self, goal: &Goal) -> Result<(), ApiError> {
        assert!(self.tally.is_none(), "the cut is loaded once, so no confirmed offset is queued again");
        self.tally = Some(Tally::new(&self.image, goal)?);
        let ids = self.image.backup.restoring.iter().map(|(here, source)| (*source, *here)).collect();
        let chosen = goal.groups.iter().filter(|group| self.restore.groups.matches(&group.group));
        // The groups of a link get theirs in either cluster, since it imports offsets only in its own topics.
        self.unsorted = chosen.filter_map(|group| translated(group, &ids)).collect();
        Ok(())
    }

    fn survey(&mut self, leader: BrokerId) -> Option<Job> {
        let survey = SurveyRestore { restore_id: uuid_bytes(self.restore.id.0) };
        self.ask(Task::Survey(leader), leader, Request::SurveyRestore(survey))
    }

    /// Takes a leader's answer, and returns the first thing that holds it up.
    fn surveyed(&mut self, answer: BrokerResponse) -> Result<(), ApiError> {
        let (Some(survey), Some(tally)) = (answer.restore_survey, &mut self.tally) else {
            return Err(ApiError::new(ErrorCode::Internal, "it has answered another request"));
        };
        let mut first = survey.error.map(ApiError::from);
        for report in survey.partitions {
            let Some(at) = tally.note(&self.image, &report).filter(|_| first.is_none()) else { continue };
            let is_unsettled = report.is_filled && report.end.as_ref().is_some_and(|end| !end.is_settled);
            let waiting = || ApiError::new(ErrorCode::NotEnoughReplicas, "too few of its replicas have all records");
            let error = report.error.map(ApiError::from).or_else(|| is_unsettled.then(waiting));
            // Most refusals of a partition have their cause only in the code.
            first = error.map(|error| about(&format!("{}: {}", named(&self.image, at), error.code), error));
        }
        first.map_or(Ok(()), Err)
    }

    fn commit(&mut self, now: Millis) -> Vec<Job> {
        let Some(count) = self.image.topics.by_name(OFFSETS_TOPIC).map(|topic| topic.partitions.len()) else {
            return self.send_offsets(Task::CreateOffsetsTopic, Vec::new(), now).into_iter().collect();
        };
        self.note(Task::CreateOffsetsTopic, None, now);
        let mut sorted = BTreeMap::<u32, Vec<GroupOffsets>>::new();
        for group in std::mem::take(&mut self.unsorted) {
            sorted.entry(coordinator_index(&group.group, count)).or_default().push(group);
        }
        assert!(sorted.is_empty() || self.uncommitted.is_empty(), "unconfirmed offsets are never replaced");
        self.uncommitted.extend(sorted.into_iter().map(|(partition, groups)| (partition, split_into_requests(groups))));
        let partitions: Vec<u32> = self.uncommitted.keys().copied().collect();
        partitions.into_iter().filter_map(|partition| self.commit_next(partition, now)).collect()
    }

    fn commit_next(&mut self, partition: u32, now: Millis) -> Option<Job> {
        let groups = self.uncommitted.get(&partition)?.last()?.clone();
        self.send_offsets(Task::Offsets(partition), groups, now)
    }

    fn committed(&mut self, partition: u32, now: Millis) -> Option<Job> {
        let left = self.uncommitted.get_mut(&partition)?;
        left.pop();
        if left.is_empty() {
            self.uncommitted.remove(&partition);
        }
        self.commit_next(partition, now)
    }

    fn send_offsets(&mut self, task: Task, groups: Vec<GroupOffsets>, now: Millis) -> Option<Job> {
        match coordinator(&self.image, groups.first().map_or("", |first| first.group.as_str())) {
            Ok(to) => {
                let offsets = RestoreOffsets { restore_id: uuid_bytes(self.restore.id.0), groups };
                self.ask(task, to, Request::RestoreOffsets(offsets))
            }
            Err(error) => {
                self.note(task, Some(error), now);
                None
            }
        }
    }
}

/// Whether waiting does not help.
fn is_critical(error: &ApiError) -> bool {
    use ErrorCode as E;
    matches!(error.code, E::BackupDamaged | E::WrongBackupKey | E::StoreRefused | E::UnknownStore | E::NotInBackup)
}

fn problem(error: &ApiError) -> BackupProblem {
    let cure = match error.code {
        ErrorCode::BackupDamaged | ErrorCode::NotInBackup => {
            "Put the objects back from a copy, or run `seawall backup restore --cancel` and restore another cut, or this \
             one with --skip-damaged"
        }
        ErrorCode::DiskFull => "Make room on the disks, or run `seawall backup restore --cancel`",
        _ => "It goes on by itself once the cause is gone. `seawall backup restore --cancel` ends it",
    };
    BackupProblem {
        kind: "restore-stuck".to_owned(),
        is_critical: is_critical(error),
        message: format!("the restore is held up: {}", error.message),
        cure: cure.to_owned(),
    }
}
