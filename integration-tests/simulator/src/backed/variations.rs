//! The rarer commands and faults of a backup. Each is drawn by itself, and changes no run that lacks it.

use super::cluster::Backed;
use super::copies::copy;
use super::plan::SINGLE;
use super::store::flipped;
use crate::faults::Fault;
use crate::linked::is_drawn;
use crate::plan::{LEDGER, Plan};
use crate::sometimes::Sometimes;
use archive::Archive;
use protocol::ids::BrokerId;
use protocol::limits::ANCHORS_KEPT;
use protocol::rpc::pb::admin::v1 as wire;
use serde::{Deserialize, Serialize};

planted::listed! {
    /// Something that a backup may have.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Variation {
        /// Restores name times and pins, are cancelled, and are asked for while another runs.
        Restores,
        /// A lost cluster is restored in parts: topics under their old names, and then groups and access rules.
        Parts,
        /// Without a link, the operator changes configs, ACLs and quotas, and adds partitions.
        Changes,
        /// The brokers get a second key, one after the other.
        NewKey,
        /// A second expiry runs beside the first.
        TwoExpiries,
        /// The operator keeps copying the backup to another store.
        Copy,
        /// Objects are damaged or missing until the faults end.
        DamagedObjects,
        /// The store's clock goes back and forth by hours. During a restore it also jumps ahead by more than the pin lasts.
        StoreClock,
        /// For some seconds at a time, the store takes no new object.
        FullStore,
        /// Now and then, a listing lacks the newest object.
        StaleListings,
        /// A map with small sections is written after a few cuts, and an anchor after a few seconds.
        MapsAndAnchors,
        /// An anchor is written every second or two, and recoveries of the controllers lose some.
        LostAnchors,
        /// Anchors are as frequent, and the image forgets all but the last few.
        ForgottenAnchors,
        /// A clone reaches the store only after the original has stored further records, and may have been copied with its memory.
        LateClone,
        /// Once the cluster has healed, an object is damaged or lost for good.
        LastingDamage,
        /// Transactions also write to the topics that are deleted, have a retention limit, or elect uncleanly.
        RiskyOutputs,
        /// A pipeline's process dies at any step, and another takes over its transactional id.
        PipelinesDie,
        /// Applications go on in the cluster into which a lost one was restored.
        SuccessorServes,
        /// Without a link, a topic stays deleted until its unsealed records have been repacked.
        LongDeletions,
        /// Restores tell the archivist of the damage that they meet, and some miss a pack until the faults end.
        ReportedDamage,
        /// Lasting damage strikes objects of several kinds at once, among them maps, pins and the newest cut.
        WideDamage,
        /// A cluster and its clone run on until the one that has halted disputes the other's cuts.
        Disputes,
    }
}

/// The events which show that a variation did its work.
pub(crate) const VARIED: &[Sometimes] = &[
    Sometimes::RestoredToTime,
    Sometimes::GroupsRestoredAlone,
    Sometimes::AddedPartitionBackedUp,
    Sometimes::CutWithNewKey,
    Sometimes::CopyOfBackupRead,
    Sometimes::DamagedObjectRead,
];

const DAY_MS: u64 = 86_400_000;
/// How many anchors of the archivist an image has under [`Variation::ForgottenAnchors`].
const FEW_ANCHORS: usize = 8;
/// `backup.seal.ms` under [`Variation::LongDeletions`], and the longest time for which a topic stays deleted.
const SHORT_SEAL_MS: u64 = 4_000;
const LONG_DELETION_MS: u64 = (backup::limits::REPACK_SEAL_PERIODS + 1) * SHORT_SEAL_MS;

pub(crate) fn add_variations(plan: &mut Plan) {
    let seed = plan.seed;
    for backup in plan.backups() {
        backup.variations = Variation::ALL.into_iter().filter(|it| is_drawn(seed, it)).collect();
        // Mending doubles the length of a run, and a clone would repeat it.
        let has_time = !backup.starts_clone && is_drawn(seed, "mending");
        backup.variations.retain(|it| has_time || *it != Variation::LastingDamage);
        let has_damage = backup.has(Variation::LastingDamage);
        backup.variations.retain(|it| has_damage || *it != Variation::WideDamage);
        backup.is_encrypted |= backup.has(Variation::NewKey);
        backup.restores += u64::from(backup.has(Variation::Restores));
        if backup.has(Variation::MapsAndAnchors) {
            (backup.tuning.map_cuts, backup.tuning.anchor_ms) = (3, 4_000);
            backup.tuning.map_section_bytes = 200;
        }
        if backup.has(Variation::LostAnchors) || backup.has(Variation::ForgottenAnchors) {
            backup.tuning.anchor_ms = 1_500;
        }
    }
    if plan.link.is_none() && plan.backups().any(|backup| backup.has(Variation::LongDeletions)) {
        let configs = [("backup.seal.ms", SHORT_SEAL_MS), ("delete.grace.ms", 2 * LONG_DELETION_MS)];
        plan.configs.extend(configs.map(|(key, value)| (key.to_owned(), value.to_string())));
    }
    if plan.link.is_none() && is_drawn(seed, "sites") {
        plan.brokers = (0..3).cycle().take(plan.brokers.len()).collect();
        (plan.controllers, plan.net.far_ms) = (vec![0, 1, 2], 4);
        plan.faults.extend([(Fault::SiteKilled, 3), (Fault::SiteIsolated, 3)]);
    }
}

impl Backed {
    pub(super) fn start_variations(&mut self, archive: Archive) {
        for variation in self.plan.variations.clone() {
            match variation {
                Variation::Changes if self.world.plan.link.is_none() => self.repeat(Self::change_metadata),
                Variation::LongDeletions if self.world.plan.link.is_none() => self.repeat(Self::delete_for_long),
                Variation::NewKey => self.hand_out_key(),
                Variation::LostAnchors => self.repeat(Self::lose_anchors),
                Variation::ForgottenAnchors => self.world.quorum.anchor_padding = ANCHORS_KEPT / FEW_ANCHORS - 1,
                Variation::DamagedObjects => self.repeat(Self::damage_object),
                Variation::StoreClock => self.repeat(|run| {
                    run.bucket.behind_ms = run.rng.below(DAY_MS);
                    if run.image().backup.running_restore().is_some() {
                        run.bucket.ahead_ms += 2 * restore::limits::PIN_MS;
                        run.laws.tally.sometimes(Sometimes::StoreClockPassedPin);
                    }
                    run.laws.tally.fault("store's clock jumped");
                }),
                Variation::FullStore => self.repeat(|run| run.bucket.is_full = run.rng.chance(25)),
                Variation::Copy => {
                    let port = self.tasks.port(None);
                    self.tasks.spawn(&port.clone(), copy(port, archive.clone()));
                }
                _ => {}
            }
        }
    }

    /// Does something every few seconds, until the faults end.
    fn repeat(&mut self, action: fn(&mut Self)) {
        let pause = self.rng.between(500, 6_000);
        self.after(pause, move |run| {
            if run.world.faults {
                action(run);
                run.repeat(action);
            }
        });
    }

    /// The topic is missed again at about the time when its tail is repacked.
    fn delete_for_long(&mut self) {
        if self.image().topics.by_name(SINGLE).is_some() && self.rng.chance(50) {
            self.world.operate(wire::DeleteTopicRequest { name: SINGLE.to_owned(), ..Default::default() });
            let until = self.world.now + self.rng.between(LONG_DELETION_MS / 2, LONG_DELETION_MS);
            self.world.unwanted_until.insert(SINGLE.to_owned(), until);
        }
    }

    fn change_metadata(&mut self) {
        let (number, user) = (self.rng.between(500_000, 900_000), format!("user-{}", self.rng.below(3)));
        let acl = wire::Acl {
            resource: "group".to_owned(),
            pattern: "literal".to_owned(),
            name: number.to_string(),
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: "read".to_owned(),
            effect: "allow".to_owned(),
        };
        match self.rng.below(5) {
            0 => self.world.set(wire::ResourceKind::ResourceTopic, LEDGER, "max.message.bytes", number.to_string()),
            1 => {
                let (topic, total) = (LEDGER.to_owned(), *self.rng.one_of(&[3, 4]));
                self.world.operate(wire::CreatePartitionsRequest { topic, total, ..Default::default() });
            }
            2 => {
                let entity = Some(wire::QuotaEntity { user: Some(user), ..Default::default() });
                let set = vec![wire::Quota { entity, kind: "producer_byte_rate".to_owned(), value: number as f64 }];
                self.world.operate(wire::AlterQuotasRequest { set, ..Default::default() });
            }
            _ => {
                let remove = vec![wire::AclFilter { principal: acl.principal.clone(), ..Default::default() }];
                self.world.operate(wire::AlterAclsRequest { add: vec![acl], remove, validate_only: false });
            }
        }
    }

    fn lose_anchors(&mut self) {
        if self.rng.chance(50) {
            let outcome = self.world.lose_anchors();
            self.saw_if(outcome == Ok(true), Sometimes::RecoveryLostAnchor);
            self.check(outcome.map(drop));
        }
    }

    fn hand_out_key(&mut self) {
        let first = self.rng.between(3_000, 9_000);
        for id in (1..).map(BrokerId).take(self.world.plan.brokers.len()) {
            let delay = first + self.rng.below(3_000);
            self.after(delay, move |run| {
                run.note(format_args!("broker {id} gets a new key"));
                run.operator.has_new_key.insert(id);
                run.reload_keys(id);
            });
        }
    }

    /// Only the store's clients see the damage, so the laws notice whatever those delete or write wrongly because of it.
    fn damage_object(&mut self) {
        let Some(name) = self.rng.shuffled(&self.bucket.objects.names()).pop() else { return };
        // Nothing shows that a cut, a floor or the pin of a restore was removed.
        let is_named = ["/packs/", "/indexes/", "/catalogs/", "/maps/"].iter().any(|folder| name.contains(folder));
        let bytes = self.bucket.objects.get(&name).filter(|_| !is_named || self.rng.chance(50));
        let bytes = bytes.map(|bytes| flipped(self, true, bytes));
        self.note(format_args!("{name} is {}", if bytes.is_some() { "damaged" } else { "missing" }));
        self.bucket.damaged.insert(name, bytes);
    }
}
