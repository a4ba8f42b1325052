//! Producer ids that differ between clusters, so that a mirror never takes a new batch for the retry of a foreign one.
//!
//! An id is `((prefix << 20) + broker epoch) << 32`, plus a counter of 32 bits. Below [`Feature::ClusterLinks`] the prefix is 0. The
//! broker epoch is added, and never cut to 20 bits: recoveries make it jump, and it then carries into the prefix. Prefix and epoch only
//! rise, so no process gets the ids of an earlier one.
//!
//! A leader cannot tell two running producers with one id apart, and an id can be held long before it occurs in any batch. So clusters
//! compare the prefixes that they have had or heard of, and do not look at their logs.
//!
//! A cluster that is formed again with its old id goes through the same prefixes and broker epochs. So a prefix belongs to an id and a
//! [`ClusterImage::life`].

use super::batch::chain;
use super::cluster::ClusterImage;
use super::features::Feature;
use super::legality::{Verdict, ensure};
use super::record::KnownPrefix;
use crate::cluster_id::{kafka_form, parse};
use crate::ids::BrokerEpoch;
use crate::limits::{DERIVED_PREFIX_MAX, KNOWN_PREFIXES_MAX, PREFIX_STEP_MAX, PRODUCER_PREFIX_MAX};
use std::collections::BTreeSet;
use std::iter::successors;

/// The bits between the prefix and the counter.
const EPOCH_BITS: u32 = 20;
const COUNTER_BITS: u32 = 32;
/// What stands in place of the id of a cluster that is not known. It is stored, and no id has spaces.
const UNKNOWN_CLUSTER: &str = "an unknown one in the backup of";
/// What stands between the id of a cluster and its life. It is stored too.
const IN_LIFE: &str = " in life ";

impl KnownPrefix {
    /// The `cluster` of a prefix, from its id as Kafka clients see it. A program that knows no lives stores it and passes it on whole.
    pub fn cluster_name(id: &str, life: u64) -> String {
        if life == 0 { id.to_owned() } else { format!("{id}{IN_LIFE}{life:016x}") }
    }

    /// The `cluster` of a prefix that occurs only in the batches of a backup. It names the backed-up cluster, so that the unknown ones of
    /// two backups do not pass for one.
    pub fn unknown_cluster(backed_up: &str) -> String {
        format!("{UNKNOWN_CLUSTER} {backed_up}")
    }

    /// The `cluster` without its life.
    pub fn cluster_id(&self) -> &str {
        self.cluster.split_once(IN_LIFE).map_or(self.cluster.as_str(), |(id, _)| id)
    }

    /// Whether they are of two clusters with the same id.
    pub fn is_of_namesake(&self, other: &Self) -> bool {
        self.cluster != other.cluster && self.cluster_id() == other.cluster_id()
    }

    /// Every prefix that the cluster may have had before this one. The first follows from its id, and they only rise.
    pub fn earlier_ones(&self) -> impl Iterator<Item = Self> {
        let first = parse(self.cluster_id()).map_or(self.prefix, |cluster_id| {
            ClusterImage { cluster_id, ..ClusterImage::default() }.derived(0, DERIVED_PREFIX_MAX)
        });
        (first..self.prefix).map(move |prefix| Self { cluster: self.cluster.clone(), prefix })
    }

    /// What a message about a clash has to add after the names of the two clusters.
    pub fn caveat(&self, other: &Self) -> &'static str {
        let is_unknown = [self, other].iter().any(|one| one.cluster.starts_with(UNKNOWN_CLUSTER));
        if is_unknown {
            " (unless they are the same)"
        } else if self.is_of_namesake(other) {
            " (one was rebuilt with the id of the other)"
        } else {
            ""
        }
    }
}

impl ClusterImage {
    /// The prefix of a producer id. None for a batch without a producer.
    pub fn prefix_of(producer_id: i64) -> Option<u32> {
        u32::try_from(producer_id >> (EPOCH_BITS + COUNTER_BITS)).ok()
    }

    /// The highest 11 bits of the producer ids that a newly registered broker gives out. 0 below [`Feature::ClusterLinks`], as in Kafka.
    pub fn producer_prefix(&self) -> u16 {
        if !self.allows(Feature::ClusterLinks) {
            return 0;
        }
        let carried = u16::try_from(self.last_broker_epoch.0 >> EPOCH_BITS).unwrap_or(u16::MAX);
        self.base_prefix().saturating_add(carried).min(PRODUCER_PREFIX_MAX)
    }

    /// The prefix before broker epochs carry into it.
    pub(super) fn base_prefix(&self) -> u16 {
        if !self.allows(Feature::ClusterLinks) {
            return 0;
        }
        self.chosen_prefix.unwrap_or_else(|| self.derived(0, DERIVED_PREFIX_MAX))
    }

    /// The prefixes that this cluster goes through, from `first` on. The steps depend on the cluster, so that two which both move end up
    /// apart.
    fn row_from(&self, first: u16) -> impl Iterator<Item = u16> {
        successors(Some(first), |prefix| prefix.checked_add(self.derived((*prefix).into(), PREFIX_STEP_MAX)))
    }

    /// The prefix to choose if a peer has the same. It skips those that are known to be in use. None: there is no higher one.
    pub fn next_prefix(&self) -> Option<u16> {
        let carried = self.producer_prefix() - self.base_prefix();
        let mut higher =
            self.row_from(self.base_prefix()).skip(1).take_while(|base| base + carried <= PRODUCER_PREFIX_MAX);
        higher.find(|base| self.known_prefixes.iter().all(|known| known.prefix != base + carried))
    }

    /// The prefixes that producers here may have besides the present one: those that the cluster has learned, and those that it has
    /// passed. The latter follow from its id, so it knows them whichever release it ran then. Nothing says which of them it has
    /// skipped, or when broker epochs carried into them, so it names all that it may have had.
    pub fn other_prefixes(&self) -> BTreeSet<KnownPrefix> {
        let passed =
            self.row_from(self.derived(0, DERIVED_PREFIX_MAX)).take_while(|prefix| *prefix < self.base_prefix());
        let (present, carried) = (self.producer_prefix(), self.producer_prefix() - self.base_prefix());
        let former = passed
            .chain([self.base_prefix()])
            .flat_map(|base| base..=base + carried)
            .filter(|prefix| *prefix < present);
        former.map(|prefix| self.own(prefix)).chain(self.known_prefixes.iter().cloned()).collect()
    }

    /// Every prefix that producers here may have.
    pub fn all_prefixes(&self) -> BTreeSet<KnownPrefix> {
        self.other_prefixes().into_iter().chain([self.present_prefix()]).collect()
    }

    /// Two clusters with one prefix, whose producers would meet if those with the prefixes `theirs` came here. Two that both sides know
    /// have met before. Namesakes come last, because their clash is often harmless and must not hide another.
    pub fn clash_with(&self, theirs: &[KnownPrefix]) -> Option<(KnownPrefix, KnownPrefix)> {
        let ours = self.all_prefixes();
        let clashes = |here: &KnownPrefix, there: &KnownPrefix| {
            here.prefix == there.prefix
                && here.cluster != there.cluster
                && !(theirs.contains(here) && ours.contains(there))
        };
        let pairs = ours.iter().flat_map(|here| theirs.iter().map(move |there| (here, there)));
        let clashing = pairs.filter(|&(here, there)| clashes(here, there));
        let (here, there) = clashing.min_by_key(|&(here, there)| here.is_of_namesake(there))?;
        Some((here.clone(), there.clone()))
    }

    /// [`Self::producer_prefix`], as other clusters remember it.
    pub fn present_prefix(&self) -> KnownPrefix {
        self.own(self.producer_prefix())
    }

    fn own(&self, prefix: u16) -> KnownPrefix {
        KnownPrefix { cluster: KnownPrefix::cluster_name(&kafka_form(self.cluster_id), self.life), prefix }
    }

    /// Those of `named` that this cluster has yet to remember, and has room for.
    pub fn prefixes_to_learn(&self, named: impl IntoIterator<Item = KnownPrefix>) -> Vec<KnownPrefix> {
        let room = if self.allows(Feature::KnownPrefixes) { KNOWN_PREFIXES_MAX - self.known_prefixes.len() } else { 0 };
        let new: BTreeSet<_> = named.into_iter().filter(|one| !self.known_prefixes.contains(one)).collect();
        new.into_iter().take(room).collect()
    }

    pub(super) fn check_learned(&self, new: &KnownPrefix) -> Verdict {
        let has_room = self.known_prefixes.len() < KNOWN_PREFIXES_MAX;
        ensure(has_room && !self.known_prefixes.contains(new), || format!("{new:?} twice, or beyond the limit"))
    }

    /// A number from 1 to `max` that follows from the cluster's id.
    fn derived(&self, salt: u64, max: u16) -> u16 {
        // The low bits of FNV-1a depend only on the low bits of its input.
        let hash = chain(salt, self.cluster_id.as_bytes());
        1 + u16::try_from((hash ^ (hash >> 32)) % u64::from(max)).expect("it is below a u16")
    }

    /// The first of the 2^32 producer ids of the process with this broker epoch. None: ids would be negative, or the process is so much
    /// older than others that a higher prefix could lead it into their ids.
    pub fn first_producer_id(&self, epoch: BrokerEpoch) -> Option<i64> {
        let prefix = u64::from(self.base_prefix());
        if prefix > 0 && self.last_broker_epoch.0.saturating_sub(epoch.0) >> EPOCH_BITS > 0 {
            return None;
        }
        let block = epoch.0.checked_add(prefix << EPOCH_BITS)?;
        i64::try_from(block).ok()?.checked_mul(1 << COUNTER_BITS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BatchNo;
    use crate::limits::{PEER_CLUSTER_BYTES_MAX, TENURES_KEPT};
    use crate::metadata::backup::Tenure;
    use crate::metadata::draft::Fold;
    use crate::metadata::image::MetadataImage;
    use crate::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX};
    use crate::metadata::{recovery, snapshot};
    use uuid::Uuid;

    fn cluster(id: u128, metadata_version: u16) -> ClusterImage {
        ClusterImage { cluster_id: Uuid::from_u128(id), incarnation: 1, metadata_version, ..ClusterImage::default() }
    }

    #[test]
    fn prefixes_have_11_bits_are_never_0_and_spread_over_clusters() {
        let prefixes: BTreeSet<u16> = (1..=500).map(|id| cluster(id, METADATA_VERSION_MAX).producer_prefix()).collect();
        assert!(prefixes.len() > 350, "{}", prefixes.len());
        assert!(prefixes.iter().all(|prefix| (1..=DERIVED_PREFIX_MAX).contains(prefix)));
        let old = cluster(1, Feature::ClusterLinks.since() - 1);
        assert_eq!((old.producer_prefix(), old.first_producer_id(BrokerEpoch(7))), (0, Some(7 << 32)));
    }

    #[test]
    fn no_id_returns_across_the_upgrade_other_prefixes_and_epochs_beyond_20_bits() {
        let mut image = cluster(1, Feature::ClusterLinks.since() - 1);
        let mut last = 0;
        for round in 0..40 {
            // A whole multiple of 2^20 would give the same ids again if the epoch were cut off.
            image.last_broker_epoch.0 += if round % 2 == 0 { 1 << EPOCH_BITS } else { 1 };
            match round {
                10 => image.metadata_version = METADATA_VERSION_MAX,
                20 | 30 => image.chosen_prefix = image.next_prefix(),
                _ => {}
            }
            let first = image.first_producer_id(image.last_broker_epoch).expect("there are ids left");
            assert!(first > last, "round {round}");
            assert!(round < 10 || first >> 52 == i64::from(image.producer_prefix()), "round {round}");
            last = first + i64::from(u32::MAX);
        }
        assert_eq!(image.first_producer_id(BrokerEpoch(1)), None, "its ids could be those of a later process");
    }

    #[test]
    fn a_prefix_is_learned_once_and_only_while_there_is_room() {
        let named =
            || [1, 1].into_iter().chain(1..=2_000).map(|prefix| KnownPrefix { cluster: "a".to_owned(), prefix });
        assert!(cluster(1, Feature::KnownPrefixes.since() - 1).prefixes_to_learn(named()).is_empty());
        let mut image = cluster(1, METADATA_VERSION_MAX);
        for new in image.prefixes_to_learn(named()) {
            image.check_learned(&new).expect("it is new, and fits");
            image.known_prefixes.push(new);
        }
        assert_eq!((image.known_prefixes.len(), image.prefixes_to_learn(named()).len()), (KNOWN_PREFIXES_MAX, 0));
    }

    #[test]
    fn a_cluster_does_not_move_to_a_prefix_that_it_knows_to_be_in_use() {
        let mut image = cluster(1, METADATA_VERSION_MAX);
        let taken = image.next_prefix().expect("there is a higher one");
        image.known_prefixes.push(KnownPrefix { cluster: "a".to_owned(), prefix: taken });
        assert!(image.next_prefix() > Some(taken));
    }

    #[test]
    fn a_prefix_that_broker_epochs_have_carried_the_cluster_out_of_is_still_named() {
        let mut image = cluster(1, METADATA_VERSION_MAX);
        let first = image.own(image.producer_prefix());
        assert!(image.other_prefixes().is_empty());
        image.last_broker_epoch = BrokerEpoch(1 << EPOCH_BITS);
        assert_eq!(image.other_prefixes(), BTreeSet::from([first]));
    }

    #[test]
    fn the_stored_name_of_a_cluster_has_its_life_and_fits_the_limit() {
        let id = "ASNFZ4mrze8BI0VniavN7w";
        let [old, new] = [0, 1_234].map(|life| KnownPrefix { cluster: KnownPrefix::cluster_name(id, life), prefix: 7 });
        assert_eq!(
            [old.cluster.as_str(), new.cluster.as_str()],
            [id, "ASNFZ4mrze8BI0VniavN7w in life 00000000000004d2"]
        );
        assert!(new.cluster.len() <= PEER_CLUSTER_BYTES_MAX);
        assert!(new.is_of_namesake(&old) && !new.is_of_namesake(&new));
    }

    #[test]
    fn a_clash_with_a_namesake_hides_no_other() {
        let old = cluster(1, METADATA_VERSION_MAX);
        let rebuilt = ClusterImage { life: 1, ..old.clone() };
        let stranger = KnownPrefix { cluster: "far".to_owned(), prefix: old.producer_prefix() };
        let found = rebuilt.clash_with(&[old.present_prefix(), stranger.clone()]);
        assert_eq!(found, Some((rebuilt.present_prefix(), stranger)));
    }

    #[test]
    fn a_life_outlasts_its_tenure_a_recovery_and_a_snapshot_and_an_upgrade_gives_none() {
        for (first_marked, life) in [(0, 7), (1, 0)] {
            let (mut image, cluster_id) = (MetadataImage::default(), Uuid::from_u128(1));
            let formed = ClusterFormed { cluster_id, incarnation: 1, metadata_version: METADATA_VERSION_MAX };
            image.fold(&Fact::ClusterFormed(formed));
            for after in (first_marked..).take(TENURES_KEPT + 1) {
                image.fold(&Fact::TenureBegan(Tenure { id: 7 + after, after: BatchNo(after) }));
            }
            let recovered = recovery::begin_again(&image, recovery::next_incarnation(1, 5), 3);
            let stored = snapshot::encode(&recovered).concat();
            assert_eq!(snapshot::decode([&stored]).expect("it was just written").cluster.life, life);
        }
    }

    #[test]
    fn ids_run_out_instead_of_turning_negative() {
        let image = ClusterImage { chosen_prefix: Some(PRODUCER_PREFIX_MAX), ..cluster(1, METADATA_VERSION_MAX) };
        let last = image.first_producer_id(BrokerEpoch((1 << EPOCH_BITS) - 1));
        assert_eq!(last.map(|first| first + i64::from(u32::MAX)), Some(i64::MAX));
        assert_eq!((image.first_producer_id(BrokerEpoch(1 << EPOCH_BITS)), image.next_prefix()), (None, None));
    }
}
