//! A producer that goes on with a transaction whose abort a recovery has lost. Chance hardly ever brings that about, so it is staged.
//!
//! The producer stalls, and a follower of its coordinator's partition loses power. A successor aborts the transaction. Then the other
//! replicas fail with the controllers, which are recovered from metadata that has the follower in sync. Once that leads, the producer wakes.
//! Never: judges the outcome. The laws of transactions do.

use super::name_of;
use super::worker::{News, Step};
use crate::plan::Plan;
use crate::process::partition_of_name;
use crate::recovery::AWAY_MS;
use crate::sometimes::Sometimes;
use crate::told::TransactionName;
use crate::twists::Twist;
use crate::wire::Event;
use crate::world::World;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::TRANSACTIONS_TOPIC;

/// The transactional id to which it happens.
pub(super) const ID: usize = 1;
/// The timeout of that id's transactions, ms. It outlasts the wait for the election, and ends within [`super::WORKS_IN_MS`].
pub(super) const TIMEOUT_MS: Millis = 55_000;
/// How long the successor has for the abort, ms.
const ABORT_WITHIN_MS: Millis = 12_000;
/// How long all of it may take, ms.
const LASTS_MS: Millis = 50_000;

#[derive(Debug)]
pub(super) struct LostAbort {
    transaction: TransactionName,
    /// The partition of its coordinator.
    at: TopicPartition,
    /// The replica that misses the abort.
    follower: BrokerId,
    since: Millis,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// With the metadata from before the follower failed.
    Aborting(Box<MetadataImage>),
    Electing,
    GoingOn,
}

/// Gives a plan the time for it, and lets a single replica of `__transaction_state` lead.
pub(crate) fn prepare_lost_aborts(plan: &mut Plan) {
    let Some(topic) = plan.topics.iter_mut().find(|topic| topic.name == TRANSACTIONS_TOPIC) else { return };
    topic.configs.insert("min.insync.replicas".to_owned(), "1".to_owned());
    plan.faults_until_ms = plan.faults_until_ms.max(LASTS_MS + 30_000);
}

impl World {
    /// No other fault begins meanwhile, since most would make the election wait anew.
    pub(crate) fn is_losing_abort(&self) -> bool {
        self.faults && self.work.lost_abort.as_ref().is_some_and(|lost| self.now < lost.since + LASTS_MS)
    }

    /// Takes the next step when a producer is about to speak. Returns whether that has to wait.
    pub(super) fn waits_for_lost_abort(&mut self, number: u64) -> Result<bool, String> {
        if !self.is_losing_abort() {
            return self.stall_producer(number);
        }
        let (Some(lost), Some(worker)) = (&mut self.work.lost_abort, self.work.all.get(&number)) else {
            return Ok(false);
        };
        if number != lost.transaction.worker {
            return Ok(worker.name.id == ID && !matches!(lost.stage, Stage::Aborting(_)));
        }
        match &lost.stage {
            Stage::Aborting(survivor) => {
                let mut successors = self.work.all.values().filter(|it| it.name.id == ID && it.name.worker > number);
                if self.now >= lost.since + ABORT_WITHIN_MS {
                    self.work.lost_abort = None;
                } else if successors.any(|it| it.step != Step::Begin) {
                    let (survivor, at, follower) = ((**survivor).clone(), lost.at, lost.follower);
                    lost.stage = Stage::Electing;
                    self.lose_abort(survivor, at, follower)?;
                }
                Ok(true)
            }
            Stage::Electing => {
                if self.quorum.image.topics.partition(lost.at).and_then(|state| state.leader) == Some(lost.follower) {
                    lost.stage = Stage::GoingOn;
                }
                Ok(true)
            }
            Stage::GoingOn => Ok(false),
        }
    }

    /// It is over once the stalled producer has learnt what has become of its transaction.
    pub(super) fn end_lost_abort(&mut self, transaction: TransactionName, news: News) {
        let (is_in_time, is_over) = (self.is_losing_abort(), matches!(news, News::Ended | News::Fenced));
        if let Some(lost) = self.work.lost_abort.take_if(|lost| is_over && lost.transaction == transaction) {
            let is_lost = matches!(lost.stage, Stage::GoingOn) && self.laws.transactions.coordinators_went_back;
            self.laws.tally.saw_if(is_lost && is_in_time, Sometimes::ProducerWentOnAfterLostAbort);
        }
    }

    /// Draws whether it begins with this producer, which is about to write or to commit.
    fn stall_producer(&mut self, number: u64) -> Result<bool, String> {
        let Some(worker) = self.work.all.get(&number) else { return Ok(false) };
        let transaction = worker.name;
        let is_open = worker.commits && !worker.is_replaced && matches!(worker.step, Step::Write(_) | Step::End);
        let has_time = self.now + LASTS_MS <= self.plan.faults_until_ms && self.outages.is_empty();
        if !(transaction.id == ID && is_open && has_time && self.twists(Twist::LostAborts, 20)) {
            return Ok(false);
        }
        let Some((at, follower)) = self.follower_of_coordinator() else { return Ok(false) };
        let stage = Stage::Aborting(Box::new(self.quorum.image.clone()));
        self.work.lost_abort = Some(LostAbort { transaction, at, follower, since: self.now, stage });
        self.trace.note(self.now, None, format_args!("producer {number} stalls until its abort is lost"));
        self.hold_down(follower, self.now + ABORT_WITHIN_MS)?;
        self.begin_worker(ID);
        Ok(true)
    }

    /// The coordinator's partition, and a running follower in its ISR.
    fn follower_of_coordinator(&self) -> Option<(TopicPartition, BrokerId)> {
        let at = partition_of_name(&self.quorum.image, TRANSACTIONS_TOPIC, &name_of(ID))?;
        let state = self.quorum.image.topics.partition(at)?;
        let leader = state.leader?;
        let follower = state.isr.iter().copied().find(|id| *id != leader && self.process(*id).is_some())?;
        Some((at, follower))
    }

    fn lose_abort(&mut self, survivor: MetadataImage, at: TopicPartition, follower: BrokerId) -> Result<(), String> {
        let replicas = self.quorum.image.topics.partition(at).map(|state| state.replicas.clone()).unwrap_or_default();
        for id in replicas.into_iter().filter(|id| *id != follower) {
            self.hold_down(id, self.now + AWAY_MS)?;
        }
        self.nodes.entry(follower).and_modify(|node| node.down_until = 0);
        self.after(1, Event::Start(follower));
        self.recover_from(Some(survivor)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{begun, calm_plan_with_transactions};

    #[test]
    fn a_producer_goes_on_after_a_recovery_has_lost_its_abort() {
        let mut plan = calm_plan_with_transactions();
        plan.twists.insert(Twist::LostAborts);
        prepare_lost_aborts(&mut plan);
        let mut world = begun(plan);
        while !world.laws.tally.seen.contains_key(&Sometimes::ProducerWentOnAfterLostAbort) {
            assert!(world.now < world.plan.faults_from_ms, "no abort was lost: {:?}", world.work.all);
            assert_eq!(world.go(world.now + 1_000), Ok(()));
        }
    }
}
