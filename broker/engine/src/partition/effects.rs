//! Carries out the effects of a replica, in the order given.

use log::LogError;
use log::retention::Arrival;
use protocol::batch::{Header, Parts};
use protocol::ids::LeaderEpoch;

use super::Partition;
use super::io::{IsrProposal, Need, PartitionIo, RegistryEntry, Subscription};
use super::truncation::Truncation;
use crate::fatal::Fatal;
use broker_replica::effect::{Effect, FatalReason};
use broker_replica::input::Input;
use broker_replica::lease::Now;

impl Partition {
    /// Carries out one effect. An effect on the log returns its result as the replica's next input.
    pub(super) fn run(&mut self, effect: Effect, now: Now, out: &mut dyn PartitionIo) -> Result<Option<Input>, Fatal> {
        match effect {
            Effect::Append { produced, base, end, leader_epoch } => {
                return self.append(produced, base, end, leader_epoch, out).map(Some);
            }
            Effect::Truncate { to, keep_aside } => {
                return self.truncate(to, Truncation::Tail, keep_aside, out);
            }
            Effect::Reset { start, keep_aside } => {
                return self.reset(start, Truncation::All, keep_aside, out);
            }
            Effect::ResetForCopy { start, forgotten, keep_aside, overruled } => {
                // A log that is set aside as a whole is kept in any case.
                let is_set_aside = overruled == Some(self.log.start_offset());
                let keep_aside = if is_set_aside { keep_aside } else { self.keeps_during_copy(keep_aside) };
                return self.reset(start, Truncation::ForCopy { forgotten, overruled }, keep_aside, out);
            }
            Effect::AdvanceStart { to } => return self.advance_start(to).map(Some),
            Effect::Forward { base, end } => self.forward(base, end, now, out),
            Effect::Flush { generation, upto } => self.flush.want(generation, upto),
            Effect::SaveDirectory => out.save(self.instance(), RegistryEntry::Directory),
            Effect::SavePolicy(policy) => {
                self.settle_reuse()?;
                out.save(self.instance(), RegistryEntry::Policy(policy));
            }
            Effect::ToFollower { follower, subscription, message } => {
                self.answer_follower(Subscription { at: self.at, follower, number: subscription }, message, out);
            }
            Effect::StartPump { follower, subscription, from } => {
                self.compaction.feeds_from(from);
                self.pumps.start(follower, subscription, from);
            }
            Effect::StopPump { follower, subscription } => self.pumps.stop(follower, subscription),
            Effect::ToLeader { leader, message } => out.to_leader(self.at, leader, message),
            Effect::Reply { id, outcome } => self.answer(id, outcome, now, out),
            Effect::DeleteReply { id, outcome } => out.delete_reply(self.at, id, outcome, self.replica.shown_state()),
            Effect::Moved(checkpoint) => {
                out.moved(self.at, checkpoint);
                let stable = self.replica.last_stable_offset();
                if stable != self.stable {
                    self.stable = stable;
                    out.stable_moved(self.at);
                }
            }
            Effect::AlterPartition { attempt, leader_epoch, partition_epoch, new_isr } => {
                out.alter(IsrProposal { instance: self.instance(), attempt, leader_epoch, partition_epoch, new_isr });
            }
            Effect::ReportLogEnd(report) => out.report_log_end(self.at, report),
            Effect::Resign(leader_epoch) => {
                let text = format!(
                    "{}: an append failed after its batch went to followers in epoch {leader_epoch}; its offsets are \
                     taken, so this broker stops and lets another lead",
                    self.at
                );
                return Err(Fatal::Disk(text));
            }
            Effect::Fatal(FatalReason::Damaged) if self.may_retire => self.retire(out),
            Effect::Fatal(FatalReason::Damaged) => return Err(self.quarantine()),
            Effect::Fatal(reason) => return Err(Fatal::Invariant(format!("{}: {reason}", self.at))),
        }
        Ok(None)
    }

    /// A log that a start may find under a looser policy than `sync` must not end in stale bytes, or it would fail its proof.
    pub(super) fn settle_reuse(&mut self) -> Result<(), Fatal> {
        self.log.allow_reuse(self.replica.stays_under_sync()).map_err(|error| self.failed("trim", &error))
    }

    /// The registry marks the log that this one replaces as set aside.
    pub(crate) fn replace_lost_log(&mut self) {
        self.replaces_lost_log = true;
    }

    /// A log is registered with its first record. An empty one that has made up for a lost log cannot wait for that, because every start
    /// would take it for lost again. It becomes a log that never had records, and so needs no sync to be proved complete.
    pub(super) fn register_replacement(&mut self, out: &mut dyn PartitionIo) {
        if self.log.end_offset() == 0 {
            if !self.replica.forget_saves() {
                return;
            }
            out.save(self.instance(), RegistryEntry::Nothing);
        }
        self.replaces_lost_log = false;
    }

    fn reset(
        &mut self,
        start: u64,
        what: Truncation,
        keep_aside: bool,
        out: &mut dyn PartitionIo,
    ) -> Result<Option<Input>, Fatal> {
        match self.save_inherited(start) {
            Ok(()) => self.truncate(start, what, keep_aside, out),
            Err(error) if error.shortage().is_some() && !self.log.is_poisoned() => Ok(Some(Input::TruncationFailed)),
            Err(error) => Err(self.failed("save of producers", &error)),
        }
    }

    fn advance_start(&mut self, to: u64) -> Result<Input, Fatal> {
        match self.drop_head(to) {
            // Some records may already be deleted. Clients, retention and the leader's log start will trigger another
            // attempt.
            Err(LogError::DiskFull { .. }) => tracing::warn!(partition = %self.at, to, "no room to drop the head"),
            other => other.map_err(|e| self.failed("drop of the head", &e))?,
        }
        Ok(Input::StartAdvanced { start: self.log.start_offset() })
    }

    /// Deletes the records below an offset. Segments are deleted whole, so the log must roll before its newest segment
    /// can go. If there is no room to roll, the older segments are deleted first. If there is still none, this fails
    /// and the log start stays below `to`.
    fn drop_head(&mut self, to: u64) -> Result<(), LogError> {
        self.save_deleted(to)?;
        if to == self.log.end_offset()
            && let Err(error) = self.log.roll()
        {
            let written = self.log.segments().last().map_or(to, |segment| segment.base);
            if error.shortage().is_none() || self.log.drop_head(written)?.segments == 0 {
                return Err(error);
            }
            self.log.roll()?;
        }
        self.snapshot_before_trim()?;
        self.log.drop_head(to).map(drop)
    }

    /// The fatal error that a failed operation on the log means.
    pub(super) fn failed(&self, op: &str, error: &LogError) -> Fatal {
        if matches!(error, LogError::Damaged(_)) {
            tracing::error!(partition = %self.at, %error, op, "found damage");
            return self.quarantine();
        }
        let what = format!("{op} of {} in {}: {error}", self.at, self.log.dir().display());
        // Arguments were validated earlier, so any error that is not a storage error is a bug.
        if error.is_storage_error() { Fatal::Disk(what) } else { Fatal::Invariant(what) }
    }

    /// Sets a damaged log aside before the process stops, so that the next start copies it again from the leader.
    /// Startup does not read closed segments, so it would otherwise prove the log and then stop at the same damage
    /// again.
    pub(super) fn quarantine(&self) -> Fatal {
        match super::damaged_logs::set_aside(&self.data, self.at) {
            Ok(to) => Fatal::Disk(format!(
                "{}: {}; set aside as {}, the next start copies it anew from its leader",
                self.at,
                FatalReason::Damaged,
                to.display()
            )),
            Err(error) => Fatal::Disk(format!("setting aside of the damaged log of {}: {error}", self.at)),
        }
    }

    /// Sends the produced batch to followers before it is appended here, so that they sync at the same time.
    fn forward(&mut self, base: u64, end: u64, now: Now, out: &mut dyn PartitionIo) {
        let Some(Effect::Append { leader_epoch, .. }) = self.effects.front() else { return };
        let epoch = *leader_epoch;
        if let Some(batch) = self.stamped_payload(base, epoch) {
            self.pumps.keep(base, end, batch.clone());
            self.offer(base, end, &batch, now, out);
        }
    }

    /// The produced batch with its offset and epoch, and with the time if the leader sets it.
    fn stamped_payload(&mut self, base: u64, epoch: LeaderEpoch) -> Option<Parts> {
        if self.stamped.is_none() {
            let time = self.append_time_ms;
            self.stamped =
                self.payload.pop_front().map(|batch| Parts::stamped(batch.into_whole(), base, epoch.0, time));
        }
        self.stamped.clone()
    }

    fn append(
        &mut self,
        produced: bool,
        base: u64,
        end: u64,
        leader_epoch: LeaderEpoch,
        out: &mut dyn PartitionIo,
    ) -> Result<Input, Fatal> {
        let ensured = self.ensure_snapshot(self.snapshot.needs);
        let result = match produced {
            _ if ensured.is_err() => ensured,
            true => self.append_produced(base, leader_epoch, out),
            false if !out.has_room(self.at, Need::of_pushed(&self.payload)) => {
                return Ok(Input::AppendFailed { end: self.log.end_offset() });
            }
            false if self.replica.foreign().copies() => self.append_copied(base, end, self.arrival(out)),
            false => self.append_pushed(base, end, self.arrival(out)),
        };
        match result {
            Err(LogError::DiskFull { .. }) => return Ok(Input::AppendFailed { end: self.log.end_offset() }),
            other => other.map_err(|e| self.failed("append", &e))?,
        }
        if self.log.end_offset() == end {
            return Ok(Input::Appended);
        }
        let text = format!("{}: append of {base}..{end} left the log at {}", self.at, self.log.end_offset());
        Err(Fatal::Invariant(text))
    }

    /// The arrival time of the payload, for retention. With LogAppendTime only the later bound is used, because the
    /// leader's clock may be wrong.
    fn arrival(&self, out: &dyn PartitionIo) -> Arrival {
        let arrival = out.arrival();
        if self.log_append_time { Arrival::at(arrival.latest) } else { arrival }
    }

    fn append_produced(&mut self, base: u64, epoch: LeaderEpoch, out: &dyn PartitionIo) -> Result<(), LogError> {
        let batch = self.stamped_payload(base, epoch);
        self.stamped = None;
        self.load.count_appended(batch.as_ref().map_or(0, Parts::len));
        let now = self.arrival(out);
        let append = |batch: Parts| self.log.append_arrived(base, batch.parts().map(|part| &part[..]), now);
        batch.map_or(Ok(()), append)
    }

    /// Appends the batches of the payload that begin in `base..end`. Gaps between them are filled.
    fn append_pushed(&mut self, base: u64, end: u64, now: Arrival) -> Result<(), LogError> {
        while let Some(batch) = self.payload.pop_front() {
            let parts = batch.parts().map(|part| &part[..]);
            let Some((first, epoch)) = begin_of(parts[0]).filter(|(first, _)| *first < end) else { break };
            if first >= base {
                self.log.append_gap(first, epoch)?;
                self.log.append_arrived(first, parts, now)?;
                self.load.count_appended(batch.len());
            }
        }
        Ok(())
    }

    /// Like `append_pushed`, with one write for many small batches. A mirror or a restore gets thousands at a time.
    fn append_copied(&mut self, base: u64, end: u64, now: Arrival) -> Result<(), LogError> {
        let payload = std::mem::take(&mut self.payload);
        let all = payload.iter().map(|batch| batch.parts().map(|part| &part[..]));
        let is_wanted = |parts: &[&[u8]; 2]| begin_of(parts[0]).is_some_and(|(first, _)| (base..end).contains(&first));
        let wanted: Vec<_> = all.filter(is_wanted).collect();
        let mut rest = &wanted[..];
        while let Some((first, epoch)) = rest.first().and_then(|parts| begin_of(parts[0])) {
            self.log.append_gap(first, epoch)?;
            let (appended, left) = rest.split_at(self.log.append_some(rest, now)?);
            self.load.count_appended(appended.iter().flatten().map(|part| part.len()).sum());
            rest = left;
        }
        Ok(())
    }
}

/// First offset and leader epoch of a batch.
fn begin_of(batch: &[u8]) -> Option<(u64, u32)> {
    Header::parse(batch).ok().and_then(|header| Some((header.base_offset, header.leader_epoch?)))
}
