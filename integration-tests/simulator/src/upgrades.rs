//! A cluster that begins at an older `metadata.version`, and the operator who raises it.
//!
//! Never: runs the code of an older release. All nodes support the newest version.

use super::draw::stream;
use super::plan::Plan;
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::world::World;
use protocol::metadata::features::Feature;
use protocol::metadata::record::METADATA_VERSION_MAX;
use protocol::rpc::pb::admin::v1::UpgradeClusterRequest;

impl Plan {
    pub(super) fn first_version(&self) -> u16 {
        if !self.twists.contains(&Twist::Upgrades) {
            return METADATA_VERSION_MAX;
        }
        *stream(self.seed, "metadata.version").one_of(&(1..METADATA_VERSION_MAX).collect::<Vec<_>>())
    }
}

impl World {
    /// After the faults, the version rises only as far as the plan's topics and settings need.
    pub(super) fn upgrade(&mut self) {
        let present = self.quorum.image.cluster.metadata_version;
        self.laws.tally.saw_if(self.faults && present > self.plan.first_version(), Sometimes::UpgradedDuringFaults);
        let wanted = if self.twists(Twist::Upgrades, 8) {
            METADATA_VERSION_MAX.min(present + *self.rng.one_of(&[1, 2, 4]))
        } else if self.faults {
            present
        } else {
            Feature::Balancer.since()
        };
        if wanted > present {
            self.operate(UpgradeClusterRequest { version: wanted.into(), ..Default::default() });
        }
    }
}
