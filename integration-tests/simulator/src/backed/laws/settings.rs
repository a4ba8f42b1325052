//! The configs and access rules in a cut. They have to be those of one image, which is no older than the cut before.

use super::BackupLaws;
use crate::laws::{Law, holds};
use crate::sometimes::Sometimes;
use archive::State;
use protocol::metadata::configs::Placement;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::access::quota_wire;
use protocol::rpc::pb::admin::v1::{Acl, Quota};
use std::collections::{BTreeMap, BTreeSet};

/// An image's incarnation and batch.
type Version = (u64, u64);

/// The name of a topic or a broker, which is empty for the cluster, with a key and its value.
type Configs<'a> = BTreeSet<(String, &'a str, &'a str)>;

#[derive(Default)]
pub(super) struct Images {
    /// All that the controllers or a broker have had.
    all: BTreeMap<Version, MetadataImage>,
    /// What the archivist knew when it wrote the newest cut, and before it began that.
    known: [Version; 2],
}

fn version(image: &MetadataImage) -> Version {
    (image.cluster.incarnation, image.batch_no.0)
}

impl Images {
    pub(super) fn note(&mut self, image: &MetadataImage) {
        self.all.entry(version(image)).or_insert_with(|| image.clone());
    }
}

fn configs_of(image: &MetadataImage) -> Configs<'_> {
    let name = |resource| match resource {
        ConfigResource::Cluster => Some(String::new()),
        ConfigResource::Broker(id) => Some(id.0.to_string()),
        ConfigResource::Topic(id) => {
            Some(image.topics.get(id).filter(|it| it.is_live() && image.is_backed_up(it))?.name.clone())
        }
    };
    image.configs.iter().filter_map(|(resource, key, value)| Some((name(resource)?, key, value))).collect()
}

fn has_rules_of(image: &MetadataImage, state: &State) -> bool {
    let acls: Vec<Acl> = image.access.authorizer.acls.iter().map(|acl| Acl::from(&acl)).collect();
    let quotas: Vec<Quota> = image.access.quotas.iter().map(|(kind, of, value)| quota_wire(of, kind, value)).collect();
    acls == state.catalog().acls && quotas == state.catalog().quotas
}

impl BackupLaws {
    pub(super) fn judge_settings(&mut self, state: &State) -> Result<(), String> {
        let (head, [when_written, when_begun]) = (state.head(), &mut self.images.known);
        let newest = head.author.as_ref().map_or((0, 0), |author| (author.incarnation, author.batch_no));
        let before = std::mem::replace(when_written, newest);
        if !head.was_queued {
            *when_begun = before;
        }
        let (mut configs, of_topics) = (Configs::new(), state.live_topics().map(|(_, it)| (&it.name, &it.configs)));
        for (name, entries) in of_topics.chain(state.catalog().configs.iter().map(|it| (&it.name, &it.configs))) {
            configs.extend(entries.iter().map(|entry| (name.clone(), entry.key.as_str(), entry.value.as_str())));
        }
        let mut images = self.images.all.range(..=newest).rev().take_while(|(it, _)| **it >= *when_begun);
        let is_true = images.any(|(_, image)| configs_of(image) == configs && has_rules_of(image, state));
        holds(Law::ExactCutsAreConsistent, is_true, || {
            format!(
                "no image from {when_begun:?} to {newest:?} has the settings of cut {}: {:?}",
                head.number,
                state.catalog()
            )
        })
    }

    /// A cluster that was empty has restored the ACLs and quotas of a cut.
    pub(in crate::backed) fn judge_restored_rules(&mut self, image: &MetadataImage, cut: u64) -> Result<(), String> {
        let (state, _) = self.cuts.get(cut).expect("only a cut that was written is restored");
        self.tally.saw_if(!state.catalog().acls.is_empty(), Sometimes::AclsRestored);
        let what = || format!("the ACLs and quotas are not those of cut {cut}");
        holds(Law::RestoredTopicEqualsItsCut, has_rules_of(image, state), what)
    }

    /// Whether some broker could take no replicas, in this image or a later one.
    pub(in crate::backed) fn has_lacked_broker_since(&self, first: &MetadataImage) -> bool {
        let mut images = self.images.all.range(version(first)..).map(|(_, image)| image);
        images.any(|image| image.brokers.iter().any(|it| !it.is_active() || image.placement(it.id) != Placement::Open))
    }
}
