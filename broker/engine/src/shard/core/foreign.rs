//! What a shard does for a link: it appends foreign batches, reports where its logs end, holds back retention, and trims mirrors.

use protocol::error::ErrorCode;
use protocol::ids::{LinkId, TopicPartition};
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::links::v1::{FoundEnd, TopicSurvey};

use super::{CoreIo, Deferred, NOTHING_HERE, ShardCore};
use crate::limits::END_SEARCH_STEPS_PER_MESSAGE;
use crate::mailbox::survey::{LedLogs, topic_surveys};
use crate::partition::end_search::EndSearch;
use crate::partition::foreign::ForeignAppend;
use crate::partition::io::Need;
use broker_replica::effect::ProduceOutcome;
use broker_replica::input::{Inheritance, Input};
use broker_replica::lease::Now;
use broker_replica::read::SourceEnd;
use broker_replica::{CommittedEnd, LogShape};

/// A partition that cannot do what it was asked, and why.
type Refused = (TopicPartition, ErrorCode);

impl<Io: CoreIo> ShardCore<Io> {
    /// Appends foreign batches if this replica leads a mirror or is being restored. [`crate::partition::io::PartitionIo::reply`] gets the answer.
    pub fn append_foreign(&mut self, at: TopicPartition, request: ForeignAppend, now: Now) {
        let Some(partition) = self.partitions.get_mut(&at) else {
            let refusal = ProduceOutcome::Refused(self.why_absent(at));
            return self.io.reply(at, request.id, refusal, NOTHING_HERE);
        };
        // They count as produced, so that followers have room for what this leader accepts.
        let (bytes, end) = (request.batches.len(), partition.log().end_offset());
        if !self.io.take_room(at, Need::Produced, bytes) {
            let refusal = ProduceOutcome::Refused(ErrorCode::DiskFull);
            return self.io.reply(at, request.id, refusal, partition.replica().shown_state());
        }
        partition.append_foreign(request, now, &mut self.io);
        if partition.log().end_offset() == end {
            self.io.give_back_room(bytes);
        }
        self.touched.insert(at);
    }

    /// Stores what the owner remembers of the batches below an empty mirror. It is answered like an append.
    pub fn inherit(&mut self, at: TopicPartition, inheritance: Inheritance, now: Now) {
        let Some(partition) = self.partitions.get_mut(&at) else {
            let refusal = ProduceOutcome::Refused(self.why_absent(at));
            return self.io.reply(at, inheritance.id, refusal, NOTHING_HERE);
        };
        partition.inherit(inheritance, now, &mut self.io);
        self.touched.insert(at);
    }

    /// Tells the leader of a rewound mirror how far it has to copy.
    pub fn note_source_end(&mut self, at: TopicPartition, found: SourceEnd) {
        if let Some(partition) = self.partitions.get_mut(&at) {
            partition.note_source_end(found);
        }
    }

    /// The shape of a log that is led here.
    pub fn log_shape(&self, at: TopicPartition) -> Result<LogShape, ErrorCode> {
        self.partition(at).ok_or_else(|| self.why_absent(at))?.replica().log_shape()
    }

    /// The ends of the link's partitions that are led here, under the lease, with a known high watermark.
    pub fn led_logs(&self, link: LinkId, now: Now) -> LedLogs {
        let lists = self.image.links.topics_of(link).map(|topic| (topic, self.partitions.led_logs(topic, now)));
        lists.filter(|(_, logs)| !logs.is_empty()).collect()
    }

    /// The same as a message, for a broker with one shard.
    pub fn survey(&self, link: LinkId, now: Now) -> Vec<TopicSurvey> {
        topic_surveys(&[self.led_logs(link, now)])
    }

    /// Works on the searches for a while. Removes those that have ended, and returns what they found.
    pub fn find_ends(&mut self, searches: &mut Vec<EndSearch>, now: Now) -> Result<Vec<FoundEnd>, Refused> {
        let (mut found, mut steps) = (Vec::new(), 0);
        while steps < END_SEARCH_STEPS_PER_MESSAGE
            && let Some(mut search) = searches.pop()
        {
            let at = search.at;
            let Some(partition) = self.partitions.get_mut(&at) else { return Err((at, self.why_absent(at))) };
            self.io.progressed();
            match partition.search_end(&mut search, now, &mut self.io) {
                Ok(Some(end)) => found.push(end),
                Ok(None) => {
                    searches.push(search);
                    steps += 1;
                }
                Err(code) => {
                    // If the search found damage, the replica has changed.
                    self.touched.insert(at);
                    return Err((at, code));
                }
            }
        }
        Ok(found)
    }

    /// `holder` allows retention and compaction below these offsets. Partitions that are not here are skipped.
    pub fn keep(&mut self, holder: LinkId, offsets: &[(TopicPartition, u64)]) {
        // An idle link repeats them.
        if self.kept.get(&holder).is_some_and(|kept| kept == offsets) {
            return;
        }
        self.kept.insert(holder, offsets.to_vec());
        for (at, offset) in offsets {
            if let Some(partition) = self.partitions.get_mut(at) {
                partition.keep_from(holder, *offset);
            } else if let Some(deferred) = self.lent.get_mut(at) {
                deferred.push(Deferred::Keep(holder, *offset));
            }
        }
    }

    /// Deletes the records that a link or a running restore has copied, below these offsets, as far as they are committed and
    /// the backup has them. A partition that refuses does not stop the others.
    ///
    /// It is refused unless the link is in `turn`, since the offsets may hold other records in another turn. A restore names
    /// no turn, nor does a coordinator of release 0.3.
    pub fn trim(&mut self, before: &[(TopicPartition, u64)], turn: Option<u64>, now: Now) -> Result<(), Refused> {
        let mut outcome = Ok(());
        for &(at, upto) in before {
            self.io.progressed();
            let now = self.io.time_after(now);
            outcome = outcome.and(self.trim_one(at, upto, turn, now).map_err(|code| (at, code)));
        }
        outcome
    }

    fn trim_one(&mut self, at: TopicPartition, upto: u64, turn: Option<u64>, now: Now) -> Result<(), ErrorCode> {
        let partition = self.partition(at).ok_or_else(|| self.why_absent(at))?;
        let (replica, foreign) = (partition.replica(), partition.replica().foreign());
        if turn.is_some() && turn != foreign.link.map(|link| link.turn) {
            return Err(ErrorCode::WrongLinkState);
        }
        let upto = if foreign.is_restoring || foreign.link.is_some_and(|link| link.state.copies()) {
            upto
        } else if foreign.link.is_some_and(|link| link.state.owns()) && !foreign.log.is_waiting {
            // After an unclean election, an owner may have records of its own at the offsets that its source had deleted.
            upto.min(replica.committed_end(now)?.own_start.unwrap_or(u64::MAX))
        } else {
            return Err(ErrorCode::WrongLinkState);
        };
        let upto = upto.min(replica.committed_end(now)?.high_watermark).min(partition.held_for_backup());
        self.step(at, Input::Retain { upto }, now);
        if self.log_of(at).is_some_and(|log| log.start_offset() >= upto) { Ok(()) } else { Err(ErrorCode::DiskFull) }
    }
}

pub(super) fn partition_end(at: TopicPartition, committed: &CommittedEnd) -> PartitionEnd {
    let CommittedEnd { leader_epoch, log_start, high_watermark, last_epoch, is_settled, .. } = *committed;
    PartitionEnd {
        partition: at.partition,
        high_watermark,
        last_epoch: last_epoch.map(|epoch| epoch.0),
        log_start,
        leader_epoch: leader_epoch.0,
        is_settled,
        plain_from: committed.plain_from,
        forgotten: Some(committed.forgotten),
        compacted_to: committed.compacted_to,
    }
}
