//! A shard's reads and searches for clients, links, repairs and the backup. One that would wait for the disk is put aside until a
//! prefetch has brought the bytes into memory, and the shard serves others meanwhile.

use log::{Attempts, LimitedRead, Prefetch, TimesChecked};
use protocol::error::{ApiError, ErrorCode};
use tokio::sync::oneshot;

use super::run::Shard;
use crate::limits;
use crate::mailbox::answer::{Batches, PartitionAnswer};
use crate::mailbox::message::{
    ExtractOrder, Extracted, ListOffset, PartitionRead, Prefetched, Read, Reading, SearchProgress, UNCHECKED_TIMES,
};
use crate::mailbox::repair::RepairOrder;
use crate::mailbox::room::Room;
use crate::partition::FoundOffset;
use crate::partition::end_search::EndSearch;

impl Shard {
    pub(super) fn read(&mut self, read: Read) {
        let answers = Vec::with_capacity(read.partitions.len());
        self.begin(Reading::Records(read, answers));
    }

    pub(super) fn begin(&mut self, reading: Reading) {
        self.attempt(reading, Attempts::default());
    }

    pub(super) fn prefetched(&mut self, work: Prefetched) {
        match work {
            Prefetched::Reading(reading, attempts) => self.attempt(reading, attempts),
            Prefetched::Repair(order) => _ = self.core.on_repair_order(*order),
            Prefetched::Push { to, .. } => self.core.prefetched(to),
        }
    }

    fn attempt(&mut self, reading: Reading, mut attempts: Attempts) {
        match reading {
            Reading::Records(read, answers) => self.read_on(read, answers, attempts),
            Reading::Extract(order) => self.extract(order, attempts),
            Reading::Ends(searches, reply) => self.find_ends(searches, reply, attempts),
            Reading::Offset(list) => match attempts.run(|| self.list_offset(&list)) {
                (answer, None) => _ = list.reply.send(answer),
                (_, Some(prefetch)) => self.put_aside(prefetch, Reading::Offset(list), attempts),
            },
        }
    }

    fn put_aside(&self, prefetch: Prefetch, reading: Reading, attempts: Attempts) {
        self.core.io.after_prefetch(prefetch, Prefetched::Reading(reading, attempts));
    }

    fn read_on(&mut self, read: Read, mut answers: Vec<PartitionAnswer<Batches>>, mut attempts: Attempts) {
        let outcome = read.go_on(&mut answers, |wanted, room| {
            let (answer, missed) = attempts.run(|| self.read_partition(wanted, room, &read));
            if missed.is_none() {
                attempts = Attempts::default();
            }
            missed.map_or(Ok(answer), Err)
        });
        match outcome {
            Ok(()) => drop(read.reply.send(answers)),
            Err(prefetch) => self.put_aside(prefetch, Reading::Records(read, answers), attempts),
        }
    }

    fn read_partition(&mut self, wanted: &PartitionRead, room: &Room, read: &Read) -> PartitionAnswer<Batches> {
        let PartitionRead { at, query, max_bytes } = *wanted;
        let (now, most) = (self.now(), max_bytes.min(room.bytes));
        let (outcome, known) = match most {
            0 => self.core.look(at, &query, now),
            _ if room.may_be_exceeded() => self.core.read_limited(at, &query, (most, room.batch_max), now),
            _ => self.core.read_limited(at, &query, (most, 0), now),
        };
        let (io, mut is_watched) = (&mut self.core.io, false);
        // Register a reader that got too little, to be woken by new records or a change of leader.
        if most > 0 && outcome.as_ref().is_ok_and(|found| found.batches.len() < read.enough_bytes) {
            let waiters = if query.stable_only { &mut io.stable_waiters } else { &mut io.waiters };
            is_watched = waiters.add(at, &read.waiter);
        }
        let outcome = outcome.and_then(|LimitedRead { batches, withheld }| {
            // A batch that may not exceed the room is left for the next fetch.
            let withheld = if room.may_be_exceeded() { withheld } else { 0 };
            let partition = self.core.partition(at);
            let has_right_times =
                !batches.is_empty() && partition.is_some_and(|it| it.has_right_times(query.offset, &batches));
            let salvaged_in = partition.map_or(0, |it| it.replica().basis().salvaged_in);
            let batches = self.core.with_aborted(at, &query, batches, now)?;
            Ok(Batches { withheld, is_watched, has_right_times, salvaged_in, ..batches })
        });
        let io = &self.core.io;
        let (outcome, state) = (outcome.map_err(|refusal| io.read_refusal(at, refusal)), io.state(known, now.lease));
        PartitionAnswer { outcome, state: Some(state), lease: now.lease }
    }

    fn list_offset(&mut self, list: &ListOffset) -> PartitionAnswer<Option<FoundOffset>> {
        let ListOffset { at, question, leader_epoch, has_time, .. } = *list;
        let now = self.now();
        // A request may name thousands of partitions, so once its time is up, read almost nothing more for each.
        let step = (question, if has_time { limits::TIMES_CHECK_STEP_BYTES } else { 0 });
        let may_answer = |checked| checked == TimesChecked::All || (checked == TimesChecked::Partly && !has_time);
        let (outcome, known) = match question.is_search().then(|| self.core.check_times(at, step, leader_epoch, now)) {
            Some((Err(refusal), known)) => (Err(self.core.io.read_refusal(at, refusal)), known),
            Some((Ok(checked), known)) if !may_answer(checked) => {
                let text = format!("the timestamps that are stored in partition {at} are being checked: ask again");
                let error = ApiError::new(ErrorCode::OffsetNotAvailable, text);
                (Err(ApiError { field: UNCHECKED_TIMES.to_owned(), ..error }), known)
            }
            _ => {
                let (found, known) = self.core.offset_for(at, question, leader_epoch, now);
                (found.map_err(|refusal| self.core.io.read_refusal(at, refusal)), known)
            }
        };
        let state = self.core.io.state(known, now.lease);
        PartitionAnswer { outcome, state: Some(state), lease: now.lease }
    }

    fn extract(&mut self, mut order: ExtractOrder, mut attempts: Attempts) {
        // An attempt that waits for the disk does so for one partition only.
        let count = order.requests.len().min(if attempts.are_spent() { 1 } else { usize::MAX });
        let now = self.now();
        let (answers, missed) = attempts.run(|| self.core.extract(&order.requests[..count], &mut order.room, now));
        if let Some(prefetch) = missed.filter(|_| answers.is_empty()) {
            return self.put_aside(prefetch, Reading::Extract(order), attempts);
        }
        let ExtractOrder { mut requests, room, reply } = order;
        let answered = requests.drain(..answers.len()).zip(answers);
        let explained = answered.map(|(asked, answer)| answer.map_err(|code| self.core.io.refusal(asked.at, code)));
        let answers = explained.collect();
        reply.send(Extracted { answers, left: requests, room }).ok();
    }

    fn find_ends(
        &mut self,
        mut searches: Vec<EndSearch>,
        reply: oneshot::Sender<Result<SearchProgress, ApiError>>,
        mut attempts: Attempts,
    ) {
        let now = self.now();
        match attempts.run(|| self.core.find_ends(&mut searches, now)) {
            (Ok(found), Some(prefetch)) if found.is_empty() && !attempts.are_spent() => {
                self.put_aside(prefetch, Reading::Ends(searches, reply), attempts);
            }
            (Ok(found), _) => _ = reply.send(Ok(SearchProgress { found, left: searches })),
            (Err((at, code)), _) => _ = reply.send(Err(self.core.io.refusal(at, code))),
        }
    }

    pub(super) fn repair(&mut self, order: Box<RepairOrder>) {
        if let RepairOrder::Read(at, offsets, _) = &*order
            && let Some(partition) = self.core.partition(*at)
            && let Some(prefetch) = partition.log().prefetch(offsets.start, limits::REPAIR_READ_BYTES, offsets.end)
        {
            return self.core.io.after_prefetch(prefetch, Prefetched::Repair(order));
        }
        self.core.on_repair_order(*order);
    }
}
