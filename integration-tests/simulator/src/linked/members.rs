//! A linked group with members, which follow the owner and commit outside of transactions. A switchover has to keep them and their
//! offsets, and a failover the offsets from before its RPO.

use super::Side;
use super::pair::{Application, Pair, PairEvent};
use crate::laws::{Law, holds};
use crate::members::{MovingMember, News, Partition, SESSION_MS};
use crate::plan::{GroupPlan, LEDGER, Protocol};
use crate::sometimes::Sometimes;
use crate::wire::Heard;
use crate::workers::worker::Says;
use protocol::ids::{Millis, TopicId, TopicPartition};

pub(super) const GROUP: &str = "readers";
const MEMBERS: usize = 2;
/// No coordinator may remove a member that it has heard from within this time, even if its clock is fast.
const SAFE_MS: Millis = SESSION_MS.unsigned_abs() as Millis * 95 / 100;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) client: MovingMember,
    side: Side,
    /// When it sent its last request, and in which era, if that went to the owner.
    asked: Option<(Millis, usize)>,
    /// The same for the last request that confirmed its membership.
    confirmed: Option<(Millis, usize)>,
    /// It had been silent for a session before that.
    was_silent: bool,
    pub(super) committed_at: Millis,
}

fn place((topic, index): Partition) -> TopicPartition {
    TopicPartition { topic: TopicId(topic), partition: index.unsigned_abs() }
}

impl Pair {
    pub(super) fn start_members(&mut self) {
        let protocol = *self.rng.one_of(&[Protocol::Classic, Protocol::Consumer]);
        let plan =
            GroupPlan { name: GROUP.to_owned(), protocol, members: MEMBERS as u64, topics: vec![LEDGER.to_owned()] };
        for number in 0..MEMBERS {
            let (client, side) = (MovingMember::new(number as u64, &plan), Side::East);
            self.members.push(Member {
                client,
                side,
                asked: None,
                confirmed: None,
                was_silent: false,
                committed_at: 0,
            });
            self.after(1_500, PairEvent::Turn(Application::Member(number)));
        }
    }

    pub(super) fn member_speaks(&mut self, number: usize) {
        let application = Application::Member(number);
        if self.is_quiet {
            return self.after(500, PairEvent::Turn(application));
        }
        let side = self.followed(application, self.members[number].side, 3);
        let (world, member) = (&self.worlds[side], &mut self.members[number]);
        let image = &world.quorum.image;
        let readable = |partition| {
            let at = place(partition);
            let leader = image.topics.partition(at).and_then(|state| world.process(state.leader?));
            let is_open = image.links.of_topic(at.topic).is_none_or(|link| link.state.takes_writes());
            let foreign = image.links.foreign_log(at);
            let leader =
                leader.filter(|it| is_open && !foreign.is_waiting && it.image().links.foreign_log(at) == foreign);
            leader.and_then(|leader| leader.ends(at)).map_or(0, |(_, committed)| committed.cast_signed())
        };
        (member.side, member.asked) = (side, self.laws.era_if_owner(side).map(|era| (self.now, era)));
        match member.client.next_request(image, self.now, &mut self.rng, readable) {
            Some((version, request)) => self.say(application, (side, GROUP.to_owned()), Says::Group(version, request)),
            None => self.after(200, PairEvent::Turn(application)),
        }
    }

    /// A failover forgets the members, and so does an owner that takes its link back.
    pub(super) fn let_members_rejoin(&mut self) {
        self.members.iter_mut().for_each(|member| member.confirmed = None);
    }

    pub(super) fn member_hears(&mut self, number: usize, heard: Option<Heard>) -> Result<(), String> {
        let (application, pause) = (Application::Member(number), self.rng.between(20, 200));
        self.after(pause, PairEvent::Turn(application));
        let (now, member) = (self.now, &mut self.members[number]);
        let (side, answer) = (member.side, if let Some(Heard::Group(answer)) = heard { Some(answer) } else { None });
        let asked = member.asked.filter(|(_, era)| !self.laws.has_failed_over_since(*era));
        let known = member.confirmed.filter(|(at, era)| now < at + SAFE_MS && !self.laws.has_failed_over_since(*era));
        match (member.client.hear(answer, &self.worlds[side].quorum.image, now, &mut self.rng), asked) {
            (None, _) => self.members[number].side = self.followed(application, side, 50),
            (Some(News::Confirmed), _) => {
                let has_moved = known.zip(asked).is_some_and(|(known, asked)| known.1 < asked.1);
                self.laws.tally.saw_if(has_moved, Sometimes::MemberOutlivedSwitchover);
                (member.confirmed, member.was_silent) = (asked, known.is_none());
            }
            (Some(News::Forgotten), _) => {
                let what = || format!("{side} has forgotten {member:?}");
                holds(Law::MembersAreRemembered, known.is_none() || member.was_silent, what)?;
                member.confirmed = None;
            }
            (Some(News::Committed(offsets)), Some((_, era))) => {
                member.committed_at = now;
                offsets.into_iter().for_each(|(at, offset)| self.laws.offset_committed(place(at), offset, (now, era)));
            }
            (Some(News::Positions(offsets)), Some(asked)) => {
                for (at, offset) in offsets {
                    self.laws.judge_position(side, place(at), offset, asked)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
