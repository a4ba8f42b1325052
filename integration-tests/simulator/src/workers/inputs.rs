//! Transactions that consume as a member of a group (KIP-447). The producer takes the member's id and generation, asks for the group's
//! offset, and commits the next one under them. Any producer may serve any member, so only the group's coordinator keeps them apart.

use super::worker::{News, READ_INDEX, Step};
use crate::laws::Consumer;
use crate::members::Membership;
use crate::plan::{GroupPlan, Plan, Protocol};
use crate::twists::Twist;
use crate::world::World;
use protocol::metadata::names::OFFSETS_TOPIC;

pub(crate) fn add_input_groups(plan: &mut Plan) {
    if plan.load.transactions == 0 {
        return;
    }
    for (name, protocol) in [("in1", Protocol::Classic), ("in2", Protocol::Consumer)] {
        let topics = vec![OFFSETS_TOPIC.to_owned()];
        plan.groups.push(GroupPlan { name: name.to_owned(), protocol, members: 2, topics });
    }
}

impl World {
    /// A member for a producer's next transaction. Each has one transaction at a time.
    pub(super) fn free_member(&mut self, number: u64) -> Option<Membership> {
        if !(self.plan.twists.contains(&Twist::MembersTransact) && self.rng.chance(70)) {
            return None;
        }
        let input = (self.work.all.get(&number)?.reads.1, READ_INDEX);
        let others = || self.work.all.values().filter(|worker| worker.name.worker != number);
        let is_free = |it: &Membership| others().flat_map(|worker| &worker.serves).all(|busy| busy.member != it.member);
        let free: Vec<_> = self.members.feeding(input).filter(is_free).collect();
        let mut chosen = (!free.is_empty()).then(|| self.rng.one_of(&free).clone())?;
        chosen.consumer.began_in = self.epoch_of_group(chosen.member.group);
        Some(chosen)
    }

    /// A producer that gets no offset, or has to begin again, goes on without its member.
    pub(super) fn release_member(&mut self, number: u64, news: News) {
        if let Some(worker) = self.work.all.get_mut(&number)
            && matches!(worker.step, Step::Begin | Step::Position)
            && !matches!(news, News::Position(_))
        {
            worker.serve(None);
        }
    }

    /// Begins the transaction that follows this offset of the group. Its producer and the member may first sleep through a rebalance.
    pub(super) fn consume(&mut self, number: u64, group: usize, offset: i64) -> Result<(), String> {
        self.begin_transaction(number)?;
        let pause = if self.twists(Twist::MembersTransact, 25) { self.rng.between(3_000, 10_000) } else { 0 };
        let Some(worker) = self.work.all.get_mut(&number).filter(|worker| worker.step != Step::Position) else {
            return Ok(());
        };
        worker.acts_at = worker.acts_at.max(self.now + pause);
        if let Some(served) = &worker.serves {
            self.members.sleep_until(served.member, self.now + pause);
        }
        let consumer = worker.serves.as_ref().map(|served| served.consumer).unwrap_or_default();
        let consumer = Consumer { expired_before: self.laws.offsets_expired_before(self.now, group), ..consumer };
        self.laws.transactions.consumes(self.now, worker.name, (group, offset), consumer)
    }
}
