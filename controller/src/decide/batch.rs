//! Decides one metadata batch: first the queued commands, in order, then part of the background work.
//!
//! The caller writes the facts as one Raft entry that is based on `committed.batch_no`. Once the entry has been applied
//! or refused, the caller sends the replies and calls [`Sessions::batch_finished`].

use super::background::find_work;
use super::changes::{Budget, Work};
use super::command::{Command, Now, Reply};
use super::limits::{BATCH_FACT_BYTES_MAX, COMMAND_PARTITIONS_MAX, COMMANDS_MAX, READ_ONLY_SCANS_MAX};
use super::resources::deleted;
use super::sessions::Sessions;
use super::{backup, clock_readings, decide, tenures};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::record::{Fact, LeaderChange, PartitionChange, PartitionsChanged};

/// A decided batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Facts to write as one entry. If there are none, the replies are valid at once.
    pub facts: Vec<Fact>,
    /// Replies to the commands that fitted into this batch, in order. The remaining commands go first into the next
    /// batch.
    pub replies: Vec<Result<Reply, ApiError>>,
    /// Commands or background work are left: run another batch as soon as this one has finished.
    pub more: bool,
}

/// Decides as many commands as fit, then adds background work. The order matters if the quorum was slow: a broker's
/// queued request is handled before the background work can fence that broker.
pub fn run_batch(committed: &MetadataImage, sessions: &mut Sessions, now: Now, commands: &[Command]) -> Plan {
    sessions.clocks.follow(committed, now);
    let mut draft = Draft::new(committed.clone());
    let mut replies = Vec::new();
    let (mut used, mut effort) = (0, Effort::default());
    for command in commands.iter().take(COMMANDS_MAX) {
        let (before, mut bytes) = (draft.facts().len(), 0);
        let outcome = draft.attempt(|draft| {
            let reply = effort.decide(draft, sessions, now, command)?;
            bytes = encoded_len(&draft.facts()[before..]);
            if used + bytes > BATCH_FACT_BYTES_MAX { Err(too_large(bytes)) } else { Ok(reply) }
        });
        if used > 0 && used + bytes > BATCH_FACT_BYTES_MAX {
            break;
        }
        used += if outcome.is_ok() { bytes } else { 0 };
        replies.push(outcome);
        record(committed, &draft, sessions, before, now);
        effort.note_written(command, &draft.facts()[before..]);
        if effort.is_spent() {
            break;
        }
    }
    let before = draft.facts().len();
    let more = find_work(&mut draft, sessions, now, BATCH_FACT_BYTES_MAX - used);
    tenures::mark_first_batch(&mut draft, sessions, now);
    record(committed, &draft, sessions, before, now);
    let waiting = replies.len() < commands.len();
    update_fenced(draft.state(), &mut replies);
    Plan { facts: draft.into_facts(), replies, more: more || waiting }
}

/// Like [`run_batch`], for a controller whose disk is full. Commands whose facts do not [fit](fits_on_full_disk) are refused with `full`.
pub fn run_on_full_disk(
    committed: &MetadataImage,
    sessions: &mut Sessions,
    now: Now,
    commands: &[Command],
    full: &ApiError,
) -> Plan {
    sessions.clocks.follow(committed, now);
    let mut draft = Draft::new(committed.clone());
    let (mut replies, mut effort) = (Vec::new(), Effort::default());
    for command in commands.iter().take(COMMANDS_MAX) {
        let before = draft.facts().len();
        replies.push(draft.attempt(|draft| {
            let reply = effort.decide(draft, sessions, now, command)?;
            if fits_on_full_disk(&draft.facts()[before..]) { Ok(reply) } else { Err(full.clone()) }
        }));
        effort.note_written(command, &draft.facts()[before..]);
        if effort.is_spent() {
            break;
        }
    }
    let budget = Budget::new(BATCH_FACT_BYTES_MAX.saturating_sub(encoded_len(draft.facts())));
    let work = &mut Work { draft: &mut draft, sessions, now, budget };
    backup::yielding::yield_for_room(work);
    let done = deleted::discard_for_disk_space(work) && deleted::purge(work);
    tenures::mark_first_batch(work.draft, work.sessions, now);
    record(committed, work.draft, work.sessions, 0, now);
    let waiting = replies.len() < commands.len();
    let mut facts = draft.into_facts();
    // A deletion that is dated by clocks that have gone back would seem old by the last reading, once they are corrected.
    if !facts.is_empty() {
        facts.extend(clock_readings::due(committed, sessions, now));
    }
    Plan { facts, replies, more: !done || waiting }
}

/// Whether these facts free space, or create the topic for the groups' offsets. That happens once, and without it no consumer could work
/// off the backlog that has filled the disk. Any batch may have to begin a tenure, or to store a reading of the clock.
pub fn fits_on_full_disk(facts: &[Fact]) -> bool {
    let mut others =
        facts.iter().filter(|fact| !fact.frees_room() && !matches!(fact, Fact::TenureBegan(_) | Fact::ClockRead(_)));
    let is_offsets = |fact: &Fact| matches!(fact, Fact::TopicCreated(new) if new.name == OFFSETS_TOPIC);
    others.next().is_none_or(is_offsets) && !others.any(|fact| matches!(fact, Fact::TopicCreated(_)))
}

/// The work that the commands of a batch have caused, even if they were refused. Heartbeats wait meanwhile.
#[derive(Debug, Default)]
struct Effort {
    read_only_scans: usize,
    partitions: usize,
}

impl Effort {
    /// Decides a command, and counts its partitions.
    fn decide(
        &mut self,
        draft: &mut Draft<MetadataImage>,
        sessions: &mut Sessions,
        now: Now,
        command: &Command,
    ) -> Result<Reply, ApiError> {
        let before = draft.facts().len();
        let outcome = decide(draft, sessions, now, command);
        self.partitions += command.partitions_named().max(partitions_changed(draft.state(), &draft.facts()[before..]));
        outcome
    }

    /// Takes note of the command's facts that stay in the batch.
    fn note_written(&mut self, command: &Command, facts: &[Fact]) {
        self.read_only_scans += usize::from(command.may_scan_many_partitions() && facts.is_empty());
    }

    fn is_spent(&self) -> bool {
        self.read_only_scans >= READ_ONLY_SCANS_MAX || self.partitions >= COMMAND_PARTITIONS_MAX
    }
}

fn encoded_len(facts: &[Fact]) -> usize {
    facts.iter().map(Fact::encoded_len).sum()
}

/// How many partitions these facts create, change, delete or restore. `image` includes the facts.
fn partitions_changed(image: &MetadataImage, facts: &[Fact]) -> usize {
    let of_topic = |id| image.topics.get(id).map_or(0, |topic| topic.partitions.len());
    let count = |fact: &Fact| match fact {
        Fact::PartitionsCreated(f) => f.assignments.len(),
        Fact::PartitionsChanged(f) => f.changes.len(),
        Fact::TopicDeleted(f) => of_topic(f.topic),
        Fact::TopicUndeleted(f) => of_topic(f.topic),
        _ => 0,
    };
    facts.iter().map(count).sum()
}

/// Refuses the facts of one command if no batch can hold them.
pub(super) fn check_size(facts: &[Fact]) -> Result<(), ApiError> {
    let bytes = encoded_len(facts);
    if bytes > BATCH_FACT_BYTES_MAX { Err(too_large(bytes)) } else { Ok(()) }
}

fn too_large(bytes: usize) -> ApiError {
    let limit = format!("at most {BATCH_FACT_BYTES_MAX} bytes of facts; ask for less at a time");
    ApiError::bad(ErrorCode::InvalidRequest, "request", format!("{bytes} bytes of facts"), limit)
}

/// Tells the sessions how the draft's facts, from index `from` on, affect brokers.
fn record(committed: &MetadataImage, draft: &Draft<MetadataImage>, sessions: &mut Sessions, from: usize, now: Now) {
    let batch = committed.batch_no.next();
    for fact in &draft.facts()[from..] {
        sessions.progress.review.note(fact);
        sessions.unconfirmed.note(fact, draft.state());
        match fact {
            Fact::BrokerFenced(at) => {
                sessions.fenced(*at, batch);
                sessions.outages.began(at.broker, now.mono);
            }
            Fact::BrokerUnfenced(at) => sessions.outages.ended(at.broker, now.mono),
            Fact::BrokerRegistered(new) => sessions.registered(new.broker, new.epoch, batch, now.mono),
            Fact::BrokerRemoved(at) => sessions.removed(at.broker),
            Fact::PartitionsChanged(changed @ PartitionsChanged { topic, changes }) => {
                sessions.watch.cases.slow_links.stalls.note(committed, changed, now.mono);
                let deposes = |c: &&PartitionChange| c.leader != LeaderChange::Unchanged || c.bump_leader_epoch;
                let known = committed.topics.get(*topic);
                let before = |change: &PartitionChange| known.and_then(|topic| topic.partition(change.partition));
                let leaders = changes.iter().filter(deposes).filter_map(before).filter_map(|p| p.leader);
                leaders.for_each(|leader| sessions.deposed(leader, batch));
            }
            Fact::TopicDeleted(deleted) => note_deletion(committed, deleted.topic, sessions),
            Fact::RestoreEnded(end) if end.is_cancelled => {
                committed.backup.restoring.keys().for_each(|topic| note_deletion(committed, *topic, sessions));
            }
            Fact::EpochsRaised(f) => note_new_epochs(committed, draft.state(), f.topic, sessions),
            Fact::PartitionsRewound(f) => note_new_epochs(committed, draft.state(), f.topic, sessions),
            Fact::LinkSet(link) if !link.state.owns() => {
                let topics = draft.state().links.topics_of(link.id);
                topics.for_each(|topic| note_new_epochs(committed, draft.state(), topic, sessions));
            }
            _ => {}
        }
    }
}

/// Tells the sessions that all leaders of a topic lose their partitions in this batch.
fn note_deletion(committed: &MetadataImage, topic: TopicId, sessions: &mut Sessions) {
    let partitions = committed.topics.get(topic).into_iter().flat_map(|topic| topic.partitions.iter());
    partitions.filter_map(|p| p.leader).for_each(|leader| sessions.deposed(leader, committed.batch_no.next()));
}

/// Tells the sessions which leaders of a topic lose their leader epoch in this batch.
fn note_new_epochs(committed: &MetadataImage, draft: &MetadataImage, topic: TopicId, sessions: &mut Sessions) {
    let Some((old, new)) = committed.topics.get(topic).zip(draft.topics.get(topic)) else { return };
    let raised =
        old.partitions.iter().zip(new.partitions.iter()).filter(|(old, new)| old.leader_epoch != new.leader_epoch);
    raised.filter_map(|(old, _)| old.leader).for_each(|leader| sessions.deposed(leader, committed.batch_no.next()));
}

/// Corrects replies to heartbeats whose broker was fenced later in the batch.
fn update_fenced(image: &MetadataImage, replies: &mut [Result<Reply, ApiError>]) {
    for reply in replies.iter_mut() {
        if let Ok(Reply::Heartbeat { at, answer }) = reply {
            answer.fenced = image.brokers.get(at.broker).is_none_or(|b| b.epoch != at.epoch || b.is_fenced());
        }
    }
}

#[cfg(test)]
mod tests;
