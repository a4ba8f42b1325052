//! Damage that nobody puts right: the cluster has to find it by itself. It has to mend all but records that its logs may no longer
//! have, and to report those.

use super::cluster::Backed;
use super::laws::BackupLaws;
use super::store::flipped;
use super::variations::Variation;
use crate::laws::Law;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use archive::testing::{TestHost, block_on};
use archive::{Archive, Damage};
use protocol::ids::Millis;
use protocol::metadata::configs::BACKUP_INTERVAL;
use protocol::rpc::pb::admin::v1::ResourceKind;

const LAW: Law = Law::CutsRestoreTheirEnds;
/// Enough for two passes over the window, with their pauses.
const MENDS_IN_MS: Millis = 900_000;
const LOOK_MS: Millis = 15_000;

impl Simulation {
    pub(super) fn mend_backups(&mut self) -> Result<(), String> {
        for place in self.backups(|plan| plan.has(Variation::LastingDamage)) {
            let (until, run) = (self.now + MENDS_IN_MS, self.backed(place));
            // The checks are paced for the usual interval.
            run.world.set(ResourceKind::ResourceCluster, "", BACKUP_INTERVAL, "5000".to_owned());
            run.damage_for_good();
            let has_hurt = run.unmended()?.is_some();
            while let Some(what) = self.backed(place).unmended()? {
                if self.now >= until {
                    let run = self.backed(place);
                    return Err(run
                        .world
                        .trace
                        .locate(LAW.broken(format!("{what}; it says {:?}", run.operator.report))));
                }
                self.go(self.now + LOOK_MS)?;
            }
            let run = self.backed(place);
            let (view, is_reported) = (run.damaged_view(), run.reports_loss());
            run.laws.judge_mended(&run.world, view, is_reported).map_err(|text| run.world.trace.locate(text))?;
            run.saw_if(has_hurt && !is_reported, Sometimes::ObjectMended);
            run.bucket.damaged.clear();
        }
        Ok(())
    }
}

impl Backed {
    fn damage_for_good(&mut self) {
        let folder = *self.rng.one_of(&["/packs/", "/packs/", "/cuts/", "/indexes/", "/catalogs/", "/stand-ins/"]);
        let mut names = self.bucket.objects.names();
        names.retain(|name| name.contains(folder));
        // Without its newest cut, the store has gone back.
        names.pop_if(|_| folder == "/cuts/");
        let Some(name) = self.rng.shuffled(&names).pop() else { return };
        let bytes = self.bucket.objects.get(&name).filter(|_| self.rng.chance(50));
        let bytes = bytes.map(|bytes| flipped(self, true, bytes));
        self.note(format_args!("{name} is {} for good", if bytes.is_some() { "damaged" } else { "missing" }));
        self.bucket.damaged.insert(name, bytes);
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

    fn reports_loss(&self) -> bool {
        let mut problems = self.operator.report.iter().flat_map(|report| &report.problems);
        problems.any(|problem| [backup::WINDOW_DAMAGED, backup::PIN_DAMAGED].contains(&problem.kind.as_str()))
    }

    fn unmended(&self) -> Result<Option<String>, String> {
        let open = open_damage(&self.damaged_view(), &self.laws, self.reports_loss())?;
        let has_rpo = self.operator.report.as_ref().is_some_and(|report| report.rpo_ms.is_some());
        Ok(open.or_else(|| (!has_rpo).then(|| "the archivist has no RPO".to_owned())))
    }
}

/// Whether this is a catalog from before the window that neither its first cut nor a pinned one names. It belongs to a cut that only
/// completes a pinned one.
fn is_idle_catalog(view: &Archive, object: &str) -> bool {
    let name = object.rsplit_once('/').filter(|(folder, _)| folder.contains("/catalogs/"));
    let round = name.and_then(|(_, name)| name.split_once('-')?.0.parse::<u64>().ok());
    let Some(round) = round else { return false };
    let (Ok(floor), Ok(pins)) = (block_on(view.floor()), block_on(view.pins())) else { return false };
    let names_another =
        |cut| block_on(view.read_cut(cut)).is_ok_and(|it| it.cut.catalog.is_some_and(|named| named.round != round));
    round < floor && pins.iter().map(|it| it.pin.cut).chain([floor]).all(names_another)
}

/// Damage that the cluster has yet to mend or, if it cannot, to report. Or a report that it has yet to withdraw.
fn open_damage(view: &Archive, laws: &BackupLaws, is_reported: bool) -> Result<Option<String>, String> {
    let verified =
        block_on(view.verify(true, &|_| {})).map_err(|error| LAW.broken(format!("verify fails: {error}")))?;
    // A take-over that could not read a cut has written no spare of it.
    let lacks_spare = |damage: &Damage| {
        let cut = damage
            .object
            .rsplit_once('/')
            .filter(|(folder, _)| folder.contains("/cuts/"))
            .and_then(|(_, number)| number.parse::<u64>().ok());
        cut.is_some_and(|cut| block_on(view.read_cut(cut + 1)).is_ok_and(|next| next.cut.previous[..] == [0; 32]))
    };
    let is_settled = |damage: &Damage| {
        let is_lost = lacks_spare(damage) || damage.records.as_ref().is_some_and(|lost| laws.may_be_gone(lost));
        let is_unneeded =
            damage.cuts.is_none() && (damage.object.contains("/packs/") || is_idle_catalog(view, &damage.object));
        is_unneeded || (is_lost && is_reported)
    };
    if is_reported && verified.damage.is_empty() {
        return Ok(Some("the archivist reports damage, and there is none".to_owned()));
    }
    Ok(verified
        .damage
        .iter()
        .find(|damage| !is_settled(damage))
        .map(|damage| format!("the archivist leaves {damage:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::{Scribe, partition};

    #[test]
    fn a_report_settles_only_records_that_the_cluster_no_longer_has() {
        let mut scribe = Scribe::new(false);
        scribe.create_topic(1, "deleted", 1);
        scribe.produce(partition(1, 0), 3);
        scribe.upload();
        scribe.cut(true);
        let is_open =
            |is_reported| open_damage(&scribe.archive, &BackupLaws::default(), is_reported).unwrap().is_some();
        assert_eq!([false, true].map(is_open), [false, true]);
        for (folder, expected) in [("/packs/", [true, false]), ("/catalogs/", [true, true])] {
            scribe.store.names().iter().filter(|name| name.contains(folder)).for_each(|name| scribe.store.remove(name));
            assert_eq!([false, true].map(is_open), expected, "{folder}");
        }
    }
}
