//! A serving coordinator, from one load of the log to the next. Passes requests and the time to the decider, and holds
//! its records, answers and jobs until they may be released.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use groups::{Client, Now, RequestId, Topics};
use kafka::error::KafkaError;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use std::collections::BTreeMap;

use super::compaction::Compaction;
use super::writes::Writes;
use crate::core::{Appended, Effect};
use crate::decider::{Decider, Decision};
use crate::{batches, limits};

/// The batch that is being appended.
#[derive(Debug, Default)]
struct Batch {
    records: u64,
    bytes: usize,
}

/// What waits until the records before it are committed.
#[derive(Debug)]
enum Leaving<D: Decider> {
    Answer(RequestId, D::Response),
    Job(D::Job),
}

/// A coordinator that has read its log. `W` is whoever waits for an answer.
#[derive(Debug)]
pub(crate) struct Session<W, D: Decider> {
    decider: D,
    /// Requests without an answer.
    open: BTreeMap<RequestId, W>,
    next_request: u64,
    /// What was decided in this turn, or waits behind barriers.
    decided: Vec<Decision<D>>,
    /// How many [barriers](Decider::is_barrier) are under way.
    barriers: usize,
    /// The deadline for answers that wait behind them.
    held_until: Option<Millis>,
    writes: Writes<Leaving<D>>,
    batch: Batch,
    /// The deadline for answers that wait for the current append. None if no append is in progress.
    patience_until: Option<Millis>,
    /// The batch was committed in this turn.
    is_committed: bool,
    compaction: Compaction,
    /// When the topics have to be looked at again.
    topics_due: Option<Millis>,
}

impl<W, D: Decider> Session<W, D> {
    /// Begins with what the log says.
    pub(crate) fn new((mut decider, compaction): (D, Compaction), now: Now) -> Self {
        let decided = decider.begin(now);
        Self {
            decider,
            open: BTreeMap::new(),
            next_request: 0,
            decided,
            barriers: 0,
            held_until: None,
            writes: Writes::new(),
            batch: Batch::default(),
            patience_until: None,
            is_committed: false,
            compaction,
            topics_due: Some(now.mono),
        }
    }

    /// Accepts a request, or returns its requester with an error if the coordinator is overloaded.
    pub(crate) fn ask(
        &mut self,
        waits: W,
        client: &Client,
        request: D::Request,
        topics: &dyn Topics,
        now: Now,
    ) -> Option<(W, KafkaError)> {
        // Count the queued writes too: they remain after their clients were told to retry.
        let held = if self.barriers > 0 { self.decided.len() } else { 0 };
        if self.open.len().max(self.writes.waiting() + held) >= limits::OPEN_REQUESTS_MAX {
            return Some((waits, KafkaError::CoordinatorNotAvailable));
        }
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.open.insert(id, waits);
        self.decided.extend(self.decider.handle(id, client, request, topics, now));
        None
    }

    /// Reports a result of a job.
    pub(crate) fn done(&mut self, done: D::Done, now: Now) {
        self.barriers -= usize::from(D::ends_barrier(&done));
        self.decided.extend(self.decider.done(done, now));
    }

    /// The batch under way is committed.
    pub(crate) fn appended(&mut self, Appended { base, .. }: Appended) {
        self.compaction.appended(base + self.batch.records, self.batch.bytes);
        (self.is_committed, self.patience_until) = (true, None);
    }

    pub(crate) fn configure(&mut self, settings: D::Settings, now: Now) {
        self.decider.configure(settings, now);
    }

    pub(crate) fn wants_topics(&self) -> bool {
        self.topics_due.is_none()
    }

    pub(crate) fn topics_changed(&mut self, now: Millis) {
        self.topics_due.get_or_insert(now + D::TOPICS_DELAY_MS);
    }

    fn decider_due(&self) -> Option<Millis> {
        self.decider.next_deadline().into_iter().chain(self.topics_due).min()
    }

    pub(crate) fn due(&self) -> Option<Millis> {
        self.decider_due().into_iter().chain(self.patience_until).chain(self.held_until).min()
    }

    pub(crate) fn tick(&mut self, topics: &dyn Topics, now: Now) {
        if self.decider_due().is_some_and(|due| due <= now.mono) {
            self.topics_due = None;
            self.decided.extend(self.decider.tick(topics, now));
        }
    }

    /// Returns the requesters that have waited too long and must retry. The append continues, and everything that was
    /// decided stands: only another leader could undo it.
    pub(crate) fn give_up(&mut self, now: Millis) -> Vec<W> {
        if self.held_until.take_if(|until| *until <= now).is_some() {
            self.decided.retain(|decision| !matches!(decision, Decision::Reply(..) | Decision::ReplyNow(..)));
            return std::mem::take(&mut self.open).into_values().collect();
        }
        if self.patience_until.is_none_or(|until| now < until) {
            return Vec::new();
        }
        self.patience_until = Some(now + limits::ANSWER_PATIENCE_MS);
        let late = self.writes.give_up(|leaving| matches!(leaving, Leaving::Answer(..)));
        tracing::info!(topic = D::TOPIC, waiting = late.len(), "the log of a coordinator takes long to append");
        late.into_iter().filter_map(|leaving| self.waits_for(&leaving)).collect()
    }

    fn waits_for(&mut self, leaving: &Leaving<D>) -> Option<W> {
        match leaving {
            Leaving::Answer(id, _) => self.open.remove(id),
            Leaving::Job(_) => None,
        }
    }

    /// The answers that may leave, and the jobs that may begin.
    pub(crate) fn take_ready(&mut self, is_leased: bool) -> Vec<Effect<W, D>> {
        let is_committed = std::mem::take(&mut self.is_committed);
        let mut ready = if is_committed { self.writes.committed(is_leased) } else { Vec::new() };
        for decision in self.decided.extract_if(.., |it| matches!(it, Decision::Do(job) if D::is_barrier(job))) {
            if let Decision::Do(job) = decision {
                self.barriers += 1;
                ready.push(Leaving::Job(job));
            }
        }
        let released = if self.barriers == 0 { std::mem::take(&mut self.decided) } else { Vec::new() };
        for decision in released {
            match decision {
                Decision::Append(records) => self.writes.append(records),
                Decision::Reply(id, response) => {
                    ready.extend(self.writes.answer(Leaving::Answer(id, response), is_leased));
                }
                Decision::ReplyNow(id, response) => {
                    ready.extend(self.writes.answer_now(Leaving::Answer(id, response), is_leased));
                }
                Decision::Do(job) => ready.extend(self.writes.answer(Leaving::Job(job), is_leased)),
            }
        }
        let effect = |leaving| match leaving {
            Leaving::Answer(id, response) => Some(Effect::Answer(self.open.remove(&id)?, Ok(response))),
            Leaving::Job(job) => Some(Effect::Do(job)),
        };
        ready.into_iter().filter_map(effect).collect()
    }

    /// The batch to append next, unless an append is under way. Call it after [`Self::take_ready`]: a snapshot has to be
    /// in one batch with everything decided before.
    pub(crate) fn begin_append(&mut self, now: Now, may_compact: bool) -> Option<Result<Bytes, ApiError>> {
        if self.barriers > 0 {
            self.held_until.get_or_insert(now.mono + limits::ANSWER_PATIENCE_MS);
            return None;
        }
        self.held_until = None;
        let (compaction, decider) = (&mut self.compaction, &self.decider);
        let snapshot = || if may_compact { compaction.next_part(decider) } else { Vec::new() };
        let mut records = self.writes.begin(snapshot)?;
        if records.is_empty() {
            records.push(D::nothing());
        }
        self.patience_until = Some(now.mono + limits::ANSWER_PATIENCE_MS);
        let batch = batches::pack(&records, now.wall);
        self.batch = Batch { records: records.len() as u64, bytes: batch.as_ref().map_or(0, Bytes::len) };
        Some(batch)
    }

    /// The offset before which a complete snapshot has replaced all records. Returned once.
    pub(crate) fn take_replaced(&mut self) -> Option<u64> {
        self.compaction.take_finished()
    }

    /// Ends the session after a failed append. Waiting clients are told to retry, except those whose records can never
    /// be appended.
    pub(crate) fn end(mut self, error: &ApiError) -> Vec<(W, KafkaError)> {
        tracing::info!(topic = D::TOPIC, %error, waiting = self.open.len(), "a coordinator reads its log again");
        let mut refused = Vec::new();
        if error.code == ErrorCode::MessageTooLarge {
            let culprits = std::mem::replace(&mut self.writes, Writes::new()).failed();
            let culprits = culprits.iter().filter_map(|leaving| self.waits_for(leaving));
            refused.extend(culprits.map(|waits| (waits, KafkaError::UnknownServerError)));
        }
        refused.extend(self.open.into_values().map(|waits| (waits, KafkaError::CoordinatorLoadInProgress)));
        refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::LogSizes;
    use crate::decider::{TransactionJob, TransactionJobDone};
    use kafka::messages::EndTxnRequest;
    use transactions::{Coordinator, Doubt, Request};

    #[test]
    fn nothing_is_appended_or_begun_until_all_reports_are_stored() {
        let (now, compaction) = (Now::exactly(0, 0), Compaction::new(LogSizes::default(), 0, 0, 0));
        let mut session = Session::<(), _>::new((Coordinator::new(Default::default()), compaction), now);
        let commit = Request::End(EndTxnRequest { committed: true, ..Default::default() });
        let report = || Decision::Do(TransactionJob::Report(Doubt::if_refused(&commit).expect("it is a commit")));
        let (job, record) = (Decision::Do(TransactionJob::ProducerIds), Decision::Append(vec![Coordinator::nothing()]));
        session.decided = vec![job, record, report(), report()];
        for begun in [2, 0] {
            assert_eq!(session.take_ready(true).len(), begun);
            assert!(session.begin_append(now, true).is_none());
            session.open.insert(RequestId(1), ());
            assert_eq!(session.give_up(limits::ANSWER_PATIENCE_MS).len(), 1, "its client is told to ask again");
            session.done(TransactionJobDone::Reported, now);
        }
        assert!(matches!(session.take_ready(true)[..], [Effect::Do(TransactionJob::ProducerIds)]));
        assert!(session.begin_append(now, true).is_some());
    }
}
