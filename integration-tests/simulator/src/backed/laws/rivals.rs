//! The pins that dispute cuts. Only a cluster with a clone writes one, and no restore then takes a disputed cut by itself.

use super::BackupLaws;
use crate::laws::{Law, holds};
use crate::sometimes::Sometimes;
use crate::world::World;
use archive::testing::block_on;
use archive::{Moment, Rival, Topics, Wanted};

impl BackupLaws {
    /// The store has taken a pin from this cluster.
    pub(in crate::backed) fn pin_written(&mut self, name: &str) -> Result<(), String> {
        let Some(rival) = Rival::of_pin(name) else { return Ok(()) };
        self.cuts.disputes.push(rival);
        holds(Law::CutsResume, self.cuts.is_shared, || format!("a cluster without a clone writes the pin {name}"))
    }

    /// A restore that names no cut takes none that a pin disputes. If this cluster has written one, that includes its clone's last cut.
    pub(in crate::backed) fn judge_disputes(&self) -> Result<(), String> {
        let (cuts, law) = (&self.cuts, Law::RestoredTopicEqualsItsCut);
        let Some(archive) = cuts.archive.as_ref().filter(|_| cuts.is_shared) else { return Ok(()) };
        let rivals = block_on(archive.rivals()).map_err(|error| law.broken(format!("no pin is listed: {error}")))?;
        let of_clone = cuts.of_clone.last().copied().filter(|_| !cuts.disputes.is_empty());
        let aims = rivals.iter().map(|rival| rival.seen).chain(of_clone);
        let times = aims.filter_map(|number| cuts.get(number)).map(|(state, _)| Moment::Time(state.head().time_ms));
        for moment in times.chain([Moment::Latest]) {
            let wanted = Wanted { moment, topics: Topics::All, groups: true, inexact: true };
            let Some((state, _)) = cuts.usable(&wanted).and_then(|number| cuts.get(number)) else { continue };
            let cut = state.head();
            let is_disputed = of_clone == Some(cut.number) || rivals.iter().any(|rival| rival.disputes(cut));
            holds(law, !is_disputed, || format!("{wanted:?} leads to cut {}, despite {rivals:?}", cut.number))?;
        }
        Ok(())
    }

    /// Each pin of a rival has to keep a cut that can be restored. That has this cluster's records, unless it is the clone's and this
    /// cluster has not claimed it. `objects` are those pins and their witnesses.
    pub(in crate::backed) fn judge_pins_of_rivals(&mut self, world: &World, objects: &[String]) -> Result<(), String> {
        let Some(archive) = self.cuts.archive.clone().filter(|_| self.cuts.is_shared) else { return Ok(()) };
        let pins = block_on(archive.pins()).map_err(|error| self.cuts.broken("the pins", &error))?;
        for pin in pins.into_iter().map(|pinned| pinned.pin).filter(|pin| Rival::of_pin(&pin.name).is_some()) {
            // A pin that has lost the race with an expiry was refused, and has no witness.
            let has_witness = objects.iter().any(|it| it.contains("/witnesses/") && it.ends_with(&pin.name));
            if !has_witness && pin.cut < self.cuts.first_of_window() {
                continue;
            }
            self.read(world, Moment::Pin(pin.name))?;
            self.tally.sometimes(Sometimes::RivalsCutRead);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::Scribe;
    use protocol::rpc::pb::archive::v1::Pin;

    #[test]
    fn only_a_cluster_with_a_clone_may_dispute_cuts_and_its_pin_has_to_cover_those_of_the_clone() {
        let (mut scribe, mut laws) = (Scribe::new(false), BackupLaws::default());
        assert!(laws.pin_written("pin-0").is_ok() && laws.pin_written("rival-1-2").is_err());
        scribe.create_topic(1, "orders", 1);
        for _ in 0..2 {
            scribe.cut(true);
            laws.cuts.written.push((scribe.state.clone(), 0));
        }
        (laws.cuts.archive, laws.cuts.is_shared) = (Some(scribe.archive.clone()), true);
        laws.cuts.of_clone.insert(2);
        assert!(laws.pin_written("rival-1-2").is_ok() && laws.judge_disputes().is_err());
        block_on(scribe.archive.pin(&Pin { name: "rival-1-2".to_owned(), cut: 1, lasts_ms: 0, hash: None })).unwrap();
        assert_eq!(laws.judge_disputes(), Ok(()));
    }
}
