//! A broker's last look at a commit before it acknowledges it: the bound of a link may have run out since the decision.
//!
//! Never: decides. The product says whether the commit may be acknowledged, and its coordinator which topics and groups it has.

use super::super::Process;
use super::super::coordinators::partition_of_name;
use super::own_client;
use crate::wire::{Asks, Caller, Question, TransactionsAnswer};
use broker_coordinators::link_gates::permits;
use kafka::error::KafkaError;
use protocol::ids::Millis;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use std::collections::BTreeMap;
use transactions::{LinkRequest, LinkResponse, Links, Reach, Request, Response};

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// The requests to commit that have no answer yet, with their transactional ids.
    asked: BTreeMap<Caller, String>,
    /// The acknowledgements that wait for their transaction's reach, by the number of that call.
    held: BTreeMap<u64, (Caller, String, TransactionsAnswer)>,
}

impl Process {
    /// Call it for each request of a producer.
    pub(in crate::process) fn note_commit(&mut self, question: &Question<Request>, now: Millis) {
        if !self.image().links.is_empty() && matches!(&question.request, Request::End(end) if end.committed) {
            let caller = Caller { asks: question.asks, call: question.call, taken_at: now };
            self.links.commits.asked.insert(caller, question.name.clone());
        }
    }

    fn may_acknowledge(&self, id: &str, reach: Option<&Reach>, now: Millis) -> bool {
        let permits = permits(self.image(), |link| self.links.gate.permits(link));
        Links::of(self.image()).may_acknowledge(id, reach, &permits, self.now(now).at)
    }

    /// Keeps back the acknowledgements that some link would not allow, until their coordinator has said whether it is one of theirs.
    pub(in crate::process) fn check_acknowledgements(&mut self, now: Millis) {
        for (caller, answer) in std::mem::take(&mut self.transactions.answers) {
            if caller.asks == Asks::Acknowledgement {
                self.release_acknowledgement(caller.call, &answer, now);
                continue;
            }
            let is_acknowledged = matches!(&answer, Ok(Response::End(ended)) if ended.error_code == 0);
            let id = self.links.commits.asked.remove(&caller);
            let id = id.filter(|id| is_acknowledged && !self.may_acknowledge(id, None, now));
            match id.and_then(|id| Some((partition_of_name(self.image(), TRANSACTIONS_TOPIC, &id)?, id))) {
                Some((at, id)) => {
                    let own = Caller { asks: Asks::Acknowledgement, call: self.links.number(), taken_at: now };
                    let request = Request::Link(LinkRequest::Reach(id.clone()));
                    self.links.commits.held.insert(own.call, (caller, id, answer));
                    self.ask_partition::<transactions::Coordinator>(own, at, &own_client(), request, now);
                }
                None => self.transactions.answers.push((caller, answer)),
            }
        }
    }

    fn release_acknowledgement(&mut self, call: u64, reach: &TransactionsAnswer, now: Millis) {
        let Some((caller, id, answer)) = self.links.commits.held.remove(&call) else { return };
        let is_allowed = matches!(reach, Ok(Response::Link(Ok(LinkResponse::Reach(reach))))
            if self.may_acknowledge(&id, Some(reach), now));
        let answer = if is_allowed { answer } else { Err(KafkaError::CoordinatorLoadInProgress) };
        self.transactions.answers.push((caller, answer));
    }
}
