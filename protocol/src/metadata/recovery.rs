//! The first image of a new incarnation, made from a surviving image when most of the controllers were lost.
//!
//! The survivor may lack the last facts. So all counters skip ahead, or an epoch from a lost fact could be given out again and two leaders
//! could write under it. Every broker begins fenced and has to prove what it kept.

use super::batch::chain;
use super::brokers::BrokerState;
use super::image::MetadataImage;
use super::topics::Partition;
use crate::ids::{BatchNo, BrokerEpoch, LeaderEpoch, PartitionEpoch};
use crate::limits::RECOVERY_GAP;

/// The number of an incarnation is its generation times this, plus a random part, so that two recoveries of a cluster begin different ones.
const GENERATION: u64 = 1_000_000_000;

/// The number of the incarnation that a recovery of `old` begins. `random` makes it unique.
pub fn next_incarnation(old: u64, random: u64) -> u64 {
    (old / GENERATION + 1) * GENERATION + 1 + random % (GENERATION - 1)
}

/// Whether a node of incarnation `old` may join `new`. If an incarnation was recovered twice, neither result follows the other.
pub fn follows(new: u64, old: u64) -> bool {
    new / GENERATION > old / GENERATION || (old == 0 && new > 0)
}

/// Whether two recoveries began these incarnations without knowing of each other.
pub fn are_rivals(one: u64, other: u64) -> bool {
    one != other && !follows(one, other) && !follows(other, one)
}

/// Whether a recovery lies between two leader epochs of a partition. Only a recovery makes an epoch jump so far. Half its gap counts,
/// because the earlier incarnation may have gone on with elections of its own.
pub fn is_across_recovery(earlier: LeaderEpoch, later: LeaderEpoch) -> bool {
    later.0.saturating_sub(earlier.0) >= RECOVERY_GAP / 2
}

/// The first image of `incarnation`. `voters`: how many controllers there were, 0 if that is not known.
pub fn begin_again(survivor: &MetadataImage, incarnation: u64, voters: u16) -> MetadataImage {
    begin_after_gap(survivor, incarnation, voters, RECOVERY_GAP)
}

/// Like [`begin_again`], with all counters skipping ahead by `gap`.
pub(super) fn begin_after_gap(survivor: &MetadataImage, incarnation: u64, voters: u16, gap: u32) -> MetadataImage {
    let mut image = survivor.clone();
    image.batch_no = BatchNo(survivor.batch_no.0 + u64::from(gap));
    image.chain_hash = chain(survivor.chain_hash, &incarnation.to_le_bytes());
    image.cluster.incarnation = incarnation;
    // If the quorum is lost again before all controllers were replaced, the number from the first time counts.
    image.cluster.former_voters = survivor.cluster.former_voters.max(voters);
    image.cluster.last_broker_epoch = BrokerEpoch(survivor.cluster.last_broker_epoch.0 + u64::from(gap));
    for broker in survivor.brokers.iter() {
        image.brokers.update(broker.id, |b| b.state = BrokerState::Fenced);
    }
    for topic in survivor.topics.iter() {
        for (at, old) in topic.numbered() {
            let new = Partition {
                leader_epoch: LeaderEpoch(old.leader_epoch.0.saturating_add(gap)),
                partition_epoch: PartitionEpoch(old.partition_epoch.0.saturating_add(gap)),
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
