//! What the coordinator of links asks of a broker: steps of cuts, surveys, grants, searches, trims and imports.
//!
//! Never: decides what to ask a coordinator or a shard, or what their answers mean.

use super::super::Process;
use super::super::coordinators::Coordinator;
use super::own_client;
use crate::linked::outside::{LinkResponse, Return};
use crate::sometimes::Sometimes;
use crate::wire::{Asks, Caller, CoordinatorAnswer, TransactionsAnswer};
use broker_coordinators::cut_step::{CutStep, Work};
use broker_coordinators::imports::{self, Questions};
use broker_engine::mailbox::survey::topic_ends;
use broker_engine::partition::end_search::EndSearch;
use broker_links::limits::IMAGE_PATIENCE_MS;
use broker_requests::backup_partitions::Which;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LinkId, Millis, TopicPartition};
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::convert::topic_id;
use protocol::rpc::links::link_id;
use protocol::rpc::pb::cuts::v1::{CutRequest, Step};
use protocol::rpc::pb::links::v1::broker_request::Request;
use protocol::rpc::pb::links::v1::{
    BrokerRequest, BrokerResponse, FindNames, Grant, Survey, SurveyResponse, TopicOffsets,
};
use std::collections::BTreeMap;

/// An order that has been accepted.
#[derive(Debug)]
struct Order {
    from: Return,
    response: Result<BrokerResponse, ApiError>,
    step: Option<CutStep>,
    /// Its questions to coordinators that have no answer yet, by call.
    open: BTreeMap<u64, TopicPartition>,
}

#[derive(Debug, Default)]
pub(super) struct Orders {
    /// Orders that wait for the coordinator's image, and until when.
    waiting: Vec<(Return, BrokerRequest, Millis)>,
    running: Vec<Order>,
}

impl Orders {
    pub(super) fn take(&mut self, from: Return, request: BrokerRequest, local: Millis) {
        self.waiting.push((from, request, local + IMAGE_PATIENCE_MS));
    }

    pub(super) fn due(&self) -> Option<Millis> {
        self.waiting.iter().map(|(_, _, until)| *until).min()
    }

    /// The order that has made this call, and the partition that it has asked.
    fn answered(&mut self, call: u64) -> Option<(&mut Order, TopicPartition)> {
        self.running.iter_mut().find_map(|order| order.open.remove(&call).map(|at| (order, at)))
    }
}

impl Order {
    fn imported(&mut self, outcome: Result<(), ApiError>) {
        if let Err(error) = outcome {
            self.response = Err(error);
        }
    }
}

fn offsets(topics: &[TopicOffsets]) -> Result<Vec<(TopicPartition, u64)>, ApiError> {
    let mut all = Vec::new();
    for offsets in topics {
        let topic = topic_id(&offsets.topic_id)?;
        all.extend(
            offsets.partitions.iter().map(|one| (TopicPartition { topic, partition: one.partition }, one.offset)),
        );
    }
    Ok(all)
}

fn refusal((at, code): (TopicPartition, ErrorCode)) -> ApiError {
    ApiError::new(code, format!("partition {at}"))
}

impl Process {
    /// Begins the orders whose image has come, and refuses those that have waited too long for it.
    pub(super) fn run_orders(&mut self, now: Millis) {
        let (batch_no, local) = (self.image().batch_no.0, self.now(now).at);
        let waiting = &mut self.links.orders.waiting;
        let ready: Vec<_> =
            waiting.extract_if(.., |(_, asked, until)| asked.batch_no <= batch_no || *until <= local).collect();
        for (from, request, _) in ready {
            let mut order = Order { from, response: Ok(BrokerResponse::default()), step: None, open: BTreeMap::new() };
            order.response = self.handle_request(&mut order, request, now);
            self.links.orders.running.push(order);
        }
    }

    fn handle_request(
        &mut self,
        order: &mut Order,
        request: BrokerRequest,
        now: Millis,
    ) -> Result<BrokerResponse, ApiError> {
        let (link, image, me) = (link_id(&request.link_id)?, self.core.image().clone(), self.setup.id);
        if image.batch_no.0 < request.batch_no {
            return Err(ApiError::new(ErrorCode::Timeout, format!("broker {me} lacks batch {}", request.batch_no)));
        }
        let (epoch, asked) =
            (request.coordinator_epoch, request.request.expect("the coordinator always asks something"));
        let current = image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
        if current.is_some_and(|current| epoch < current.leader_epoch.0) && !matches!(asked, Request::Cut(_)) {
            return Err(ApiError::new(ErrorCode::StaleCoordinator, format!("epoch {epoch} is over")));
        }
        let mut response = BrokerResponse { batch_no: image.batch_no.0, ..Default::default() };
        match asked {
            Request::Cut(cut) => self.begin_step(order, link, &cut, now)?,
            Request::Survey(survey) => response.survey = Some(self.survey(link, survey, now)),
            Request::Grant(grant) => self.take_grant(link, &grant, now)?,
            Request::FindEnds(wanted) => {
                let searches = offsets(&wanted.from)?.into_iter().map(|(at, from)| EndSearch::new(at, from));
                let mut searches: Vec<_> = searches.collect();
                while !searches.is_empty() {
                    response.ends.extend(self.core.find_ends(&mut searches, self.now(now)).map_err(refusal)?);
                }
            }
            Request::FindNames(wanted) => self.find_names(&wanted)?,
            Request::Trim(trim) => {
                self.core.trim(&offsets(&trim.before)?, trim.turn, self.now(now)).map_err(refusal)?
            }
            Request::ImportOffsets(import) => {
                self.ask_all::<groups::Coordinator>(order, imports::offsets(&image, me, (link, epoch), import)?, now);
            }
            Request::ImportTransactions(import) => {
                self.ask_all::<transactions::Coordinator>(order, imports::transactions(&image, me, link, import)?, now);
            }
        }
        Ok(response)
    }

    /// No application has a name that the operator adds to a link, so only a missing coordinator can keep terms from being taken.
    fn find_names(&mut self, wanted: &FindNames) -> Result<(), ApiError> {
        let has_groups = |number: &u32| self.groups.running.iter().any(|(at, ..)| at.partition == *number);
        let has_ids = |number: &u32| self.transactions.running.iter().any(|(at, ..)| at.partition == *number);
        if !(wanted.group_partitions.iter().all(has_groups) && wanted.transaction_partitions.iter().all(has_ids)) {
            return Err(ApiError::new(ErrorCode::NotCoordinator, "a coordinator is not here"));
        }
        self.seen.push(Sometimes::OwnNamesSearched);
        Ok(())
    }

    fn begin_step(&mut self, order: &mut Order, link: LinkId, cut: &CutRequest, now: Millis) -> Result<(), ApiError> {
        let moment = self.now(now);
        if cut.step() == Step::Ends {
            self.links.gate.took_part(link, cut.id, moment.at);
        }
        let mut step = CutStep::new(self.image(), self.setup.id, cut)?;
        match step.work() {
            Work::Transactions(partitions, question) => {
                let questions = partitions.into_iter().map(|at| (at, question.clone())).collect();
                self.ask_all::<transactions::Coordinator>(order, questions, now);
            }
            Work::Groups(partitions, question) => {
                let questions = partitions.into_iter().map(|at| (at, question.clone())).collect();
                self.ask_all::<groups::Coordinator>(order, questions, now);
            }
            Work::Survey(link) => step.ends_read(topic_ends(&[self.core.led_logs(link, moment)])),
            Work::OrderedEnds(order) => step.ends_read(self.core.ends(Which::Ordered(order), moment)),
            Work::Ends => step.ends_read(self.core.ends(Which::Backed, moment)),
        }
        order.step = Some(step);
        Ok(())
    }

    fn ask_all<D: Coordinator>(&mut self, order: &mut Order, questions: Questions<D::Request>, now: Millis) {
        for (at, question) in questions {
            let caller = Caller { asks: Asks::Link, call: self.links.number(), taken_at: now };
            order.open.insert(caller.call, at);
            self.ask_partition::<D>(caller, at, &own_client(), question, now);
        }
    }

    fn survey(&self, link: LinkId, wanted: Survey, now: Millis) -> SurveyResponse {
        let mut survey = SurveyResponse {
            permit_turn: self.links.gate.permit(link).map(|permit| permit.turn),
            is_short_of_room: self.links.is_short_of_room,
            topics: if wanted.with_partitions { self.core.survey(link, self.now(now)) } else { Vec::new() },
            ..Default::default()
        };
        self.links.copying.planner.add_to(link, &mut survey, self.now(now).at);
        survey
    }

    fn take_grant(&mut self, link: LinkId, grant: &Grant, now: Millis) -> Result<(), ApiError> {
        self.links.gate.retain(self.core.image());
        let permit = self.links.gate.grant(link, grant);
        self.core.io.permits.insert(link, permit);
        self.core.keep(link, &offsets(&grant.keep)?);
        if self.links.takes_throttle_grants {
            let (local, mut own) = (self.now(now).at, SurveyResponse::default());
            self.links.copying.planner.add_to(link, &mut own, local);
            let is_more =
                grant.throttle.is_some_and(|it| it.share == own.throttle_share && it.bytes_per_second > it.share);
            self.seen.extend((own.is_throttled && is_more).then_some(Sometimes::ThrottleBorrowed));
            self.links.copying.planner.grant_throttle(link, grant.throttle, local);
        }
        Ok(())
    }

    /// Takes the answers of this broker's coordinators, and responds to the orders that are complete.
    pub(super) fn take_answers_for_orders(&mut self) {
        let is_own = |(caller, _): &mut (Caller, CoordinatorAnswer)| caller.asks == Asks::Link;
        for (caller, answer) in self.groups.answers.extract_if(.., is_own) {
            let Some((order, at)) = self.links.orders.answered(caller.call) else { continue };
            match &mut order.step {
                Some(step) => step.groups_answered(at, answer),
                None => order.imported(imports::offsets_answered(at, answer)),
            }
        }
        let is_own = |(caller, _): &mut (Caller, TransactionsAnswer)| caller.asks == Asks::Link;
        for (caller, answer) in self.transactions.answers.extract_if(.., is_own) {
            let Some((order, at)) = self.links.orders.answered(caller.call) else { continue };
            match &mut order.step {
                Some(step) => step.transactions_answered(at, answer),
                None => order.imported(imports::transactions_answered(at, answer)),
            }
        }
        let complete: Vec<_> = self.links.orders.running.extract_if(.., |order| order.open.is_empty()).collect();
        for Order { from, response, step, .. } in complete {
            let cut = step.map(|step| step.finish(self.image())).transpose();
            let response = cut.and_then(|cut| Ok(BrokerResponse { cut, ..response? }));
            self.links.respond(from, response.map(LinkResponse::Broker));
        }
    }
}
