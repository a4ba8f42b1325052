//! The one table of which feature needs which `metadata.version`.
//!
//! During a rolling upgrade, old and new programs share one metadata log. Whatever an old program would misread, or would not honour, is
//! a [`Feature`], and stays unused until the cluster's finalized `metadata.version` has reached the feature's. Stored versions of facts,
//! settings, commands and formats on disk all name a feature instead of a number. A test compares docs/metadata-versions.md with this
//! table.

use super::cluster::ClusterImage;

macro_rules! features {
    ($($since:literal $name:ident $summary:literal;)*) => {
        /// Something that a cluster may use only from a certain `metadata.version` on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $summary] $name,)*
        }

        impl Feature {
            /// Every feature, ordered by version.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The lowest `metadata.version` at which the feature may be used.
            pub const fn since(self) -> u16 {
                match self { $(Self::$name => $since,)* }
            }

            /// What the feature allows, in the words of the manual.
            pub const fn summary(self) -> &'static str {
                match self { $(Self::$name => $summary,)* }
            }
        }
    };
}

// A released program claims to support every feature up to its highest version. So a new feature goes at the end, with a version that no
// released program supports, and the version of an existing feature never changes.
features! {
    1 Base "Brokers, topics, partitions and their basic settings";
    2 BrokerRemoval "Removing a broker from the cluster";
    2 TopicRestore "Restoring or discarding a deleted topic, whose ISR and ELR are kept up to date for that";
    2 ReplicationFactorChange "Changing the replication factor of a topic";
    2 ManualAssignment "Choosing the replicas of new partitions";
    2 IdempotentProducers "Idempotent producers";
    2 KafkaClientSettings "Settings for timestamps, compression, and topics that Kafka clients create";
    3 Compaction "Compacted topics, whose logs have gaps between offsets, on disk and in replication";
    3 Transactions "Transactions, with their markers and state in the partitions' files";
    4 AccessControl "Users, ACLs and quotas";
    4 NamedListeners "Several client listeners on one broker";
    5 KafkaConfigs "All of Kafka's configs, with Kafka's names and ranges, and record batches above 16 MiB";
    5 GroupConfigs "Configs of consumer groups";
    5 PartitionReplicationFactor "Changing the number of replicas of single partitions";
    5 MutationQuota "The quota `controller_mutation_rate`";
    5 KafkaClusterId "Kafka clients see the cluster id in Kafka's format";
    5 InternalTopicPatterns "Subscriptions by pattern can match internal topics";
    6 SurvivalGoals "Survival goals, and a durability rule of its own for each partition";
    6 DataCentreLoss "Going on without a data centre that is lost";
    6 LeaderPlacement "Choosing where leaders are, and demoting brokers";
    6 AutomaticRecovery "Partitions without syncs recover from a power cut by themselves";
    6 Observers "Observers, which copy a partition without being in its ISR";
    6 Balancer "The balancer";
    7 ClusterLinks "Cluster links, the topic `__links`, and producer ids that differ between clusters";
    8 Backup "Backup and restore";
    9 DistinctEpochs "Leader epochs that differ between two mirrors of a topic, and between partitions that are added to its copies";
    9 ElectionEpochs "Telling what an unclean election gave up from what an old disk lost later";
    9 CutOrder "Choosing the order in which cuts read topics, and `link failover --at-cut`";
    9 Events "Keeping events, for `seawall events`";
    9 LinkAccess "Suspending or accepting the rights by which a mirror allows more than its owner";
    9 PartialCuts "Cuts of a link that go on without a topic that fails";
    9 LinkInventory "A link's stored inventory of what it has copied";
    9 CheckRates "Setting how fast brokers check their logs and the backup";
    9 BackupExclusion "Leaving a topic out of the backup";
    9 DamagedReplicas "Replacing a damaged replica without stopping its broker";
    9 ReplacedDiskTopics "Remembering for which topics a broker's disk counts as replaced";
    9 LinkRecovery "Closing links after a recovery until they are checked, and resyncing topics that only a former owner has";
    9 LinkNames "A mirror's refusal of terms that select its own groups or transactional ids";
    9 DeferredSettings "Replicas and settings that a restore defers until the brokers allow them";
    9 TransactionOutcomes "Ending transactions whose markers were lost, and replacing producer ids after a loss";
    9 Ancestors "Refusing brokers of a rival that has used the same leader epochs";
    9 LateImports "A failover opens without the coordinators that are down, which get their share of the cut later";
    9 KeptCopies "A mirror keeps a deleted topic for as long as its owner can restore it";
    9 Tenures "Telling the cluster's history from that of a clone, or of controllers that have gone back";
    9 Pruning "Removing trimmed records from the backup";
    9 FormerReaders "Keeping the readers of deleted topics";
    9 KafkaDeletions "Following the deletion of topics in Apache Kafka";
    9 MirroredRestores "Knowing which records were written under an earlier name of their topic, and in a mirror, which came from a backup";
    9 JournalFileList "Noticing that a file of the flush journal was removed";
    9 TaggedExpiry "Topic ids for offsets with a client's own retention time";
    9 PurgedTopics "Remembering purged topics, so that a broker that was away deletes their logs";
    9 KnownPrefixes "Remembering the prefixes of producer ids that links may have brought";
    9 ClockReadings "Remembering how much time has really passed, so that no leap of the clocks expires anything";
    9 CoveredEpochs "Segments whose checksums cover leader epochs";
}

/// Lowest `metadata.version` that this build supports.
pub const METADATA_VERSION_MIN: u16 = Feature::Base.since();

/// Highest `metadata.version` that this build supports: that of the newest feature.
pub const METADATA_VERSION_MAX: u16 = Feature::ALL[Feature::ALL.len() - 1].since();

impl Feature {
    /// Whether a cluster at this `metadata.version` may use the feature.
    pub const fn is_allowed_at(self, metadata_version: u16) -> bool {
        metadata_version >= self.since()
    }
}

impl ClusterImage {
    /// Whether the finalized `metadata.version` allows the feature.
    pub fn allows(&self, feature: Feature) -> bool {
        feature.is_allowed_at(self.metadata_version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::configs::SCHEMA;
    use crate::metadata::record::{Fact, Format};
    use crate::metadata::snapshot::Restored;

    #[test]
    fn features_are_ordered_by_version_and_no_version_is_skipped() {
        assert_eq!(Feature::ALL[0].since(), METADATA_VERSION_MIN);
        for pair in Feature::ALL.windows(2) {
            assert!([pair[0].since(), pair[0].since() + 1].contains(&pair[1].since()), "{pair:?}");
        }
    }

    /// The facts and settings that name a feature. Long lists are only counted.
    fn users_of(feature: Feature) -> [String; 2] {
        let name = |format: &Format| match format.version {
            1 => format!("`{}`", format.name),
            version => format!("`{}` version {version}", format.name),
        };
        let formats = Fact::FORMATS.iter().chain(Restored::FORMATS);
        let facts: Vec<String> = formats.filter(|format| format.feature == feature).map(name).collect();
        let settings = SCHEMA.iter().filter(|setting| setting.feature == feature);
        let settings: Vec<String> = settings.map(|setting| format!("`{}`", setting.key)).collect();
        [(facts, "kinds"), (settings, "settings")].map(|(names, what)| match names.len() {
            0..=8 => names.join(", "),
            count => format!("{count} {what}"),
        })
    }

    #[test]
    fn the_manual_has_the_table_of_features() {
        let mut table = "| version | allows | facts | settings |\n|---|---|---|---|\n".to_owned();
        for feature in Feature::ALL {
            let [facts, settings] = users_of(*feature);
            table += &format!("| {} | {} | {facts} | {settings} |\n", feature.since(), feature.summary());
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metadata-versions.md");
        let page = std::fs::read_to_string(path).expect("the page exists");
        assert!(page.contains(&format!("\n{table}\n")), "docs/metadata-versions.md needs this table:\n\n{table}");
    }
}
