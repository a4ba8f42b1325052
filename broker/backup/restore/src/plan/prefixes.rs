//! The prefixes of the producer ids that a restore brings. The cluster leaves them, and remembers them for its links and backups.
//!
//! It never refuses a restore: ids that were given out cannot be changed, so the plan only says whose producers must be restarted.

use protocol::cluster_id::kafka_form;
use protocol::limits::KNOWN_PREFIXES_MAX;
use protocol::metadata::record::KnownPrefix;
use protocol::rpc::convert;
use protocol::rpc::links::{known_prefix, named_prefixes};
use protocol::rpc::pb::admin::v1 as wire;

use super::choice::Found;
use super::draft::Draft;
use crate::goal::Goal;

/// The prefixes that the producers of the backed-up cluster may have. One that occurs only in its batches is of an unknown
/// cluster: below `metadata.version` 9 a mirror does not remember its owner's.
pub(super) fn brought(found: &Found, goal: &Goal) -> Vec<KnownPrefix> {
    if found.is_own {
        return Vec::new();
    }
    let catalog = found.chosen.state.catalog();
    let listed = &catalog.known_prefixes[..catalog.known_prefixes.len().min(KNOWN_PREFIXES_MAX)];
    let unlisted = goal
        .producer_prefixes
        .iter()
        .copied()
        .filter(|prefix| *prefix != catalog.producer_prefix && listed.iter().all(|known| known.prefix != *prefix));
    let backed_up = &found.archive.history().cluster_id;
    let cluster_id = KnownPrefix::cluster_name(backed_up, catalog.life);
    let own = wire::KnownPrefix { cluster_id, prefix: catalog.producer_prefix };
    let unknown =
        unlisted.map(|prefix| wire::KnownPrefix { cluster_id: KnownPrefix::unknown_cluster(backed_up), prefix });
    named_prefixes(&own, listed).into_iter().chain(unknown.filter_map(|one| known_prefix(&one))).collect()
}

/// Whether another history than the present one was written under this cluster's id.
fn has_same_id(draft: &Draft<'_>, found: &Found) -> bool {
    !found.is_own && found.archive.history().cluster_id == kafka_form(draft.image.cluster.cluster_id)
}

/// Whether this cluster had one of the cut's topics when that was taken, and so was not formatted since. A whole restore keeps the ids of
/// topics, but creates them anew.
fn has_lived_through(draft: &Draft<'_>, found: &Found) -> bool {
    let state = &found.chosen.state;
    let mut here =
        state.catalog().topics.iter().filter_map(|old| draft.image.topics.get(convert::topic_id(&old.id).ok()?));
    here.any(|topic| topic.created_ms < state.head().time_ms)
}

pub(super) fn warn_of_clash(draft: &mut Draft<'_>, found: &Found, brought: &[KnownPrefix]) {
    // This needs no lives, which clusters of release 0.3 lack.
    let may_be_rebuilt = has_same_id(draft, found) && !has_lived_through(draft, found);
    if may_be_rebuilt {
        draft.report.warn(
            "if this cluster was rebuilt with the id of the backed-up one, both may have given out the same producer ids, so records \
             can pass for retries and be lost; once the restore has begun, restart the producers that have started in this one, with \
             new transactional ids, before they use the restored topics",
        );
    }
    let Some((ours, theirs)) = draft.image.cluster.clash_with(brought) else { return };
    if may_be_rebuilt && ours.is_of_namesake(&theirs) && ours.cluster_id() == found.archive.history().cluster_id {
        return;
    }
    draft.report.warn(&format!(
        "the clusters {} and {}{} may both have given out producer ids with prefix {}, so records can pass for retries and be lost; once \
         the restore has begun, restart the producers that have started in the first, with new transactional ids, before they use \
         the restored topics",
        ours.cluster, theirs.cluster, ours.caveat(&theirs), ours.prefix
    ));
}

/// The prefixes that this cluster has to pass, because the restored logs may have ids with them. The controller leaves one for each
/// command. Backups of release 0.3 name only their last one, but all clusters with one id go through the same row of prefixes.
pub(super) fn to_leave(draft: &Draft<'_>, found: &Found, brought: &[KnownPrefix]) -> Vec<u32> {
    let (mut cluster, mut prefixes) = (draft.image.cluster.clone(), Vec::new());
    let learned = cluster.prefixes_to_learn(brought.iter().cloned());
    cluster.known_prefixes.extend(learned);
    let is_rebuilt = has_same_id(draft, found);
    let last = found.chosen.state.catalog().producer_prefix;
    let is_used =
        |prefix: u16| (is_rebuilt && u32::from(prefix) < last) || brought.iter().any(|known| known.prefix == prefix);
    while is_used(cluster.producer_prefix())
        && let Some(next) = cluster.next_prefix()
    {
        prefixes.push(cluster.producer_prefix().into());
        cluster.chosen_prefix = Some(next);
    }
    prefixes
}
