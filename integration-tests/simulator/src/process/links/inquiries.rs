//! Leaders ask the coordinators about open transactions that may have lost their markers, and end those that have an outcome. The calls
//! travel like those of links.
//!
//! Never: decides what an answer means.

use super::super::Process;
use super::super::coordinators::values_of;
use super::own_client;
use crate::buggify::Point;
use crate::laws::Laws;
use crate::linked::outside::{LinkOut, LinkRequest, LinkResponse, Return};
use crate::sometimes::Sometimes;
use crate::told::Told;
use crate::wire::{Asks, Caller};
use broker_coordinators::leaderships::leads;
use broker_coordinators::limits::INQUIRY_INTERVAL_MS;
use broker_engine::partition::markers::batch_of;
use broker_replica::input::Acks;
use broker_replica::transactions::Ruling;
use broker_requests::lost_markers::schedule::{Schedule, Unmarked};
use broker_requests::lost_markers::{combined, ruling};
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use std::collections::BTreeMap;
use std::sync::Arc;
use transactions::{Fate, Inquiry};

/// More often than in the product, so that inquiries race with markers.
const EAGER_ROUND_MS: Millis = 400;

#[derive(Debug, Default)]
pub(super) struct Inquiries {
    began_at: Millis,
    schedule: Schedule,
    chosen: Vec<Unmarked>,
    /// The answers of this round, by call. Silence is an empty one.
    answers: BTreeMap<u64, Vec<Fate>>,
    /// The coordinators of groups that are listing their pending offsets, by call, and what they have listed for the next round.
    listing: BTreeMap<u64, TopicPartition>,
    pending: Vec<Unmarked>,
}

impl Inquiries {
    pub(super) fn answered(&mut self, call: u64, fates: Vec<Fate>) {
        self.answers.entry(call).and_modify(|answer| *answer = fates);
    }
}

impl Process {
    pub(in super::super) fn inquire(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let round_ms = if self.is(Point::EagerInquiries) { EAGER_ROUND_MS } else { INQUIRY_INTERVAL_MS };
        let is_due = self.now(now).at >= self.links.inquiries.began_at + round_ms;
        if is_due || !self.links.inquiries.answers.values().any(Vec::is_empty) {
            self.end_inquiry(now, laws)?;
        }
        if is_due && self.lease_runs(now) {
            self.begin_inquiry(now);
        }
        Ok(())
    }

    fn begin_inquiry(&mut self, now: Millis) {
        let (image, began_at) = (self.core.image().clone(), self.now(now).at);
        let (is_eager, inquiries) = (self.is(Point::EagerInquiries), &mut self.links.inquiries);
        inquiries.began_at = began_at;
        let Some(topic) = image.topics.by_name(TRANSACTIONS_TOPIC) else { return };
        let open = self.core.open_transactions().into_iter();
        let records = open.map(|(at, open, is_suspect)| (Unmarked::Records(at, open), is_suspect || is_eager));
        let found = records.chain(inquiries.pending.drain(..).map(|offsets| (offsets, is_eager))).collect();
        inquiries.chosen = inquiries.schedule.choose(found, began_at);
        let all: Arc<[Inquiry]> = inquiries.chosen.iter().map(Unmarked::inquiry).collect();
        for (partition, state) in (0..).zip(topic.partitions.iter()).filter(|_| !all.is_empty()) {
            let at = TopicPartition { topic: topic.id, partition };
            let (call, request) = (self.links.number(), LinkRequest::Inquire(at, state.leader_epoch, all.clone()));
            self.links.inquiries.answers.insert(call, Vec::new());
            self.links.out.extend(state.leader.map(|leader| LinkOut::Call(call, leader, request)));
        }
        for at in self.groups.running.iter().map(|(at, ..)| at).collect::<Vec<_>>() {
            let caller = self.inquirer(now);
            self.links.inquiries.listing.insert(caller.call, at);
            self.ask_partition::<groups::Coordinator>(caller, at, &own_client(), groups::Request::ListPending, now);
        }
    }

    fn end_inquiry(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let chosen = std::mem::take(&mut self.links.inquiries.chosen);
        let answers: Vec<_> = std::mem::take(&mut self.links.inquiries.answers).into_values().collect();
        for (fate, unmarked) in combined(chosen.len(), &answers).into_iter().zip(chosen) {
            let Some(ruling) = ruling(fate) else { continue };
            self.seen.extend((ruling != Ruling::Open).then_some(Sometimes::InquiryFoundOutcome));
            match unmarked {
                Unmarked::Records(at, open) => {
                    let marker = self
                        .core
                        .partition(at)
                        .and_then(|it| it.replica().replacement_marker(&open, ruling == Ruling::Commit))
                        .filter(|_| ruling != Ruling::Open);
                    let values = marker.map(|marker| values_of(&batch_of(&marker, 0))).unwrap_or_default();
                    laws.observe(now, &Told::Asked { at, to: self.setup.id, acks: Acks::None, values: &values })?;
                    self.core.replace_marker(at, &open, ruling, self.now(now));
                }
                Unmarked::Offsets(_, pending) if ruling == Ruling::Open && !pending.is_discarded => {}
                Unmarked::Offsets(at, mut pending) => {
                    if ruling == Ruling::Unknown || pending.is_discarded {
                        let (caller, request) = (self.inquirer(now), groups::Request::DiscardPending(pending.clone()));
                        self.ask_partition::<groups::Coordinator>(caller, at, &own_client(), request, now);
                        pending.is_discarded = true;
                        laws.transactions.offsets_discarded((pending.producer, pending.epoch));
                    }
                    let (caller, request) =
                        (self.inquirer(now), groups::Request::EndPending(pending, ruling == Ruling::Commit));
                    self.ask_partition::<groups::Coordinator>(caller, at, &own_client(), request, now);
                }
            }
        }
        Ok(())
    }

    fn inquirer(&mut self, now: Millis) -> Caller {
        Caller { asks: Asks::Inquiry, call: self.links.number(), taken_at: now }
    }

    pub(super) fn answer_inquiry(
        &mut self,
        from: Return,
        (at, epoch): (TopicPartition, LeaderEpoch),
        all: Arc<[Inquiry]>,
        now: Millis,
    ) {
        if leads(self.image(), self.setup.id, at) == Some(epoch) {
            let (caller, request) = (self.inquirer(now), transactions::Request::Inquire(all));
            self.links.asked.insert(caller.call, from);
            self.ask_partition::<transactions::Coordinator>(caller, at, &own_client(), request, now);
        }
    }

    pub(in super::super) fn take_answers_for_inquiries(&mut self) {
        for (caller, answer) in self.transactions.answers.extract_if(.., |(caller, _)| caller.asks == Asks::Inquiry) {
            if let (Some(to), Ok(transactions::Response::Inquire(fates))) =
                (self.links.asked.remove(&caller.call), answer)
            {
                self.links.respond(to, Ok(LinkResponse::Fates(fates)));
            }
        }
        let Inquiries { listing, pending, .. } = &mut self.links.inquiries;
        for (caller, answer) in self.groups.answers.extract_if(.., |(caller, _)| caller.asks == Asks::Inquiry) {
            if let (Some(at), Ok(groups::Response::ListPending(all))) = (listing.remove(&caller.call), answer) {
                pending.extend(all.into_iter().map(|one| Unmarked::Offsets(at, one)));
            }
        }
    }
}
