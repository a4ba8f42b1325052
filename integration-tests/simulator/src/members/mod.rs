//! Members of consumer groups: they join, read, commit, pause, die and leave. What they say and make of the answers is in
//! `member`; here their calls travel to whoever coordinates their group, and the laws are told what they heard.
//!
//! Never: judges. A member has one call at a time, and nothing of a call arrives once it has given up: then its
//! connection is closed.

mod classic;
mod consumer;
mod member;
mod moving;

pub(super) use member::{News, Partition};
pub(super) use moving::MovingMember;

use super::buggify::Point;
use super::laws::Consumer;
use super::plan::GroupPlan;
use super::process::partition_of_name;
use super::sometimes::Sometimes;
use super::told::{MemberName, Told};
use super::twists::Twist;
use super::wire::{Asks, Caller, CoordinatorAnswer, Event, Question, ToBroker};
use super::world::World;
use member::{Call, Member, Purpose};
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::metadata::names::OFFSETS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};

/// Silence after which a coordinator removes a member, ms.
pub(super) const SESSION_MS: i32 = 5_000;
/// How long the others wait for a member that has to join again or to give up partitions, ms.
pub(super) const REBALANCE_MS: i32 = 8_000;

/// Everybody who lives, and what became of the groups so far.
#[derive(Debug, Default)]
pub(super) struct Members {
    all: BTreeMap<u64, Member>,
    begun: u64,
    calls: u64,
    /// The run is over: nobody acts any more.
    are_silent: bool,
    /// The last generation of each group.
    generations: BTreeMap<usize, i32>,
    /// The leader epoch of each group's partition when a commit was last confirmed.
    committed_in: BTreeMap<usize, LeaderEpoch>,
    /// Until when each group gets no new member.
    absent_until: BTreeMap<usize, Millis>,
}

/// What a consumer hands to the producer that commits its offsets.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    pub(super) member: MemberName,
    pub(super) group_id: String,
    pub(super) member_id: String,
    pub(super) generation: i32,
    /// What the laws know it by.
    pub(super) consumer: Consumer,
}

impl Members {
    /// Those who believe that they read this partition for transactions.
    pub(super) fn feeding(&self, partition: Partition) -> impl Iterator<Item = Membership> {
        let readers = self.all.iter().filter(move |(_, it)| it.feeds_transactions && it.reads.contains_key(&partition));
        readers.map(|(number, member)| Membership {
            member: MemberName { group: member.group, number: *number },
            group_id: member.name.clone(),
            member_id: member.id.clone(),
            generation: member.epoch,
            consumer: Consumer { member: (*number, member.epoch), joined_in: member.joined_in, ..Consumer::default() },
        })
    }

    pub(super) fn sleep_until(&mut self, member: MemberName, wakes: Millis) {
        self.all.entry(member.number).and_modify(|member| member.sleeps_until = wakes.max(member.sleeps_until));
    }

    /// Whether somebody still waits for this call.
    pub(super) fn wait_for(&self, member: u64, call: u64) -> bool {
        self.all.get(&member).and_then(|member| member.call.as_ref()).is_some_and(|open| open.number == call)
    }

    fn of(&self, group: usize) -> impl Iterator<Item = (u64, &Member)> {
        let all = self.all.iter().filter(move |(_, member)| member.group == group && !member.is_leaving);
        all.map(|(number, member)| (*number, member))
    }
}

impl World {
    /// Members come and go. After the faults, only those come who are missing.
    pub(super) fn groups(&mut self) -> Result<(), String> {
        let pause = self.rng.between(400, 1_200);
        self.after(pause, Event::Groups);
        for (group, plan) in self.plan.groups.clone().iter().enumerate() {
            if self.faults && self.members.absent_until.get(&group).is_some_and(|until| self.now < *until) {
                continue;
            }
            if self.twists(Twist::ShortExpiry, 3) {
                self.empty_group(group);
                continue;
            }
            let living: Vec<u64> = self.members.of(group).map(|(number, _)| number).collect();
            if (living.len() as u64) < plan.members && (living.is_empty() || self.rng.chance(50)) {
                self.begin_member(group, plan);
            } else if self.faults && self.rng.chance(15) {
                let number = *self.rng.one_of(&living);
                self.disturb(group, number)?;
            }
        }
        Ok(())
    }

    /// All members leave, for a time after which the group's offsets may or may not have expired.
    fn empty_group(&mut self, group: usize) {
        let until = self.now + self.rng.between(1_000, 14_000);
        self.members.absent_until.insert(group, until);
        for member in self.members.all.values_mut().filter(|member| member.group == group) {
            member.is_leaving = true;
        }
        self.trace.note(self.now, None, format_args!("all members leave group {group} until {until} ms"));
    }

    fn begin_member(&mut self, group: usize, plan: &GroupPlan) {
        self.members.begun += 1;
        let number = self.members.begun;
        self.members.all.insert(number, Member::new(group, number, plan));
        self.after(1, Event::Member(number));
    }

    fn disturb(&mut self, group: usize, number: u64) -> Result<(), String> {
        let (kind, pause) = (self.rng.below(4), self.rng.between(500, 9_000));
        let Some(member) = self.members.all.get_mut(&number) else { return Ok(()) };
        let what = match kind {
            0 | 1 => "dies",
            2 => "leaves",
            _ => "sleeps",
        };
        match kind {
            0 | 1 => self.end_member(group, number)?,
            2 => member.is_leaving = true,
            _ => member.sleeps_until = self.now + pause,
        }
        self.trace.note(self.now, None, format_args!("member {number} of group {group} {what}"));
        Ok(())
    }

    fn end_member(&mut self, group: usize, number: u64) -> Result<(), String> {
        self.members.all.remove(&number);
        self.laws.observe(self.now, &Told::MemberEnded { member: MemberName { group, number } })
    }

    /// A member's turn.
    pub(super) fn member(&mut self, number: u64) -> Result<(), String> {
        let now = self.now;
        let Some(member) = self.members.all.get_mut(&number) else { return Ok(()) };
        let next = self.rng.between(50, 250).max(member.sleeps_until.saturating_sub(now));
        let life = |id: BrokerId| self.nodes.get(&id).filter(|node| node.process.is_some()).map(|node| node.life);
        let caller = |call: &Call| Caller { asks: Asks::Member(number), call: call.number, taken_at: 0 };
        let broke = member.call.as_ref().filter(|call| call.to.is_none_or(|(id, then)| life(id) != Some(then)));
        let (broke, waits, sleeps) = (broke.map(caller), member.call.is_some(), member.sleeps_until > now);
        self.after(next, Event::Member(number));
        if let Some(caller) = broke {
            return self.member_hears(caller, None);
        }
        if waits || sleeps { Ok(()) } else { self.speak(number) }
    }

    /// Says what it has to say next.
    fn speak(&mut self, number: u64) -> Result<(), String> {
        let (now, image) = (self.now, &self.quorum.image);
        let Some(member) = self.members.all.get_mut(&number).filter(|_| !self.members.are_silent) else {
            return Ok(());
        };
        let Some((version, request, purpose)) = member.next_request(image, now, &mut self.rng) else {
            return self.tell_reads(number);
        };
        let (group, believed, patience) = (member.group, member.coordinator, purpose.patience_ms());
        let to = believed.or_else(|| self.find_coordinator(group));
        let to = to.and_then(|id| self.nodes.get(&id)).filter(|node| node.process.is_some());
        let to = to.map(|node| (node.id, node.life));
        self.members.calls += 1;
        let (call, epoch) = (self.members.calls, self.epoch_of_group(group));
        if let Some(member) = self.members.all.get_mut(&number) {
            member.coordinator = to.map(|(id, _)| id);
            member.call = Some(Call { number: call, to, asked_at: now, purpose, epoch });
        }
        let asks = Asks::Member(number);
        self.after(patience, Event::MemberHears { caller: Caller { asks, call, taken_at: 0 }, answer: None });
        let lost = self.faults && self.rng.below(1_000) < self.plan.net.loss;
        if let Some((id, life)) = to.filter(|(id, _)| !lost && !self.is_apart(number, *id)) {
            let slow = if Point::SlowClients.is_on(self.plan.buggify) { 60 } else { 6 };
            let delay = self.rng.between(1, slow);
            let client = groups::Client {
                id: format!("m{number}"),
                host: "/10.0.0.1".to_owned(),
                viewer: groups::Viewer::default(),
                sequence: 0,
                connection: None,
                version,
            };
            let name = self.plan.groups[group].name.clone();
            let question = Question { asks, call, name, client, request };
            self.to_broker(id, life, delay, ToBroker::AskGroup(Box::new(question)));
        }
        self.tell_reads(number)
    }

    /// Asks some broker, whose image may be old, who coordinates a group.
    fn find_coordinator(&mut self, group: usize) -> Option<BrokerId> {
        let running: Vec<_> = self.nodes.values().filter_map(|node| node.process.as_ref()).collect();
        if running.is_empty() {
            return None;
        }
        self.rng.one_of(&running).coordinator_of(OFFSETS_TOPIC, &self.plan.groups[group].name)
    }

    /// The leader epoch of a group's partition, as the controllers have it.
    pub(super) fn epoch_of_group(&self, group: usize) -> Option<LeaderEpoch> {
        let at = partition_of_name(&self.quorum.image, OFFSETS_TOPIC, &self.plan.groups[group].name)?;
        self.quorum.image.topics.partition(at).map(|partition| partition.leader_epoch)
    }

    /// A coordinator has answered: the answer travels, and may be lost.
    pub(super) fn coordinator_answered(&mut self, caller: Caller, answer: CoordinatorAnswer) {
        if self.faults && self.rng.below(1_000) < self.plan.net.loss {
            return;
        }
        let slow = if Point::SlowClients.is_on(self.plan.buggify) { 200 } else { 6 };
        let delay = self.rng.between(1, slow);
        self.after(delay, Event::MemberHears { caller, answer: Some(Box::new(answer)) });
    }

    /// A member hears an answer, or gives up waiting for it.
    pub(super) fn member_hears(
        &mut self,
        caller: Caller,
        answer: Option<Box<CoordinatorAnswer>>,
    ) -> Result<(), String> {
        let Asks::Member(number) = caller.asks else { return Ok(()) };
        let now = self.now;
        let Some(member) = self.members.all.get_mut(&number) else { return Ok(()) };
        if member.sleeps_until > now {
            let wakes = member.sleeps_until;
            self.at(wakes, Event::MemberHears { caller, answer });
            return Ok(());
        }
        let Some(call) = member.call.take_if(|call| call.number == caller.call) else { return Ok(()) };
        let (group, asked_at, former_generation) = (member.group, call.asked_at, member.epoch);
        if matches!(call.purpose, Purpose::Farewell) {
            return self.end_member(group, number);
        }
        let news = member.hear(&call.purpose, answer.map(|answer| *answer), &self.quorum.image, now, &mut self.rng);
        let (name, generation, speaks) = (MemberName { group, number }, member.epoch, member.has_to_speak());
        if generation != former_generation {
            member.joined_in = call.epoch;
        }
        self.count_failovers(group, &call, &news);
        match news {
            News::Nothing => {}
            News::Confirmed => {
                let before = self.members.generations.insert(group, generation);
                if before.is_some_and(|before| before < generation) {
                    self.laws.tally.sometimes(Sometimes::GroupRebalanced);
                }
                self.laws.observe(now, &Told::MemberConfirmed { member: name, taken_at: caller.taken_at })?;
            }
            News::Forgotten => self.laws.observe(now, &Told::MemberForgotten { member: name })?,
            News::Committed(offsets) | News::Positions(offsets) => {
                for (partition, offset) in offsets {
                    self.laws.observe(now, &Told::OffsetHeard { group, partition, offset, asked_at })?;
                }
            }
        }
        self.tell_reads(number)?;
        if speaks { self.speak(number) } else { Ok(()) }
    }

    fn count_failovers(&mut self, group: usize, call: &Call, news: &News) {
        let Some(epoch) = self.epoch_of_group(group) else { return };
        if matches!(call.purpose, Purpose::Rebalance) && call.epoch.is_some_and(|then| then < epoch) {
            self.laws.tally.sometimes(Sometimes::FailoverDuringRebalance);
        }
        if matches!(news, News::Committed(_)) {
            self.laws.tally.sometimes(Sometimes::OffsetCommitted);
            let before = self.members.committed_in.insert(group, epoch);
            if before.is_some_and(|before| before < epoch) {
                self.laws.tally.sometimes(Sometimes::CommitAfterFailover);
            }
        }
    }

    /// Tells the laws what a member reads, if that has changed.
    fn tell_reads(&mut self, number: u64) -> Result<(), String> {
        let Some(member) = self.members.all.get_mut(&number) else { return Ok(()) };
        let reads: BTreeSet<Partition> = member.reads.keys().copied().collect();
        let told = (member.epoch, reads);
        if member.told == told {
            return Ok(());
        }
        member.told = told.clone();
        let (name, (generation, partitions)) = (MemberName { group: member.group, number }, told);
        self.laws.observe(self.now, &Told::MemberReads { member: name, generation, partitions: &partitions })
    }

    /// Partitions that nobody reads although somebody should.
    pub(super) fn unread(&self) -> Vec<String> {
        let image = &self.quorum.image;
        let mut unread = Vec::new();
        for (group, plan) in self.plan.groups.iter().enumerate() {
            for topic in plan.topics.iter().filter_map(|name| image.topics.by_name(name)) {
                for index in 0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) {
                    let reads = |(_, member): &(u64, &Member)| member.reads.contains_key(&(topic.id.0, index));
                    if !self.members.of(group).any(|member| reads(&member)) {
                        unread.push(format!("{}/{index} of group {}", topic.name, plan.name));
                    }
                }
            }
        }
        unread
    }

    /// Members say nothing from now on.
    pub(super) fn silence_members(&mut self) {
        self.members.are_silent = true;
    }

    /// What each member believes, for the text of a failure.
    pub(super) fn describe_members(&self) -> String {
        let all = self.members.all.iter().map(|(number, member)| format!("{number}: {member:?}"));
        all.collect::<Vec<_>>().join("\n  ")
    }
}
