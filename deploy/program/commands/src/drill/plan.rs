//! Which drills a command line asks for: each scenario in its layouts, and with its faults. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::shape::{Layout, Shape};
use crate::node::Role;
use clap::ValueEnum;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    /// A broker or the active controller is killed, freezes, is half cut off, or its disk hangs
    Node,
    /// A rack is lost, and returns
    Rack,
    /// A data centre is lost, and returns
    Dc,
    /// A whole cluster is lost; its mirror takes over, and hands back when it has returned
    Region,
    /// A cluster is lost with all its disks, and a new one is restored from the backup
    Outage,
    /// A topic is trimmed and deleted; it is undeleted, and restored from the moment before
    Mistake,
    /// Each of these, one after the other
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    /// The rack or data centre loses power
    Kill,
    /// Its machines freeze
    Freeze,
    /// It is cut off from the other sites and from the applications
    Cut,
    /// A broker is killed
    KillBroker,
    /// A broker freezes
    FreezeBroker,
    /// A broker reaches controllers and applications, but no other broker
    HalfCutBroker,
    /// No sync of a broker's disk returns
    HangDiskBroker,
    /// The active controller is killed
    KillController,
    /// The active controller freezes
    FreezeController,
    /// The active controller reaches the brokers, but no other controller
    HalfCutController,
    /// No sync of the active controller's disk returns
    HangDiskController,
}

/// What a fault does to its victims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    Kill,
    Freeze,
    Cut,
    HalfCut,
    HangDisk,
}

impl Fault {
    pub(super) fn harm(self) -> Harm {
        match self {
            Self::Kill | Self::KillBroker | Self::KillController => Harm::Kill,
            Self::Freeze | Self::FreezeBroker | Self::FreezeController => Harm::Freeze,
            Self::Cut => Harm::Cut,
            Self::HalfCutBroker | Self::HalfCutController => Harm::HalfCut,
            Self::HangDiskBroker | Self::HangDiskController => Harm::HangDisk,
        }
    }

    /// The role of the one node that fails. None for the faults of sites.
    pub(super) fn role(self) -> Option<Role> {
        match self {
            Self::Kill | Self::Freeze | Self::Cut => None,
            Self::KillBroker | Self::FreezeBroker | Self::HalfCutBroker | Self::HangDiskBroker => Some(Role::Broker),
            _ => Some(Role::Controller),
        }
    }
}

impl Scenario {
    /// The layouts in which it can run, and how many of the first ones it uses by default.
    fn layouts(self) -> (&'static [Layout], usize) {
        use Layout::{One, Three, Two, TwoAndAHalf, TwoRegions};
        match self {
            Self::Node | Self::Outage | Self::Mistake => (&[Three, TwoAndAHalf, Two, One], 1),
            Self::Rack => (&[One, Three, TwoAndAHalf, Two], 4),
            Self::Dc => (&[Three, TwoAndAHalf, Two], 3),
            Self::Region => (&[TwoRegions], 1),
            Self::All => (&[], 0),
        }
    }

    /// The faults among which `--fault` chooses, and how many of the first ones it uses by default.
    fn faults(self) -> (Vec<Fault>, usize) {
        let of =
            |is_node| Vec::from_iter(Fault::value_variants().iter().copied().filter(|f| f.role().is_some() == is_node));
        if self == Self::Node {
            (of(true), usize::MAX)
        } else if matches!(self, Self::Rack | Self::Dc) {
            (of(false), 1)
        } else {
            (Vec::new(), 0)
        }
    }
}

/// One drill, on a cluster of its own.
#[derive(Debug, Clone)]
pub(super) struct Trial {
    pub(super) scenario: Scenario,
    /// None if the scenario has no choice of faults.
    pub(super) fault: Option<Fault>,
    pub(super) shape: Shape,
}

impl Trial {
    /// Such as `dc, kill, 3dc`.
    pub(super) fn name(&self) -> String {
        self.words().join(", ")
    }

    pub(super) fn folder_name(&self) -> String {
        self.words().join("-")
    }

    fn words(&self) -> Vec<String> {
        [Some(name(&self.scenario)), self.fault.as_ref().map(name), Some(self.shape.name.clone())]
            .into_iter()
            .flatten()
            .collect()
    }
}

/// What a value is called on the command line.
pub(super) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// The drills to run. `copy` takes the place of all layouts. With `all`, the layouts and faults that are named select among the drills.
/// Errors: one of them applies to none.
pub(super) fn trials(
    asked: Scenario,
    layouts: &[Layout],
    faults: &[Fault],
    copy: Option<&Shape>,
) -> Result<Vec<Trial>, String> {
    let is_asked = |scenario: &Scenario| *scenario != Scenario::All && [*scenario, Scenario::All].contains(&asked);
    let scenarios: Vec<Scenario> = Scenario::value_variants().iter().copied().filter(is_asked).collect();
    check("--layout", layouts, scenarios.iter().flat_map(|scenario| scenario.layouts().0.iter().copied()), asked)?;
    check("--fault", faults, scenarios.iter().flat_map(|scenario| scenario.faults().0), asked)?;
    let mut trials = Vec::new();
    for scenario in scenarios {
        let shapes = match copy {
            // Without a second data centre, nothing would be left to measure.
            Some(copy) if scenario == Scenario::Dc && copy.data_centres_with_brokers() < 2 => Vec::new(),
            Some(copy) => vec![copy.clone()],
            None => chosen(layouts, scenario.layouts()).into_iter().map(Shape::of).collect(),
        };
        let (possible, usual) = scenario.faults();
        let mut variants: Vec<_> = chosen(faults, (&possible, usual)).into_iter().map(Some).collect();
        if possible.is_empty() && faults.is_empty() {
            variants.push(None);
        }
        for shape in shapes {
            trials.extend(variants.iter().map(|fault| Trial { scenario, fault: *fault, shape: shape.clone() }));
        }
    }
    match (trials.is_empty(), copy) {
        (false, _) => Ok(trials),
        (true, Some(_)) => {
            Err("the cluster of --like has all brokers in one data centre; drill a rack instead".to_owned())
        }
        (true, None) => Err("no scenario has both that --layout and that --fault".to_owned()),
    }
}

fn chosen<T: Copy + PartialEq>(named: &[T], (possible, usual): (&[T], usize)) -> Vec<T> {
    let possible = possible.iter().copied();
    if named.is_empty() { possible.take(usual).collect() } else { possible.filter(|one| named.contains(one)).collect() }
}

fn check<T: ValueEnum + PartialEq>(
    option: &str,
    named: &[T],
    possible: impl Iterator<Item = T>,
    scenario: Scenario,
) -> Result<(), String> {
    let possible: Vec<T> = possible.collect();
    let Some(wrong) = named.iter().find(|one| !possible.contains(one)) else { return Ok(()) };
    let allowed: Vec<String> = T::value_variants().iter().filter(|one| possible.contains(one)).map(name).collect();
    let allowed = if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") };
    Err(format!("{option} is {}, allowed for {}: {allowed}", name(wrong), name(&scenario)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(scenario: Scenario, layouts: &[Layout], faults: &[Fault]) -> Result<Vec<String>, String> {
        trials(scenario, layouts, faults, None).map(|trials| trials.iter().map(Trial::folder_name).collect())
    }

    #[test]
    fn a_scenario_runs_in_each_layout_or_with_each_fault_unless_some_are_named() {
        assert_eq!(names(Scenario::Dc, &[], &[]).unwrap(), ["dc-kill-3dc", "dc-kill-2.5dc", "dc-kill-2dc"]);
        assert_eq!(names(Scenario::Node, &[], &[]).unwrap().len(), 8);
        assert_eq!(names(Scenario::Node, &[Layout::Two], &[Fault::KillBroker]).unwrap(), ["node-kill-broker-2dc"]);
        assert_eq!(names(Scenario::All, &[Layout::One], &[Fault::Cut]).unwrap(), ["rack-cut-1dc"]);
    }

    #[test]
    fn what_does_not_apply_is_refused_with_what_does() {
        assert_eq!(
            names(Scenario::Dc, &[Layout::One], &[]).unwrap_err(),
            "--layout is 1dc, allowed for dc: 3dc, 2.5dc, 2dc"
        );
        let error = names(Scenario::Rack, &[], &[Fault::KillBroker]).unwrap_err();
        assert_eq!(error, "--fault is kill-broker, allowed for rack: kill, freeze, cut");
        assert!(trials(Scenario::Dc, &[], &[], Some(&Shape::of(Layout::One))).is_err());
    }
}
