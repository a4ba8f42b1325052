//! Offsets that reach their group's broker after their producer has given them up. Nobody waits for the answer, but the broker still
//! verifies them with the transaction's coordinator, so this file does that for it.
//!
//! Never: tells the laws of them. They may count only with the transaction that has sent them, and the group's offset shows if they did.

use super::worker::Step;
use crate::process::partition_of_name;
use crate::sometimes::Sometimes;
use crate::told::TransactionName;
use crate::twists::Twist;
use crate::wire::{Asks, Heard, Question, ToBroker};
use crate::world::World;
use groups::{Client, Confirmation};
use kafka::messages::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction, TxnOffsetCommitRequest};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The first version of TxnOffsetCommit for which the broker adds the partition to the transaction itself.
const BROKERS_ADD_SINCE: i16 = 5;
/// How long a producer pauses when its old offsets arrive, so that its transaction is still open once they are verified, ms.
const PAUSE_MS: Millis = 200;

/// A TxnOffsetCommit that its producer gives up.
#[derive(Debug)]
pub(super) struct LateOffsets {
    transaction: TransactionName,
    to: (BrokerId, u64),
    client: Client,
    commit: TxnOffsetCommitRequest,
    /// What the group's coordinator has asked for.
    needed: Option<Confirmation>,
    /// It waits in the network for a later transaction of its producer.
    is_held: bool,
}

impl World {
    /// Sends a producer's request, unless it has offsets that are to come late.
    pub(super) fn send_for_worker(&mut self, number: u64, to: (BrokerId, u64), delay: Millis, message: ToBroker) {
        if let ToBroker::AskGroup(question) = &message
            && let groups::Request::CommitInTransaction(commit, None) = &question.request
            && self.delays(number, Twist::LateOffsets, 30)
            && let Some(worker) = self.work.all.get_mut(&number)
        {
            worker.aborts_without_answer = self.rng.chance(50);
            let (transaction, is_held) = (worker.name, self.rng.chance(60));
            let (client, commit) = (question.client.clone(), commit.clone());
            // Under another number, so that the producer does not hear the answers.
            self.next_op += 1;
            let call = self.next_op;
            self.work.late_offsets.insert(call, LateOffsets { transaction, to, client, commit, needed: None, is_held });
            if !is_held {
                let delay = self.rng.between(500, 5_000);
                self.send_late_offsets(call, delay, None);
            }
        } else {
            self.to_broker(to.0, to.1, delay, message);
        }
    }

    /// Lets held offsets arrive just before or after those of a later transaction. Returns whether their producer pauses for that.
    pub(super) fn release_late_offsets(&mut self, number: u64) -> bool {
        let is_at_risk = |step: Step| matches!(step, Step::Offset(None) | Step::End);
        let Some(name) = self.work.all.get(&number).filter(|it| is_at_risk(it.step)).map(|it| it.name) else {
            return false;
        };
        let is_earlier = |of: TransactionName| of.id == name.id && of.number < name.number;
        let held = self.work.late_offsets.iter().rfind(|(_, late)| late.is_held && is_earlier(late.transaction));
        let Some(call) = held.map(|(call, _)| *call) else { return false };
        if !self.twists(Twist::LateOffsets, 40) {
            return false;
        }
        self.send_late_offsets(call, 1, None);
        let wakes = self.now + PAUSE_MS;
        self.work.all.entry(number).and_modify(|worker| worker.acts_at = wakes);
        true
    }

    fn send_late_offsets(&mut self, call: u64, delay: Millis, confirmation: Option<Confirmation>) {
        let Some(late) = self.work.late_offsets.get_mut(&call) else { return };
        late.is_held = false;
        let question = Question {
            asks: Asks::Worker(late.transaction.worker),
            call,
            name: late.commit.group_id.clone(),
            client: late.client.clone(),
            request: groups::Request::CommitInTransaction(late.commit.clone(), confirmation),
        };
        let (broker, life) = late.to;
        self.to_broker(broker, life, delay, ToBroker::AskGroup(Box::new(question)));
    }

    /// The broker that has late offsets hears from one of the two coordinators.
    pub(super) fn late_offsets_answered(&mut self, call: u64, heard: &Heard) {
        let Some(late) = self.work.late_offsets.get_mut(&call) else { return };
        let delay = self.rng.between(1, 6);
        match heard {
            Heard::Group(Ok(groups::Response::CommitInTransaction(Err(needed)))) => {
                late.needed = Some(*needed);
                if let Some(((broker, life), message)) = self.verification(call) {
                    return self.to_broker(broker, life, delay, message);
                }
            }
            Heard::Transactions(Ok(transactions::Response::AddPartitions(answer))) => {
                let mut results = answer.topic_results.iter().flat_map(|topic| &topic.results_by_partition);
                if results.next().is_some_and(|result| result.partition_error_code == 0) {
                    let number = transactions::notes::confirmed_number(answer);
                    let confirmation = late.needed.map(|needed| needed.with_number(number));
                    return self.send_late_offsets(call, delay, confirmation);
                }
            }
            _ => self.laws.tally.saw_if(super::closes_connection(heard), Sometimes::LateOffsetsRefused),
        }
        self.work.late_offsets.remove(&call);
    }

    /// The broker's question to the transaction's coordinator. None: it cannot reach one.
    fn verification(&self, call: u64) -> Option<((BrokerId, u64), ToBroker)> {
        let LateOffsets { transaction, to: (broker, _), client, commit, .. } = self.work.late_offsets.get(&call)?;
        let (process, name) = (self.process(*broker)?, commit.transactional_id.clone());
        let coordinator = self.process(process.coordinator_of(TRANSACTIONS_TOPIC, &name)?)?.who();
        let index =
            i32::try_from(partition_of_name(process.image(), OFFSETS_TOPIC, &commit.group_id)?.partition).ok()?;
        let request = transactions::Request::AddPartitions(AddPartitionsToTxnTransaction {
            transactional_id: name.clone(),
            producer_id: commit.producer_id,
            producer_epoch: commit.producer_epoch,
            verify_only: client.version < BROKERS_ADD_SINCE,
            topics: vec![AddPartitionsToTxnTopic { name: OFFSETS_TOPIC.to_owned(), partitions: vec![index] }],
        });
        let client = Client { connection: None, version: 5, ..client.clone() };
        let question = Question { asks: Asks::Worker(transaction.worker), call, name, client, request };
        let connects = self.net.connects(self.net.broker(*broker), self.net.broker(coordinator.id), self.now);
        connects.then(|| ((coordinator.id, coordinator.life), ToBroker::AskTransactions(Box::new(question))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{begun, calm_plan_with_transactions};

    #[test]
    fn late_offsets_of_old_clients_are_verified_and_then_refused() {
        let mut plan = calm_plan_with_transactions();
        plan.twists.extend([Twist::LateOffsets, Twist::OldClients]);
        let mut world = begun(plan);
        while !world.laws.tally.seen.contains_key(&Sometimes::LateOffsetsRefused) {
            assert!(world.now < world.plan.faults_from_ms, "no late offsets have met a later transaction");
            assert_eq!(world.go(world.now + 1_000), Ok(()));
        }
    }
}
