//! The RPO of a link. When it is stated, the mirror's logs must have everything older, and no later failover may lose any of that.

use super::{LinkLaws, linked_partitions};
use crate::laws::{Law, holds};
use crate::plan::{LEDGER, TABLE};
use crate::sometimes::Sometimes;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

impl LinkLaws {
    /// A cluster with this image says that it is healthy, and that the mirror has what these topics had acknowledged before `before`.
    pub(in crate::linked) fn judge_rpo(
        &mut self,
        image: &MetadataImage,
        before: Millis,
        covered: &[String],
    ) -> Result<(), String> {
        let (mirror, era, mut has_records) = (self.owner().other(), self.owners.era(), false);
        let (inside, outside): (Vec<_>, Vec<_>) =
            linked_partitions(image).partition(|(_, it)| covered.contains(&it.name));
        for (at, topic) in inside.into_iter().filter(|(at, _)| !self.unclean.contains(at)) {
            self.owners.rpo_stated(Some(at), before);
            let mut acknowledged = self.acknowledged.range((at, 0)..(at, usize::MAX));
            let newest = acknowledged.rfind(|(_, promise)| promise.era == era && promise.answered_at < before);
            let Some(((_, number), promise)) = newest else { continue };
            let (tree, name, answered_at) = (&self.trees[&at], &topic.name, promise.answered_at);
            let what = || {
                let values = &tree.batches[*number].values;
                format!(
                    "the link's RPO begins at {before} ms, and {mirror} lacks {values:?} of {answered_at} ms in {name} ({at})"
                )
            };
            holds(Law::HealthIsTrue, tree.has_reached(mirror, *number), what)?;
            has_records = true;
        }
        if has_records && outside.iter().all(|(_, topic)| ![LEDGER, TABLE].contains(&topic.name.as_str())) {
            self.owners.rpo_stated(None, before);
        }
        self.tally.saw_if(has_records, Sometimes::LinkRpoFoundTrue);
        Ok(())
    }

    /// A dry run has said that a failover is atomic, and keeps what was acknowledged before `before`.
    pub(in crate::linked) fn failover_foretold(&mut self, before: Millis) {
        self.trees.keys().copied().map(Some).chain([None]).for_each(|at| self.owners.rpo_stated(at, before));
    }
}
