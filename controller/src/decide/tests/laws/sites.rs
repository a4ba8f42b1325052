//! The random histories in two and a half data centres, with survival goals, observers, demotions and vitals.
//!
//! The vitals are made up without regard to what the brokers really do. No report, true or not, may cost a committed record.

use super::*;
use protocol::metadata::record::BrokerRef;
use protocol::metadata::survival::Goal;
use protocol::vitals::Vitals;

/// Brokers 1 and 2 are in the first data centre, 3 and 4 in the second, and 5 in the third.
pub(super) fn site_of(id: u32) -> u32 {
    id.div_ceil(2)
}

/// The reports that brokers send, and how often each kind of decision was made.
#[derive(Default)]
pub(super) struct Stretch {
    vitals: BTreeMap<u32, Vitals>,
    degraded: usize,
    restored: usize,
    promoted: usize,
    relieved: usize,
}

impl Stretch {
    pub(super) fn count(&mut self, image: &MetadataImage, old: &Partition, new: &Partition) {
        let (was, is) = (old.protection.degraded.is_some(), new.protection.degraded.is_some());
        assert!(was || !is || new.leader.is_some(), "degraded without a leader: {new:?}");
        self.degraded += usize::from(!was && is);
        self.restored += usize::from(was && !is);
        self.promoted += usize::from(new.promoted.len() > old.promoted.len());
        let is_running = old.leader.is_some_and(|leader| image.brokers.is_active(leader));
        self.relieved += usize::from(is_running && new.leader.is_some_and(|leader| old.elr.contains(&leader)));
    }
}

/// A record that is committed under the full rule of the goal `dc` is in two data centres.
pub(super) fn check_commit(image: &MetadataImage, state: &Partition) {
    let sites: BTreeSet<_> = image.localities(&state.isr).iter().map(|locality| locality.data_centre()).collect();
    let is_protected = state.protection.spread == Goal::DataCentre && state.protection.degraded.is_none();
    assert!(state.isr.len() >= 2 && (sites.len() >= 2 || !is_protected), "{state:?}");
}

impl Model {
    fn create_stretched(&mut self, name: &str, observers: &str) {
        let assignments = [[1, 3, 2, 4], [4, 2, 3, 1]].map(|on| wire::Assignment { replicas: on.to_vec() }).to_vec();
        let request = create(name, 0, 0, &[("survive", "dc"), ("observers", observers)]);
        self.queue.push(execute(wire::CreateTopicRequest { assignments, ..request }));
    }

    fn stretch(&mut self) -> &mut Stretch {
        self.stretch.as_mut().expect("a stretched cluster")
    }

    fn stretched_step(&mut self, faults: bool) {
        if faults {
            self.site_fault();
        }
        for id in 1..=BROKERS {
            let vitals = self.stretch().vitals.get(&id).cloned().unwrap_or_default();
            if let Some(epoch) = self.nodes[&id].epoch.filter(|_| self.nodes[&id].alive) {
                self.sessions.on_vitals(&self.image, BrokerRef { broker: b(id), epoch }, vitals, self.mono);
            }
        }
        self.step(faults);
    }

    fn site_fault(&mut self) {
        let id = self.pick();
        let (here, elsewhere): (Vec<u32>, Vec<u32>) = (1..=BROKERS).partition(|other| site_of(*other) == site_of(id));
        let silent = |peers: &[u32]| Vitals {
            unreachable: peers.iter().map(|peer| (b(*peer), 9_000)).collect(),
            ..Vitals::default()
        };
        let choose = |dice: &mut Dice, values: [&'static str; 2]| values[usize::from(dice.one_in(2))];
        match self.dice.below(250) {
            0..=1 => here.into_iter().for_each(|id| self.stop(id)),
            2..=21 if !self.nodes[&id].alive => self.start(id, true),
            22 if !self.nodes[&id].alive => self.start(id, false),
            23 => self.stop(id),
            24..=25 => self.stretch().vitals.extend(here.iter().map(|id| (*id, silent(&elsewhere)))),
            26..=27 => _ = self.stretch().vitals.insert(id, silent(&[here, elsewhere].concat())),
            28..=30 => _ = self.stretch().vitals.insert(id, Vitals { disk_stall_ms: 9_000, ..Vitals::default() }),
            31 => _ = self.stretch().vitals.insert(id, Vitals { is_disk_full: true, ..Vitals::default() }),
            32 => _ = self.stretch().vitals.insert(id, Vitals { sync_ms: 900, ..Vitals::default() }),
            33..=39 => self.stretch().vitals.clear(),
            40 => {
                let set = [("dc.loss.policy", choose(&mut self.dice, ["block", "degrade"]))];
                self.queue.push(execute(configs(wire::ResourceKind::ResourceTopic, "plain", &set, &[])));
            }
            41 => {
                let set = [("survive", choose(&mut self.dice, ["dc", "broker"]))];
                self.queue.push(execute(configs(wire::ResourceKind::ResourceTopic, "plain", &set, &[])));
            }
            42 => self.set_leadership(id, "demoted"),
            43..=45 => self.set_leadership(id, "normal"),
            _ => {}
        }
    }

    fn set_leadership(&mut self, id: u32, value: &str) {
        let set = [("leadership", value)];
        self.queue.push(execute(configs(wire::ResourceKind::ResourceBroker, &id.to_string(), &set, &[])));
    }
}

/// Also, once the faults end, every data centre is back, and every partition that has a leader has its full rule.
#[test]
fn no_history_of_lost_sites_and_bad_vitals_elects_a_leader_that_lacks_a_committed_record() {
    let mut seen = [0; 4];
    for seed in 0..SEEDS / 2 {
        eprintln!("seed {seed}");
        let mut model = Model { stretch: Some(Stretch::default()), ..Model::new(seed) };
        (0..60).for_each(|_| model.stretched_step(false));
        model.create_stretched("plain", "");
        model.create_stretched("observed", "eu/dc3:1");
        (0..2 * STEPS).for_each(|_| model.stretched_step(true));

        // A controller that has just started remembers no relapses, so its holds are short.
        model.standby = Sessions::new(timers());
        model.failover();
        model.stretch().vitals.clear();
        (1..=BROKERS).for_each(|id| model.set_leadership(id, "normal"));
        let dead: Vec<_> = (1..=BROKERS).filter(|id| !model.nodes[id].alive).collect();
        dead.into_iter().for_each(|id| model.start(id, true));
        (0..600).for_each(|_| model.stretched_step(false));
        model.check_healed();
        assert_eq!(model.image.cluster.lost_dcs, []);
        for state in model.image.topics.iter().flat_map(|topic| topic.partitions.iter()) {
            assert!(state.leader.is_none() || (state.protection.degraded.is_none() && state.promoted.is_empty()));
        }
        let Stretch { degraded, restored, promoted, relieved, .. } = *model.stretch();
        seen.iter_mut().zip([degraded, restored, promoted, relieved]).for_each(|(sum, count)| *sum += count);
    }
    assert!(seen.iter().all(|count| *count > 10), "degraded, restored, promoted, relieved by the ELR: {seen:?}");
}
