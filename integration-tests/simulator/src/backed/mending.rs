//! Damage that nobody puts right: the cluster has to find it by itself. It has to mend all but pins and the records that its logs
//! may no longer have, and to report those. A map may stay damaged, since readers have to do without it.
//!
//! Never: damages an object together with its second copy.

use super::cluster::Backed;
use super::laws::BackupLaws;
use super::operator::PIN;
use super::store::flipped;
use super::variations::Variation;
use crate::laws::Law;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use archive::testing::{TestHost, block_on};
use archive::{Archive, Damage, Verified};
use protocol::ids::Millis;
use protocol::metadata::configs::BACKUP_INTERVAL;
use protocol::rpc::pb::admin::v1::ResourceKind;

const LAW: Law = Law::CutsRestoreTheirEnds;
/// Enough for two passes over the window, with their pauses.
const MENDS_IN_MS: Millis = 900_000;
const LOOK_MS: Millis = 15_000;

/// What the archivist says that it could not mend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reported {
    window: bool,
    pin: bool,
}

impl Simulation {
    pub(super) fn mend_backups(&mut self) -> Result<(), String> {
        for place in self.backups(|plan| plan.has(Variation::LastingDamage)) {
            let (since, run) = (self.now, self.backed(place));
            // The checks are paced for the usual interval.
            run.world.set(ResourceKind::ResourceCluster, "", BACKUP_INTERVAL, "5000".to_owned());
            run.damage_for_good();
            let has_hurt = open_damage(&run.damaged_view(), &run.laws, run.reported_damage())?.is_some();
            while let Some(what) = self.backed(place).unmended(since)? {
                if self.now >= since + MENDS_IN_MS {
                    let run = self.backed(place);
                    return Err(run
                        .world
                        .trace
                        .locate(LAW.broken(format!("{what}; it says {:?}", run.operator.report))));
                }
                self.go(self.now + LOOK_MS)?;
            }
            let run = self.backed(place);
            let view = run.damaged_view();
            let is_reported = run.reported_damage() != Reported::default();
            let has_loss = is_reported && damage_in(&view)?.damage.iter().any(|damage| damage.cuts.is_some());
            run.laws.judge_mended(&run.world, view, has_loss).map_err(|text| run.world.trace.locate(text))?;
            run.saw_if(has_hurt && !is_reported, Sometimes::ObjectMended);
            run.bucket.damaged.clear();
        }
        Ok(())
    }
}

impl Backed {
    fn damage_for_good(&mut self) {
        let folder = *self.rng.one_of(&["/packs/", "/packs/", "/cuts/", "/indexes/", "/catalogs/", "/stand-ins/"]);
        self.damage_one(self.older_objects(folder));
        if self.plan.has(Variation::WideDamage) {
            self.damage_more();
        }
    }

    /// An index and a pack, often of one seal, and each other kind with a chance of a half.
    fn damage_more(&mut self) {
        let index = self.damage_one(self.older_objects("/indexes/"));
        let mut packs = self.older_objects("/packs/");
        let is_of_seal = |pack: &String| index.as_ref().is_some_and(|index| round_of(index) == round_of(pack));
        if self.rng.chance(50) && packs.iter().any(is_of_seal) {
            packs.retain(is_of_seal);
        }
        self.damage_one(packs);
        if self.rng.chance(50) {
            self.damage_one(self.newest_cut());
        }
        let pins = format!("/pins/{PIN}");
        for folder in ["/cuts/", "/catalogs/", "/stand-ins/", "/maps/", pins.as_str()] {
            if self.rng.chance(50) {
                self.damage_one(self.older_objects(folder));
            }
        }
    }

    /// Those of a folder, without the newest cut.
    fn older_objects(&self, folder: &str) -> Vec<String> {
        let mut names = self.bucket.objects.names();
        names.retain(|name| name.contains(folder));
        names.pop_if(|_| folder == "/cuts/");
        names
    }

    /// Its object, unless a pin or the floor names it. Without that, the store has gone back, and the backup goes on from the cut before.
    fn newest_cut(&self) -> Vec<String> {
        let cuts = &self.laws.cuts;
        let newest = cuts.newest().map_or(0, |state| state.head().number);
        let is_named = newest <= cuts.first_of_window() || cuts.pins.values().any(|pinned| *pinned == newest);
        let mut names = self.bucket.objects.names();
        names.retain(|name| !is_named && cut_number(name) == Some(newest));
        names
    }

    /// Flips a bit in one of these objects or removes it, and returns its name.
    fn damage_one(&mut self, mut names: Vec<String>) -> Option<String> {
        names.retain(|name| !self.bucket.damaged.keys().any(|damaged| share_contents(name, damaged)));
        let name = self.rng.shuffled(&names).pop()?;
        let bytes = self.bucket.objects.get(&name).filter(|_| self.rng.chance(50));
        let bytes = bytes.map(|bytes| flipped(self, true, bytes));
        self.note(format_args!("{name} is {} for good", if bytes.is_some() { "damaged" } else { "missing" }));
        self.bucket.damaged.insert(name.clone(), bytes);
        Some(name)
    }

    /// The backup as the store's clients see it.
    fn damaged_view(&self) -> Archive {
        let store = self.bucket.objects.duplicate();
        for (name, bytes) in &self.bucket.damaged {
            match bytes {
                Some(bytes) => store.put(name, bytes.clone()),
                None => store.remove(name),
            }
        }
        let history = self.image().backup.backup.as_ref().expect("the backup has been judged").history;
        block_on(Archive::open(store, self.plan.keys(), TestHost::new(0), history)).expect("its first object is intact")
    }

    fn reported_damage(&self) -> Reported {
        let has = |kind: &str| self.operator.report.iter().flat_map(|it| &it.problems).any(|it| it.kind == kind);
        Reported { window: has(backup::WINDOW_DAMAGED), pin: has(backup::PIN_DAMAGED) }
    }

    /// `since` is the time of the damage.
    fn unmended(&self, since: Millis) -> Result<Option<String>, String> {
        // Nothing else shows that the newest cut was removed.
        if self.plan.has(Variation::WideDamage) && !self.laws.has_cut_since(since) {
            return Ok(Some("no cut since the damage is complete".to_owned()));
        }
        let open = open_damage(&self.damaged_view(), &self.laws, self.reported_damage())?;
        let has_rpo = self.operator.report.as_ref().is_some_and(|report| report.rpo_ms.is_some());
        Ok(open.or_else(|| (!has_rpo).then(|| "the archivist has no RPO".to_owned())))
    }
}

fn last_part(object: &str) -> &str {
    object.rsplit_once('/').map_or(object, |(_, last)| last)
}

pub(super) fn cut_number(object: &str) -> Option<u64> {
    last_part(object).parse().ok().filter(|_| object.contains("/cuts/"))
}

/// Of a pack, an index or a catalog.
fn round_of(object: &str) -> Option<u64> {
    last_part(object).split_once('-')?.0.parse().ok()
}

/// Whether these are one object, an object and its stand-in, or a cut and the one that has its spare.
fn share_contents(one: &str, other: &str) -> bool {
    let is_same = last_part(one).split('_').next() == last_part(other).split('_').next();
    is_same || cut_number(one).zip(cut_number(other)).is_some_and(|(one, other)| one.abs_diff(other) == 1)
}

fn is_of_pin(damage: &Damage) -> bool {
    damage.object.contains("/pins/")
}

fn damage_in(view: &Archive) -> Result<Verified, String> {
    block_on(view.verify(true, &|_| {})).map_err(|error| LAW.broken(format!("verify fails: {error}")))
}

/// Damage that the cluster has yet to mend or, if it cannot, to report. Or a report that it has yet to withdraw.
fn open_damage(view: &Archive, laws: &BackupLaws, reported: Reported) -> Result<Option<String>, String> {
    let verified = damage_in(view)?;
    let floor = verified.oldest.map_or(0, |oldest| oldest.number);
    // A take-over that could not read a cut has written no spare of it.
    let lacks_spare = |damage: &Damage| {
        let cut = cut_number(&damage.object);
        cut.is_some_and(|cut| block_on(view.read_cut(cut + 1)).is_ok_and(|next| next.cut.previous[..] == [0; 32]))
    };
    let is_settled = |damage: &Damage| {
        let is_lost = lacks_spare(damage) || damage.records.as_ref().is_some_and(|lost| laws.may_be_gone(lost));
        let is_idle_catalog = damage.object.contains("/catalogs/") && verified.harmless.contains(damage);
        let is_unneeded = damage.cuts.is_none() && (damage.object.contains("/packs/") || is_idle_catalog);
        let hurts_window = damage.cuts.is_some_and(|(_, last)| last.number >= floor);
        let is_reported = reported.window || (reported.pin && !hurts_window);
        is_unneeded || (is_lost && is_reported) || (is_of_pin(damage) && reported.pin)
    };
    let found = [&verified.damage[..], &verified.harmless[..]].concat();
    if (reported.pin && found.is_empty()) || (reported.window && found.iter().all(is_of_pin)) {
        return Ok(Some("the archivist reports damage, and there is none".to_owned()));
    }
    Ok(found.iter().find(|damage| !is_settled(damage)).map(|damage| format!("the archivist leaves {damage:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::{Scribe, partition};
    use protocol::rpc::pb::archive::v1::Pin;

    fn one_cut() -> Scribe {
        let mut scribe = Scribe::new(false);
        scribe.create_topic(1, "deleted", 1);
        scribe.produce(partition(1, 0), 3);
        scribe.upload();
        scribe.cut(true);
        scribe
    }

    fn remove_all(scribe: &Scribe, folder: &str) {
        scribe.store.names().iter().filter(|name| name.contains(folder)).for_each(|name| scribe.store.remove(name));
    }

    /// Whether the law goes on waiting after no report, one of the window, one of a pin, and both.
    fn waits(scribe: &Scribe) -> [bool; 4] {
        [(false, false), (true, false), (false, true), (true, true)].map(|(window, pin)| {
            open_damage(&scribe.archive, &BackupLaws::default(), Reported { window, pin }).unwrap().is_some()
        })
    }

    #[test]
    fn a_report_settles_only_records_that_the_cluster_no_longer_has() {
        let scribe = one_cut();
        assert_eq!(waits(&scribe), [false, true, true, true]);
        for (folder, expected) in [("/packs/", [true, false, true, false]), ("/catalogs/", [true; 4])] {
            remove_all(&scribe, folder);
            assert_eq!(waits(&scribe), expected, "{folder}");
        }
    }

    #[test]
    fn a_lost_pin_needs_its_own_report_and_that_hides_no_loss_in_the_window() {
        let scribe = one_cut();
        block_on(scribe.archive.pin(&Pin { name: "kept".to_owned(), cut: 1, lasts_ms: 0, hash: None })).unwrap();
        for (folder, expected) in [("/pins/", [true, true, false, true]), ("/packs/", [true, true, true, false])] {
            remove_all(&scribe, folder);
            assert_eq!(waits(&scribe), expected, "{folder}");
        }
    }

    #[test]
    fn an_object_shares_its_contents_with_its_stand_in_and_a_cut_with_its_neighbours() {
        assert!(share_contents("h/indexes/0/0/07-ab", "h/stand-ins/0/0/07-ab_0_0"));
        assert!(!share_contents("h/indexes/0/0/07-ab", "h/packs/0/0/07-cd"));
        let cuts = ["h/cuts/0/0/06", "h/cuts/0/0/07", "h/cuts/0/0/08", "h/cuts/0/0/09"];
        assert_eq!(cuts.map(|cut| share_contents("h/cuts/0/0/07", cut)), [true, true, true, false]);
    }
}
