//! How a run ends: faults stop, everything heals, and the logs of all replicas are compared.

use super::laws::{Law, Rule, holds, setting};
use super::operator::UNCLEAN_AFTER_MS;
use super::plan::{LEDGER, LOOSE, TABLE};
use super::process::Process;
use super::sometimes::Sometimes;
use super::wire::Event;
use super::world::World;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeSet;

/// How long clients go on writing after the faults, so that writes during the healing are checked as well.
const WRITES_AFTER_MS: Millis = 3_000;
/// How long a healed partition may take to accept a write, and then to replicate it.
const WRITABLE_IN_MS: Millis = 30_000;
/// How long groups may take after that to assign all their partitions: a session timeout and a few rebalances.
const GROUPS_REST_IN_MS: Millis = 30_000;
/// How long the operator's first unclean elections may take.
const ELECTED_IN_MS: Millis = 10_000;

impl World {
    /// Ends a run without a link or a backup, once its faults are over.
    pub(super) fn finish(&mut self) -> Result<(), String> {
        let plan = self.plan.clone();
        self.settling_writes = true;
        self.go(self.now + WRITES_AFTER_MS)?;
        self.drills()?;
        self.settle_workers()?;
        self.settling_writes = false;
        let end = self.healed_at + plan.heal_ms;
        while self.now < plan.until_ms || (self.now < end && (!self.is_settled() || self.awaits_operator())) {
            self.go(self.now + 200)?;
        }
        if self.is_settled() {
            self.release_readers()?;
            self.empty_windows()?;
            self.write_everywhere()?;
            self.settle_groups()?;
            self.try_salvages()?;
            self.rot();
            self.repair_damage()?;
        }
        self.count_balanced();
        self.measures.end(self.now, &mut self.laws.tally);
        self.judge_lost()?;
        self.laws.tally.saw_if(plan.hopeless && self.lost().is_empty(), Sometimes::HopelessRunHealed);
        self.judge()?;
        self.nodes.values().try_for_each(|node| self.laws.judge_strays(node))?;
        self.lose_for_good()
    }

    /// Whether the operator has yet to try an election for a partition without a sound copy. The final checks must not race it.
    fn awaits_operator(&self) -> bool {
        self.now < self.healed_at + UNCLEAN_AFTER_MS + ELECTED_IN_MS
            && self.lost().iter().any(|(_, state)| state.leader.is_none())
    }

    /// Checks that no transaction stays open at a leader, also where its marker was lost.
    fn release_readers(&mut self) -> Result<(), String> {
        let until = self.now + self.plan.heal_ms;
        while let Some((at, _)) = self.partitions().iter().find(|(at, state)| self.holds_readers(*at, state)) {
            if self.has_lost_for_coordinators() {
                break;
            }
            holds(Law::TransactionsEnd, self.now < until, || format!("a transaction stays open in {at}"))?;
            self.go(self.now + 200)?;
        }
        Ok(())
    }

    fn holds_readers(&self, at: TopicPartition, state: &Partition) -> bool {
        let led = state.leader.and_then(|id| self.process(id)?.partition(at));
        self.laws.transactions.are_judged_in(at)
            && led.is_some_and(|led| led.replica().last_stable_offset() < led.replica().high_watermark())
    }

    /// Checks that every partition accepts a write, and waits until all replicas have it.
    fn write_everywhere(&mut self) -> Result<(), String> {
        let internal = |at: &TopicPartition| self.quorum.image.topics.get(at.topic).is_some_and(Topic::is_internal);
        self.due = self.partitions().into_iter().map(|(at, _)| at).filter(|at| !internal(at)).collect();
        let until = self.now + WRITABLE_IN_MS;
        while self.now < until && !self.due.is_empty() {
            self.go(self.now + 100)?;
            self.lost().iter().for_each(|(at, _)| _ = self.due.remove(at));
        }
        let left = std::mem::take(&mut self.due);
        let what = || format!("{left:?} took no write in {WRITABLE_IN_MS} ms; {}", self.unsettled());
        holds(Law::EverythingHeals, left.is_empty(), what)?;
        let until = self.now + WRITABLE_IN_MS;
        while self.now < until && !self.is_settled() {
            self.go(self.now + 100)?;
        }
        Ok(())
    }

    /// Checks that every partition that a group subscribes to gets a reader. Then the members stop sending, so that the logs
    /// can be compared.
    fn settle_groups(&mut self) -> Result<(), String> {
        let until = self.now + GROUPS_REST_IN_MS;
        while self.now < until && !self.unread().is_empty() {
            self.go(self.now + 200)?;
        }
        let unread = self.unread();
        let what = || format!("nobody reads {unread:?}; members:\n  {}", self.describe_members());
        let offsets = self.quorum.image.topics.by_name(OFFSETS_TOPIC).map(|topic| topic.id);
        let is_stuck = self.lost().iter().any(|(at, _)| Some(at.topic) == offsets);
        holds(Law::SilentMembersLeave, unread.is_empty() || is_stuck, what)?;
        self.silence_members();
        let until = self.now + WRITABLE_IN_MS;
        while self.now < until && !self.is_settled() {
            self.go(self.now + 100)?;
        }
        Ok(())
    }

    /// A process has ended cleanly, as it was asked to.
    pub(super) fn stopped(&mut self, id: BrokerId, released: bool) -> Result<(), String> {
        let is_doomed = self.process(id).is_some() && self.doom(id);
        let is_killed = !is_doomed && self.process(id).is_some() && self.kill_midway(id).is_some();
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(process) = node.process.take() else { return Ok(()) };
        let who = process.who();
        self.laws.tally.truncations += process.truncations();
        let clean = process.close(self.now);
        self.laws.tally.saw_if(is_killed && !clean, Sometimes::KilledInStartOrStop);
        node.disk.kill_process();
        (node.frozen_until, node.wakes_at) = (0, Millis::MAX);
        self.trace.note(self.now, Some(id), format_args!("has stopped, released: {released}, cleanly: {clean}"));
        if released {
            self.laws.tally.sometimes(Sometimes::ControlledShutdown);
        }
        self.laws.observe(self.now, &super::told::Told::Ended { who, power: false })?;
        if is_doomed {
            self.laws.tally.saw_if(!clean, Sometimes::PowerFailedInStop);
            self.cut_power(who)?;
        }
        self.gone(id, who.life, true);
        let delay = self.restart_delay();
        self.after(delay, Event::Start(id));
        Ok(())
    }

    /// The partitions that have to heal.
    pub(super) fn partitions(&self) -> Vec<(TopicPartition, Partition)> {
        self.live_partitions(false)
    }

    /// The partitions that have no sound copy left.
    pub(super) fn lost(&self) -> Vec<(TopicPartition, Partition)> {
        self.live_partitions(true)
    }

    /// Whether one of those is needed by coordinators, for their own records or for markers.
    pub(super) fn has_lost_for_coordinators(&self) -> bool {
        self.lost().iter().any(|(at, _)| self.is_for_coordinators(*at))
    }

    pub(super) fn is_for_coordinators(&self, at: TopicPartition) -> bool {
        let is_needed = |topic: &Topic| {
            topic.is_internal() || [LEDGER, TABLE, LOOSE].iter().any(|name| topic.name.starts_with(name))
        };
        self.quorum.image.topics.get(at.topic).is_some_and(is_needed)
    }

    fn live_partitions(&self, lost: bool) -> Vec<(TopicPartition, Partition)> {
        let live = self.quorum.image.topics.iter().filter(|t| t.is_live());
        let numbered = live.flat_map(|t| {
            let at = move |partition| TopicPartition { topic: t.id, partition };
            (0u32..).zip(t.partitions.iter()).map(move |(n, p)| (at(n), p.clone()))
        });
        numbered.filter(|(at, p)| lost == (self.is_for_operators(*at, p) || self.is_destroyed(*at, p))).collect()
    }

    /// Whether a hopeless run has left a partition no member of its ISR or ELR with an undamaged log, and that shows.
    fn is_destroyed(&self, at: TopicPartition, p: &Partition) -> bool {
        let is_hit = |id: &BrokerId| self.nodes.get(id).is_none_or(|node| node.tainted && node.damaged.contains(&at));
        let shows = |leader| self.process(leader).is_some_and(|process| process.is_damaged(at));
        self.plan.hopeless && p.isr.iter().chain(&p.elr).all(is_hit) && p.leader.is_none_or(shows)
    }

    /// Whether only an operator can heal a partition. Disk faults do not spare the last copy of a topic that does not sync, nor the one
    /// that an unclean election or a recovery makes the last.
    /// If that copy is damaged, its leader serves what it can read, and the followers cannot copy past the damage.
    fn is_for_operators(&self, at: TopicPartition, p: &Partition) -> bool {
        let topic = self.quorum.image.topics.get(at.topic);
        let spared = topic.is_some_and(|t| self.plan.topics.iter().any(|plan| plan.name == t.name && plan.is_sync()));
        let spared = spared && !self.was_any_destroyed(&p.replicas);
        let alone = p.leader.filter(|leader| p.isr == [*leader]);
        let process = alone.and_then(|leader| self.nodes.get(&leader)).and_then(|n| n.process.as_ref());
        (!spared || self.laws.has_had_doubted_leader(at)) && process.is_some_and(|process| process.is_damaged(at))
    }

    /// Everybody is back, every partition is led and fully in sync, and nothing is on its way.
    pub(super) fn is_settled(&self) -> bool {
        let level = |(at, p): &(TopicPartition, Partition)| {
            let process = |b: &BrokerId| self.nodes.get(b).and_then(|n| n.process.as_ref());
            let mut ends = p.hosts().map(|b| process(&b).and_then(|p| p.ends(*at)));
            let Some(Some(first)) = ends.next() else { return false };
            first.0 == first.1 && ends.all(|e| e == Some(first))
        };
        // What an unclean election has lost is known only once its winner leads.
        let has_forked = |(at, p): &(TopicPartition, Partition)| {
            let epoch = |leader| Some(self.process(leader)?.image().topics.partition(*at)?.leader_epoch);
            !self.laws.is_in_doubt(*at) || p.leader.is_none_or(|leader| epoch(leader) == Some(p.leader_epoch))
        };
        self.is_healed()
            && self.partitions().iter().chain(&self.lost()).all(has_forked)
            && self.partitions().iter().all(level)
    }

    /// Everybody is back, and every partition is fully in sync, under its full rule and with its leader where it belongs.
    pub(super) fn is_healed(&self) -> bool {
        let image = &self.quorum.image;
        let active = image.brokers.iter().filter(|b| b.is_active()).count();
        let there = self.plan.topics.iter().all(|t| image.topics.by_name(&t.name).is_some());
        let is_whole = |(at, p): &(TopicPartition, Partition)| {
            p.leader.is_some()
                && p.isr.len() == p.replicas.len()
                && p.promoted.is_empty()
                && has_full_rule(image, *at, p)
                && has_wanted_leader(image, *at, p)
        };
        active == self.nodes.len()
            && there
            && image.cluster.lost_dcs.is_empty()
            && self.partitions().iter().all(is_whole)
    }

    pub(super) fn unsettled(&self) -> String {
        let partitions = self.partitions();
        let states: Vec<_> = partitions.iter().map(|(at, p)| format!("{at}: {p:?}")).collect();
        let brokers = self.quorum.image.brokers.iter();
        let brokers: Vec<_> = brokers
            .map(|b| {
                let stands = self.nodes.get(&b.id).and_then(|n| n.process.as_ref()).map(Process::stands);
                let why = if b.is_fenced() { self.quorum.why_fenced(b, self.now) } else { String::new() };
                format!("{} {:?} proved {}, its process {stands:?} {why}", b.id, b.state, b.proved)
            })
            .collect();
        let processes = self.nodes.values().filter_map(|n| n.process.as_ref());
        let replicas: Vec<_> = processes.flat_map(|p| p.describe(self.now)).collect();
        let (states, replicas) = (states.join("\n  "), replicas.join("\n  "));
        let (lost, avoided) = (&self.quorum.image.cluster.lost_dcs, self.avoided());
        let health = &self.health.troubles;
        format!(
            "health: {health:?}, lost: {lost:?}, avoided: {avoided:?}, brokers: {brokers:?}\n  {states}\n  {replicas}"
        )
    }

    /// A partition without a sound copy may have no leader, and a read may report damage. Otherwise its leader must have everything
    /// that was acknowledged.
    pub(super) fn judge_lost(&mut self) -> Result<(), String> {
        for (at, partition) in &self.lost() {
            let Some(leader) = partition.leader else {
                self.laws.tally.sometimes(Sometimes::LostAndKnown);
                continue;
            };
            let Some(process) = self.nodes.get(&leader).and_then(|n| n.process.as_ref()) else { continue };
            let Some(found) = process.partition(*at) else { continue };
            let start = found.log().start_offset();
            let judged = match process.contents(*at) {
                Ok(_) if self.laws.is_compacted(*at) => self.laws.compacted(leader, found).map(drop),
                Ok(contents) => self.laws.settled(*at, start, &[(leader, contents)]),
                Err(text) => Err(text),
            };
            match judged {
                Err(text) if text.contains("damage") => self.laws.tally.sometimes(Sometimes::LostAndKnown),
                judged => judged?,
            }
        }
        Ok(())
    }

    fn judge_compacted(&self, at: TopicPartition, partition: &Partition) -> Result<(), String> {
        let (mut tables, mut start) = (Vec::new(), 0);
        for id in &partition.hosts().collect::<Vec<_>>() {
            let node = self.nodes.get(id);
            let found = node.and_then(|node| node.process.as_ref()).and_then(|process| process.partition(at));
            start = start.max(found.map_or(0, |found| found.log().start_offset()));
            match found.map(|found| self.laws.compacted(*id, found)) {
                // Injected damage for which there is no sound copy. Reporting it is correct.
                Some(Err(text))
                    if node.is_some_and(|node| node.tainted && node.damaged.contains(&at))
                        && text.contains("damage") => {}
                Some(table) => tables.push((*id, table?)),
                None => return Err(format!("broker {id} does not run")),
            }
        }
        tables.iter_mut().for_each(|(_, table)| table.retain(|_, (offset, _)| *offset >= start));
        let differing = tables.windows(2).find(|pair| pair[0].1 != pair[1].1);
        holds(Law::LatestValuesStay, differing.is_none(), || format!("{at}: these tables differ: {differing:?}"))
    }

    pub(super) fn judge(&mut self) -> Result<(), String> {
        if !self.is_settled() {
            return Err(Law::EverythingHeals.broken(format!(
                "not healed after {} ms; {}",
                self.plan.heal_ms,
                self.unsettled()
            )));
        }
        for (at, partition) in &self.partitions() {
            if self.laws.is_compacted(*at) {
                self.judge_compacted(*at, partition)?;
                continue;
            }
            let (mut replicas, mut start) = (Vec::new(), 0);
            for id in &partition.hosts().collect::<Vec<_>>() {
                let node = self.nodes.get(id);
                let process = node.and_then(|n| n.process.as_ref());
                let process = process.ok_or_else(|| format!("broker {id} does not run"))?;
                start = start.max(process.partition(*at).map_or(0, |p| p.log().start_offset()));
                match process.contents(*at) {
                    // Injected damage for which there is no sound copy. Reporting it is correct.
                    Err(text)
                        if node.is_some_and(|n| n.tainted && n.damaged.contains(at)) && text.contains("damage") => {}
                    contents => replicas.push((*id, contents?)),
                }
            }
            for (_, contents) in &mut replicas {
                *contents = contents.split_off(&start);
            }
            self.laws.settled(*at, start, &replicas)?;
        }
        self.laws.transactions.settled(self.has_lost_for_coordinators())?;
        for node in self.nodes.values() {
            self.laws.tally.truncations += node.process.as_ref().map_or(0, Process::truncations);
            let Some(image) = node.process.as_ref().map(|p| p.image()) else { continue };
            self.laws.meets_the_unknown(node.id, image)?;
            let level = image.batch_no == self.quorum.image.batch_no;
            if level && *image != self.quorum.image {
                let what = format!("broker {} has another image than the controllers", node.id);
                return Err(Law::ImageIsTheFold.broken(what));
            }
        }
        Ok(())
    }
}

/// Whether a partition's rule is not degraded, and asks for two data centres if its goal and its replicas call for that.
fn has_full_rule(image: &MetadataImage, at: TopicPartition, partition: &Partition) -> bool {
    let places = image.localities(&partition.replicas);
    let dcs: BTreeSet<_> = places.iter().map(|place| &place.dc).collect();
    let survives_a_site = dcs.iter().all(|lost| places.iter().filter(|place| place.dc != **lost).count() >= 2);
    let is_set = |key| setting(image, at.topic, key);
    let has_goal = matches!(is_set("survive"), Some("auto" | "dc")) && is_set("min.insync.dcs").is_none();
    let rule = Rule::of(image, at);
    partition.protection.degraded.is_none() && (rule.dcs >= 2 || !(has_goal && survives_a_site && rule.replicas >= 2))
}

/// Whether the leader is not demoted and is in the most wanted area, as far as some replica is.
fn has_wanted_leader(image: &MetadataImage, at: TopicPartition, partition: &Partition) -> bool {
    let wanted = setting(image, at.topic, "leader.locality").and_then(|areas| areas.split(',').next());
    let is_there = |id: BrokerId| image.brokers.get(id).zip(wanted).is_some_and(|(b, area)| b.locality.is_within(area));
    let rank = |id: BrokerId| (!image.is_demoted(id), !image.is_demoted(id) && is_there(id));
    partition.leader.map(rank) == partition.replicas.iter().copied().map(rank).max()
}
