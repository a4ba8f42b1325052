//! Remembers the recovered incarnations that this broker's records may come from. Two recoveries of one incarnation use the same leader
//! epochs, so replication cannot tell their records apart. A broker of one never joins a descendant of the other.

use log::StateFile;
use log::data_dir::DataDir;
use protocol::metadata::cluster::ClusterImage;
use std::collections::BTreeSet;
use std::sync::Arc;

use broker_engine::metadata::feed::FeedFault;

/// Lines of text: the version of the format, and then the incarnations.
const FILE: &str = "lineage";
const VERSION: &str = "1";

/// Call this before the first image is applied. Fails if the data must not join this incarnation. Blocks.
pub(crate) fn join(data: &DataDir, cluster: &ClusterImage) -> Result<(), FeedFault> {
    let file = StateFile::new(Arc::clone(data.storage()), data.root().join(FILE));
    let stored = file.load().map_err(|error| FeedFault::Halt(error.to_string()))?;
    let damaged = || FeedFault::Halt(format!("{} is no lineage of version {VERSION}", file.path().display()));
    let mut known = stored.map_or(Some(BTreeSet::new()), |bytes| decode(&bytes)).ok_or_else(damaged)?;
    if let Some((ours, theirs)) = known.iter().find_map(|ours| Some((ours, cluster.twin_of(*ours)?))) {
        return Err(FeedFault::Halt(format!(
            "this broker has served incarnation {ours}, and the cluster descends from its rival {theirs}, which has used the same leader \
             epochs: save the records that you need, and replace this broker's disk"
        )));
    }
    if cluster.lineage().all(|incarnation| known.contains(&incarnation)) {
        return Ok(());
    }
    known.extend(cluster.lineage());
    let lines: Vec<_> = [VERSION.to_owned()].into_iter().chain(known.iter().map(u64::to_string)).collect();
    file.store(lines.join("\n").as_bytes()).map_err(|error| match error.shortage() {
        Some(_) => FeedFault::Switch(error.to_string()),
        None => FeedFault::Halt(error.to_string()),
    })
}

fn decode(bytes: &[u8]) -> Option<BTreeSet<u64>> {
    let mut lines = str::from_utf8(bytes).ok()?.lines();
    lines.next().filter(|version| *version == VERSION)?;
    lines.map(|line| line.parse().ok()).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use log::data_dir::{Expected, Identity, Role};
    use log::storage::Storage;
    use log::storage::memory::MemStorage;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::image::MetadataImage;
    use protocol::metadata::record::{ClusterFormed, Fact, METADATA_VERSION_MAX};
    use protocol::metadata::recovery::{begin_again, next_incarnation};
    use protocol::metadata::snapshot;
    use std::path::Path;
    use uuid::Uuid;

    pub(crate) fn formatted() -> Arc<DataDir> {
        let (storage, root): (Arc<dyn Storage>, _) = (Arc::new(MemStorage::new()), Path::new("/data"));
        let identity = Identity { cluster_id: Uuid::nil(), node_id: 1, role: Role::Broker, directory: Uuid::nil() };
        DataDir::format(&storage, root, &identity).expect("an empty disk");
        let expected = Expected { cluster_id: None, node_id: 1, role: Role::Broker };
        Arc::new(DataDir::open(storage, root, &expected).expect("formatted"))
    }

    fn recovered(old: &MetadataImage, random: u64) -> MetadataImage {
        let image = begin_again(old, next_incarnation(old.cluster.incarnation, random), 3);
        snapshot::decode(snapshot::encode(&image)).expect("it was just written")
    }

    #[test]
    fn a_broker_joins_no_descendant_of_a_rival_with_the_same_epochs() {
        let (mut first, cluster_id) = (MetadataImage::default(), Uuid::from_u128(7));
        let formed = ClusterFormed { cluster_id, incarnation: 1, metadata_version: METADATA_VERSION_MAX };
        first.fold(&Fact::ClusterFormed(formed));
        let (kept, twin) = (recovered(&first, 7), recovered(&first, 8));
        let failed_over = begin_again(&first, 1_500_000_000, 3);
        let latest = recovered(&recovered(&kept, 9), 10);
        for (served, may_join) in [(&first, true), (&kept, true), (&failed_over, true), (&twin, false)] {
            let data = formatted();
            assert!(join(&data, &served.cluster).is_ok());
            for _start in 0..2 {
                assert_eq!(join(&data, &latest.cluster).is_ok(), may_join, "{}", served.cluster.incarnation);
            }
        }
        assert_eq!(decode(b"1\n1000000008\n2000000010"), Some([1_000_000_008, 2_000_000_010].into()));
    }
}
