//! The first image of a new incarnation, made from a surviving image when most of the controllers were lost.
//!
//! The survivor may lack the last facts. So all counters skip ahead, or an epoch from a lost fact could be given out again and two leaders
//! could write under it. Every broker begins fenced and has to prove what it kept.
//!
//! How far they skip follows from the number of the incarnation alone, see [`epoch_floor`]. So incarnations that know nothing of each other
//! still use different epochs, and a later generation uses higher ones than every earlier one.

use super::batch::chain;
use super::brokers::BrokerState;
use super::cluster::ClusterImage;
use super::features::Feature;
use super::image::MetadataImage;
use super::names::TRANSACTIONS_TOPIC;
use super::topics::Partition;
use crate::ids::{BatchNo, BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use crate::limits::{EPOCH_FLOOR_MAX, RECOVERY_GAP};
use std::collections::BTreeSet;

/// The number of an incarnation is its generation times this, plus a random part, so that two recoveries of a cluster begin different ones.
const GENERATION: u64 = 1_000_000_000;

/// How an incarnation began. Within a generation, each origin has its own range of numbers and its own epoch floor.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin {
    Recovery = 0,
    /// A failover from the data centre whose name sorts first.
    FirstSiteLost = 1,
    SecondSiteLost = 2,
}

const ORIGINS: u64 = 3;
const NUMBERS_PER_ORIGIN: u64 = GENERATION.div_ceil(ORIGINS);

/// The number of the incarnation that a recovery of `old` begins. `random` makes it unique.
pub fn next_incarnation(old: u64, random: u64) -> u64 {
    next_incarnation_of(Origin::Recovery, old, random)
}

pub(super) fn next_incarnation_of(origin: Origin, old: u64, random: u64) -> u64 {
    let first = (old / GENERATION + 1) * GENERATION + origin as u64 * NUMBERS_PER_ORIGIN;
    first + 1 + random % (NUMBERS_PER_ORIGIN - ORIGINS)
}

/// How far the counters of an incarnation have skipped ahead in all: one [`RECOVERY_GAP`] more than those of the origin before it, and 0
/// in a cluster that was never recovered.
pub fn epoch_floor(incarnation: u64) -> LeaderEpoch {
    let Some(earlier) = (incarnation / GENERATION).checked_sub(1) else { return LeaderEpoch(0) };
    let gaps = earlier * ORIGINS + incarnation % GENERATION / NUMBERS_PER_ORIGIN + 1;
    LeaderEpoch(u32::try_from(gaps * u64::from(RECOVERY_GAP)).unwrap_or(u32::MAX).min(EPOCH_FLOOR_MAX))
}

impl ClusterImage {
    /// Notes when this incarnation began, unless it is known to have lost nothing.
    pub fn date_recovery(&mut self, at_ms: u64) {
        if self.allows(Feature::TransactionOutcomes) && self.lossless_since.is_none() {
            // The clock of the one controller that recovers may be behind.
            let read_ms = self.clock.as_ref().map_or(0, |reading| reading.at_ms.unsigned_abs());
            self.lossy_at_ms = Some(at_ms.max(read_ms));
        }
    }

    /// This incarnation and its known ancestors, without the cluster's first one, which can have no rival.
    pub fn lineage(&self) -> impl Iterator<Item = u64> {
        self.ancestors.iter().copied().chain([self.incarnation]).filter(|incarnation| *incarnation >= GENERATION)
    }

    /// The known ancestors, with the cluster's first incarnation, from which only provably safe failovers have led to this one.
    pub fn lossless_lineage(&self) -> Vec<u64> {
        let is_kept = |ancestor: &u64| self.lossless_since.is_some_and(|since| epoch_floor(*ancestor) >= since);
        std::iter::once(1).chain(self.ancestors.iter().copied()).filter(is_kept).collect()
    }

    /// The incarnation in the lineage that has used the same leader epochs as `other`, for different records.
    pub fn twin_of(&self, other: u64) -> Option<u64> {
        self.lineage().find(|own| are_rivals(*own, other) && epoch_floor(*own) == epoch_floor(other))
    }

    /// Whether `seawall dc failover` has begun the present incarnation.
    pub fn began_with_failover(&self) -> bool {
        self.incarnation >= GENERATION && self.incarnation % GENERATION >= NUMBERS_PER_ORIGIN
    }

    /// The leader epoch of a new partition. Another incarnation may have added a partition with the same number, and only the epochs
    /// tell the two logs apart. Older programs start at 0, and all nodes have to build the same image.
    pub(super) fn first_leader_epoch(&self) -> LeaderEpoch {
        if self.allows(Feature::DataCentreLoss) { epoch_floor(self.incarnation) } else { LeaderEpoch(0) }
    }
}

impl MetadataImage {
    /// Whether a broker that has this epoch on its disk proves that the controllers have gone back. Later incarnations are not judged,
    /// because a recovery may have lost the registration.
    pub fn lacks_registration(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        // A broker that was removed leaves no registration behind.
        let latest = self.brokers.view(broker).registered.unwrap_or(self.cluster.last_broker_epoch);
        self.cluster.incarnation == 1 && epoch > latest
    }

    /// A hash of which brokers host the partitions of `__transaction_state`, and in which incarnation. A broker tells the next incarnation
    /// that of its last image.
    pub fn coordinator_placement(&self) -> u64 {
        self.coordinator_placement_in(epoch_floor(self.cluster.incarnation))
    }

    /// What that hash was at the end of the incarnation with this leader epoch, if no move was lost or has been made since.
    pub fn coordinator_placement_in(&self, epoch: LeaderEpoch) -> u64 {
        let floor = self.cluster.lineage().map(epoch_floor).filter(|floor| *floor <= epoch).max().unwrap_or_default();
        let partitions = self.topics.by_name(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| topic.numbered());
        let hosts = partitions.flat_map(|(at, state)| state.hosts().map(move |host| [at.partition, host.0]));
        let numbers = hosts.collect::<BTreeSet<_>>().into_iter().flatten().chain([floor.0]);
        chain(0, &numbers.flat_map(u32::to_le_bytes).collect::<Vec<_>>())
    }
}

/// Whether a node of incarnation `old` may join `new`. If an incarnation was recovered twice, neither result follows the other.
pub fn follows(new: u64, old: u64) -> bool {
    new / GENERATION > old / GENERATION || (old == 0 && new > 0)
}

/// Whether two recoveries began these incarnations without knowing of each other.
pub fn are_rivals(one: u64, other: u64) -> bool {
    one != other && !follows(one, other) && !follows(other, one)
}

/// A rival that does not answer, and that would have to follow a further incarnation. It displays what that costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SilentRival {
    #[error(
        "the rival incarnation {0} does not answer and would be overruled: it loses its own changes of metadata, and sets its own records aside"
    )]
    Mergeable(u64),
    #[error(
        "the rival incarnation {0} does not answer and has used the same leader epochs: format its brokers again first, since they must not join with their data, and below metadata.version 9 nothing stops them"
    )]
    SameEpochs(u64),
}

impl SilentRival {
    /// The most harmful rival of `ours` among the incarnations that were heard of.
    pub fn among(heard: impl Iterator<Item = u64>, ours: u64) -> Option<Self> {
        let shares_epochs = |theirs: &u64| epoch_floor(*theirs) == epoch_floor(ours);
        let theirs = heard.filter(|theirs| are_rivals(*theirs, ours)).max_by_key(shares_epochs)?;
        Some(if shares_epochs(&theirs) { Self::SameEpochs(theirs) } else { Self::Mergeable(theirs) })
    }
}

/// Nodes that an earlier failover or recovery has left behind, and that do not answer. They may run a rival of which nobody has heard.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "an earlier failover or recovery has left {} behind: if a rival incarnation runs there, it would be overruled, lose its own changes of metadata, and set its own records aside",
    .0.join(", ")
)]
pub struct Absentees(pub Vec<String>);

impl Absentees {
    /// None if all of these nodes answer, and so have said which incarnation they belong to.
    pub fn among(names: &[String], answers: impl Fn(&str) -> bool) -> Option<Self> {
        let silent: Vec<String> = names.iter().filter(|name| !answers(name)).cloned().collect();
        (!silent.is_empty()).then_some(Self(silent))
    }
}

/// Whether a recovery lies between two leader epochs of a partition. Only a recovery makes an epoch jump so far. Half its gap counts,
/// because the earlier incarnation may have gone on with elections of its own.
pub fn is_across_recovery(earlier: LeaderEpoch, later: LeaderEpoch) -> bool {
    later.0.saturating_sub(earlier.0) >= RECOVERY_GAP / 2
}

/// The first image of `incarnation`. `voters`: how many controllers there were, 0 if that is not known.
pub fn begin_again(survivor: &MetadataImage, incarnation: u64, voters: u16) -> MetadataImage {
    let floor = epoch_floor(survivor.cluster.incarnation).0;
    let gap = epoch_floor(incarnation).0.saturating_sub(floor).max(RECOVERY_GAP);
    // A counter is below its floor if an older program made the last recovery, or at an older `metadata.version`.
    let skip = |counter: u32| counter.max(floor).saturating_add(gap);
    let skip_wide = |counter: u64| counter.max(floor.into()) + u64::from(gap);
    let mut image = survivor.clone();
    image.batch_no = BatchNo(skip_wide(survivor.batch_no.0));
    image.chain_hash = chain(survivor.chain_hash, &incarnation.to_le_bytes());
    image.cluster.incarnation = incarnation;
    if survivor.cluster.allows(Feature::Ancestors) {
        image.cluster.ancestors = survivor.cluster.lineage().collect();
    }
    // If the quorum is lost again before all controllers were replaced, the number from the first time counts.
    image.cluster.former_voters = survivor.cluster.former_voters.max(voters);
    image.cluster.last_broker_epoch = BrokerEpoch(skip_wide(survivor.cluster.last_broker_epoch.0));
    image.cluster.lossless_since = None;
    image.backup.end_terms();
    image.mark_links_unchecked();
    for broker in survivor.brokers.iter() {
        image.brokers.update(broker.id, |b| b.state = BrokerState::Fenced);
    }
    for topic in survivor.topics.iter() {
        for (at, old) in topic.numbered() {
            let new = Partition {
                leader_epoch: LeaderEpoch(skip(old.leader_epoch.0)),
                partition_epoch: PartitionEpoch(skip(old.partition_epoch.0)),
                ..old.clone()
            };
            image.topics.set_partition(at, new);
        }
    }
    image
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::snapshot;
    use crate::testing::{FactGen, applied};

    #[test]
    fn a_new_incarnation_follows_the_old_one_and_no_other_recovery_of_it() {
        let (one, other) = (next_incarnation(1, 7), next_incarnation(1, 8));
        assert!(follows(one, 1) && follows(other, 1) && follows(one, 0) && follows(1, 0));
        assert!(!follows(one, other) && !follows(other, one) && !follows(1, one) && !follows(one, one));
        assert!(follows(next_incarnation(one, 7), other), "a recovery after both");
        assert!(next_incarnation(u64::from(u32::MAX), u64::MAX) > u64::from(u32::MAX));
    }

    #[test]
    fn the_floor_rises_with_origin_and_generation_whatever_the_random_part_and_fits_an_i32() {
        for random in [0, NUMBERS_PER_ORIGIN - ORIGINS - 1, NUMBERS_PER_ORIGIN, u64::MAX] {
            let origins = [Origin::Recovery, Origin::FirstSiteLost, Origin::SecondSiteLost];
            let after = |old| origins.map(|origin| epoch_floor(next_incarnation_of(origin, old, random)).0);
            assert_eq!((after(1), after(2 * GENERATION - 1)), ([10_000, 20_000, 30_000], [40_000, 50_000, 60_000]));
        }
        assert_eq!([0, 1, u64::MAX].map(|incarnation| epoch_floor(incarnation).0), [0, 0, EPOCH_FLOOR_MAX]);
    }

    #[test]
    fn the_time_of_a_recovery_is_stored_from_version_9_on() {
        for (metadata_version, expected) in [(8, None), (9, Some(300))] {
            let cluster_id = uuid::Uuid::from_u128(9);
            let cluster = ClusterImage { cluster_id, incarnation: 1, metadata_version, ..ClusterImage::default() };
            let mut first =
                begin_again(&MetadataImage { cluster, ..MetadataImage::default() }, next_incarnation(1, 7), 3);
            first.cluster.date_recovery(300);
            assert_eq!(snapshot::decode(snapshot::encode(&first)).map(|read| read.cluster.lossy_at_ms), Ok(expected));
        }
    }

    #[test]
    fn a_recovery_is_not_dated_before_the_last_reading_of_the_clock() {
        let clock = Some(crate::metadata::time::ClockReading { at_ms: 500, gaps: Vec::new() });
        let cluster = ClusterImage { incarnation: 1, metadata_version: 9, clock, ..ClusterImage::default() };
        let old = MetadataImage { cluster, ..MetadataImage::default() };
        for (at_ms, expected) in [(300, 500), (700, 700)] {
            let mut first = begin_again(&old, next_incarnation(1, 7), 3);
            first.cluster.date_recovery(at_ms);
            assert_eq!(first.cluster.lossy_at_ms, Some(expected));
        }
    }

    #[test]
    fn the_first_image_keeps_what_was_agreed_and_reuses_no_epoch() {
        let old = applied(&MetadataImage::default(), &FactGen::history(7, 400)).0;
        assert!(old.topics.iter().any(|t| !t.partitions.is_empty()) && old.brokers.iter().any(|b| !b.is_fenced()));
        let new = begin_again(&old, next_incarnation(1, 7), 3);
        assert!(new.brokers.iter().all(|b| b.is_fenced()));
        assert!(new.cluster.last_broker_epoch > old.cluster.last_broker_epoch && new.batch_no > old.batch_no);
        for (before, after) in old.topics.iter().zip(new.topics.iter()) {
            assert_eq!((before.id, &before.name, before.state), (after.id, &after.name, after.state));
            for (p, q) in before.partitions.iter().zip(after.partitions.iter()) {
                assert_eq!((&p.replicas, &p.isr, &p.elr, p.leader), (&q.replicas, &q.isr, &q.elr, q.leader));
                assert!(q.leader_epoch.0 >= p.leader_epoch.0 + RECOVERY_GAP && q.partition_epoch > p.partition_epoch);
            }
        }
        assert_eq!(snapshot::decode(snapshot::encode(&new)).as_ref(), Ok(&new), "it can be written and read");
        let again =
            |voters| begin_again(&new, next_incarnation(new.cluster.incarnation, 7), voters).cluster.former_voters;
        assert_eq!((new.cluster.former_voters, again(1), again(0), again(5)), (3, 3, 3, 5));
    }
}
