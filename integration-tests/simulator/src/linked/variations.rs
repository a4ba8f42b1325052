//! The rarer commands, applications and disasters of a link. Each is drawn by itself, and changes no run that lacks it.

use super::Side;
use super::laws::{link_in, linked_partitions};
use super::pair::{Application, Pair};
use super::plan::{Incident, LinkPlan, POSITIONS};
use crate::draw::{durable_topic, stream};
use crate::faults::Fault;
use crate::features::Feature;
use crate::plan::{INPUT, Plan, SLOWEST_LEASE_CLOCK};
use crate::sometimes::Sometimes;
use crate::wire::{Ask, ToBroker};
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::links::v1::CutOffsets;
use serde::{Deserialize, Serialize};

planted::listed! {
    /// Something that a link may have.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Variation {
        /// The operator deletes records of any topic, and the input that the pipelines have read.
        Trims,
        /// The owner refuses to delete what its mirror lacks.
        SparedMirror,
        /// Applications find the owner by the turns that brokers tell them.
        OwnerSearch,
        /// A consumer reads transactions and offsets from any broker of either cluster.
        Reader,
        /// A cluster that goes down takes its controllers with it. Without a backup, the last owner is lost for good.
        RegionLoss,
        /// Fetches are so large that a mirror keeps up, and its backup has to complete a cut under load.
        LargeFetches,
        /// The operator throttles and redirects the link in either cluster, and moves its bound, up to that of the plan.
        Terms,
        /// One producer is a source connector: after each batch of input it writes to a topic with `cut.order=before`.
        Connector,
        /// The operator is slow to resync, and incidents do not wait for that. So failovers are also aimed at fenced owners.
        LateResyncs,
        /// The operator adds and lifts the bound in either cluster, and fails over whether or not it holds.
        Bounds,
        /// A topic leaves the link and joins it again, and the patterns of groups and transactional ids change.
        Patterns,
        /// An owner restarts while the WAN is split, and the operator reopens it.
        Reopening,
        /// While the WAN is split, the owner adds a partition and deletes its first records.
        EarlyOvertaking,
        /// In the end, a link without a backup is deleted under load, and created again.
        Removal,
        /// Authorization is on, and ACLs change in both clusters.
        Rights,
        /// A linked group has members.
        Members,
        /// Pipelines run on beside their successors.
        Predecessors,
        /// A producer has up to five batches in flight.
        Window,
        /// Without a backup, the controllers are lost during or just after a switch, and recovered from metadata that lacks it.
        LostSwitches,
        /// In the end, a link without a backup is throttled below its load, and then has to keep up under a higher throttle.
        /// Throughout, brokers use the shares of a throttle that others leave.
        Throttled,
        /// Without a backup of the west, both clusters begin with the same prefix of producer ids.
        EqualPrefixes,
    }
}

/// How often [`Variation::EqualPrefixes`] is drawn. Seldom, because the others need plans in which the link is accepted at once.
const EQUAL_PREFIXES_PERCENT: u64 = 5;

/// The events which show that a variation did its work.
pub(crate) const VARIED: &[Sometimes] = &[
    Sometimes::OutputTrimmed,
    Sometimes::DeletionWaitedForMirror,
    Sometimes::ApplicationFoundOwner,
    Sometimes::TransactionsReadAtMirror,
    Sometimes::OwnerLostForGood,
    Sometimes::MirrorCutUnderLoad,
];

/// Whether a seed has a variation, of a link or of a backup.
pub(crate) fn is_drawn(seed: u64, variation: impl std::fmt::Debug) -> bool {
    stream(seed, &format!("variation {variation:?}")).chance(40)
}

impl LinkPlan {
    /// Gives the linked topics their share of a feature of core runs.
    pub(crate) fn vary_for(&mut self, feature: Feature) {
        let variation = match feature {
            Feature::Groups => Variation::Members,
            Feature::Transactions => Variation::Predecessors,
            Feature::DeleteRecords => Variation::Trims,
            _ => return,
        };
        if !self.variations.contains(&variation) {
            self.variations.push(variation);
        }
    }
}

/// Slow clocks and the faults of disks also strike a cluster that has only a backup.
pub(crate) fn add_variations(plan: &mut Plan) {
    let seed = plan.seed;
    if let Some(link) = &mut plan.link {
        let has_equal_prefixes =
            link.west.backup.is_none() && stream(seed, "equal prefixes").chance(EQUAL_PREFIXES_PERCENT);
        let has =
            |it: &Variation| if *it == Variation::EqualPrefixes { has_equal_prefixes } else { is_drawn(seed, it) };
        link.variations = Variation::ALL.into_iter().filter(has).collect();
        if link.variations.contains(&Variation::Connector) {
            plan.topics.push(durable_topic(POSITIONS, 1).with(&[("cut.order", "before")]));
        }
        for (variation, incident) in [
            (Variation::Patterns, Incident::AddTopic),
            (Variation::Reopening, Incident::Blackout),
            (Variation::EarlyOvertaking, Incident::Overtake),
        ] {
            if link.variations.contains(&variation) {
                *link.incidents.entry(incident).or_default() += 3;
            }
        }
        if link.variations.contains(&Variation::Rights) {
            super::rights::add_authorization(plan);
        }
    }
    if is_drawn(seed, "slow clocks") {
        let mut rng = stream(seed, "rates");
        for clocks in plan.link.iter_mut().map(|link| &mut link.west.clocks).chain([&mut plan.clocks]) {
            let percent = *rng.one_of(&[0, 50, 100]);
            clocks.fill_with(|| if rng.chance(percent) { SLOWEST_LEASE_CLOCK } else { 1_000 });
        }
    }
    let added = [(Fault::ReadError, 5), (Fault::ReadFlip, 5), (Fault::OldDisk, 20)];
    for faults in plan.link.iter_mut().map(|link| &mut link.west.faults).chain([&mut plan.faults]) {
        faults.extend(added.into_iter().filter(|(fault, _)| is_drawn(seed, fault)));
    }
}

impl Pair {
    pub(super) fn has(&self, variation: Variation) -> bool {
        self.plan.variations.contains(&variation)
    }

    /// Asks the leader to delete records, and does not wait for its answer. `before` gets the high watermark.
    pub(super) fn trim(&mut self, side: Side, at: TopicPartition, before: impl FnOnce(u64) -> u64) -> Option<()> {
        let world = &mut self.worlds[side];
        let leader = world.process(world.quorum.image.topics.partition(at)?.leader?)?;
        let (to, ask) = (leader.who(), Ask::Delete { before: Some(before(leader.ends(at)?.1)), patience: 2_000 });
        world.to_broker(to.id, to.life, 2, ToBroker::Ask { op: 0, at, ask });
        Some(())
    }

    /// Deletes all or most records of a partition that no pipeline reads.
    pub(super) fn trim_any(&mut self) {
        let owner = self.laws.owner();
        let image = &self.worlds[owner].quorum.image;
        let policy = |topic| image.config_value(ConfigResource::Topic(topic), "cleanup.policy");
        let all = linked_partitions(image).filter(|(at, it)| it.name != INPUT && policy(at.topic) != Some("compact"));
        let all: Vec<_> = all.map(|(at, _)| at).collect();
        if let Some(at) = self.rng.shuffled(&all).pop() {
            let kept = *self.rng.one_of(&[0, 5, 20, 60]);
            self.trim(owner, at, |committed| committed.saturating_sub(kept));
        }
    }

    /// Deletes the input that every pipeline has read by the mirror's cut. A failover needs none of it.
    pub(super) fn trim_input(&mut self, cut: &CutOffsets) -> Option<()> {
        let owner = self.laws.owner();
        let topic = self.worlds[owner].quorum.image.topics.by_name(INPUT)?.id;
        let offsets = cut.groups.iter().flat_map(|group| &group.offsets);
        let read: Vec<_> = offsets.filter(|it| it.topic_id == topic_id_bytes(topic)).map(|it| it.offset).collect();
        let before = read.iter().min().filter(|_| read.len() == self.plan.pipelines)?.unsigned_abs();
        self.trim(owner, TopicPartition { topic, partition: 0 }, |_| before)
    }

    /// Whether some broker of the other cluster calls that the owner, in a later turn than the application has heard of from an owner.
    pub(super) fn hears_of_new_owner(&mut self, application: Application, side: Side) -> bool {
        let asked = self.any_broker(side.other()).and_then(|id| self.worlds[side.other()].process(id));
        let link = asked.and_then(|process| link_in(process.image())).filter(|link| link.state.takes_writes());
        let known = self.turns.entry(application).or_default();
        let Some(Link { turn, .. }) = link.filter(|link| link.turn > *known) else { return false };
        *known = *turn;
        self.laws.tally.sometimes(Sometimes::ApplicationFoundOwner);
        true
    }

    pub(super) fn lose_switches(&mut self, side: Side, must_lose_rewind: bool) -> Result<(), String> {
        let rewinds = |image: &MetadataImage| -> u32 {
            linked_partitions(image).map(|(at, _)| image.links.foreign_log(at).rewinds()).sum()
        };
        let present = rewinds(&self.worlds[side].quorum.image);
        let is_wanted = |image: &MetadataImage| !must_lose_rewind || rewinds(image) < present;
        let turn = |pair: &Self| link_in(&pair.worlds[side].quorum.image).map(|link| link.turn);
        let (before, has_backup) = (turn(self), self.worlds.iter().any(|world| world.plan.backup.is_some()));
        if self.worlds[side].faults && !has_backup && self.worlds[side].lose_switches(is_wanted)? {
            let has_lost_switch = turn(self) < before;
            self.laws.tally.sometimes(Sometimes::RecoveryLostLinkChange);
            self.laws.tally.saw_if(has_lost_switch, Sometimes::RecoveryLostSwitch);
        }
        Ok(())
    }

    /// No controller of this cluster runs for so long. One that is frozen already keeps its time, because messages are queued for it.
    pub(super) fn stop_controllers(&mut self, side: Side, lasts: Millis) {
        let (now, world) = (self.now, &mut self.worlds[side]);
        let awake = world.quorum.members.iter_mut().filter(|member| member.frozen_until <= now);
        awake.for_each(|member| member.frozen_until = now + lasts);
        world.depose();
        self.laws.tally.fault("all controllers down");
    }
}
