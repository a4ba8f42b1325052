//! Situations and the findings that they lead to.

use super::*;
use crate::decide::tests::world::{World, b};
use protocol::ids::BrokerEpoch;
use protocol::metadata::draft::Fold;
use protocol::metadata::record::{
    BrokerRef, BrokerRegistered, Endpoint, Fact, ListenersAnnounced, NamedListener, TopicReplicationChanged,
};
use std::sync::Arc;

const NOW: Millis = 1_000_000;

/// Three controllers and three brokers with a topic, and nothing wrong.
struct Case {
    world: World,
    reports: Reports,
}

fn well() -> Condition {
    Condition {
        clock_ahead_ms: Some(3),
        disk: Some(Disk { free: 50 << 30, total: 100 << 30, full: false }),
        descriptors: Some(Descriptors { used: 100, allowed: 1_024 }),
        rtt_ms: Some(20),
        ..Condition::default()
    }
}

impl Case {
    fn new() -> Self {
        let mut world = World::of(3);
        world.topic("t", 2, 3, &[("min.insync.replicas", "2")]);
        let controller = |id: u32| ControllerReport {
            id,
            host: format!("c{id}"),
            active: id == 1,
            heard: (id != 1).then_some(NOW - 100),
            lag: Some(0),
            sealed_for: None,
            condition: well(),
        };
        let brokers = (1..=3).map(|id| (b(id), BrokerReport { condition: well(), ..BrokerReport::default() }));
        let reports = Reports {
            active_since: NOW - 60_000,
            controllers: (1..=3).map(controller).collect(),
            brokers: brokers.collect(),
            ..Reports::default()
        };
        Self { world, reports }
    }

    fn found(&mut self) -> Vec<Finding> {
        self.reports.problems = Arc::new(problems(&self.world.image));
        verdict(&self.world.image, &self.reports, NOW)
    }

    /// A cluster without topics, in which these brokers advertise such a host to applications.
    fn advertise(&mut self, hosts: &[(u32, &str)]) {
        self.world = World::of(3);
        for (id, host) in hosts {
            self.register(*id, Endpoint { host: (*host).to_owned(), port: 1 }, Vec::new());
        }
    }

    /// The same for a further listener, which has the port of the first one.
    fn advertise_outside(&mut self, hosts: &[(u32, &str)]) {
        self.world = World::of(3);
        for (id, host) in hosts {
            let client = self.world.broker(*id).client.clone();
            let endpoint = Endpoint { host: (*host).to_owned(), port: client.port };
            self.register(*id, client, vec![NamedListener { name: "outside".to_owned(), endpoint }]);
        }
    }

    /// Registers a broker again, with these listeners for applications.
    fn register(&mut self, id: u32, client: Endpoint, listeners: Vec<NamedListener>) {
        let known = self.world.broker(id).clone();
        let image = &mut self.world.image;
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: known.id, epoch: known.epoch }));
        let epoch = BrokerEpoch(image.cluster.last_broker_epoch.0 + 1);
        let at = BrokerRef { broker: known.id, epoch };
        image.fold(&Fact::BrokerRegistered(BrokerRegistered {
            broker: known.id,
            epoch,
            process_id: known.process_id,
            internal: known.internal,
            client,
            locality: known.locality,
            directories: known.directories,
            min_metadata_version: known.min_metadata_version,
            max_metadata_version: known.max_metadata_version,
            seen: image.brokers.view(known.id),
            proof_admissible: false,
        }));
        if !listeners.is_empty() {
            image.fold(&Fact::ListenersAnnounced(ListenersAnnounced { at, listeners }));
        }
        image.fold(&Fact::BrokerProved(at));
        image.fold(&Fact::BrokerUnfenced(at));
    }

    fn condition(&mut self, broker: u32) -> &mut Condition {
        &mut self.reports.brokers.get_mut(&b(broker)).expect("it reported").condition
    }
}

/// A certificate of a further listener that is valid for `lifetime` hours, of which `left` are left.
fn certificate(left: i64, lifetime: i64) -> Certificate {
    Certificate {
        set: "listener.outside".to_owned(),
        is_trusted_ca: false,
        subject: "CN=b".to_owned(),
        expiry: "2030-01-31 12:00:00 UTC".to_owned(),
        seconds_left: left * 3_600,
        lifetime_seconds: lifetime * 3_600,
    }
}

type Change = fn(&mut Case);

/// A kind of finding and the nodes that it names.
type Expected = (Kind, &'static [&'static str]);

/// A situation, the change that causes it, and the findings.
const TABLE: &[(&str, Change, &[Expected])] = &[
    ("nothing is wrong", |_| (), &[]),
    (
        "a controller is dead",
        |case| case.reports.controllers[2].heard = Some(NOW - 3_000),
        &[(Kind::ControllerDown, &["controller 3"])],
    ),
    ("a controller missed a few heartbeats", |case| case.reports.controllers[2].heard = Some(NOW - 400), &[]),
    (
        "a controller stopped a moment ago, or started again with an empty disk",
        |case| case.reports.controllers[2].heard = Some(NOW - 600),
        &[(Kind::NotHeardYet, &["controller 3"])],
    ),
    (
        "a controller was dead when this one took over",
        |case| case.reports.controllers[2].heard = None,
        &[(Kind::ControllerDown, &["controller 3"])],
    ),
    (
        "this one took over a moment ago",
        |case| {
            (case.reports.active_since, case.reports.controllers[2].heard) = (NOW - 100, None);
            case.reports.brokers.remove(&b(2));
        },
        &[(Kind::NotHeardYet, &["controller 3"]), (Kind::NotHeardYet, &["broker 2"])],
    ),
    (
        "a controller is behind",
        |case| case.reports.controllers[1].lag = Some(5_000),
        &[(Kind::ControllerBehind, &["controller 2"])],
    ),
    ("there is one controller", |case| case.reports.controllers.truncate(1), &[(Kind::NoSpareController, &[])]),
    (
        "a cluster of three controllers was recovered with one",
        |case| {
            case.reports.controllers.truncate(1);
            (case.world.image.cluster.incarnation, case.world.image.cluster.former_voters) = (7, 3);
        },
        &[(Kind::ControllersMissing, &[])],
    ),
    (
        "a cluster that has one controller on purpose was recovered",
        |case| {
            case.reports.controllers.truncate(1);
            (case.world.image.cluster.incarnation, case.world.image.cluster.former_voters) = (7, 1);
        },
        &[(Kind::NoSpareController, &[])],
    ),
    (
        "a recovered cluster has three controllers again",
        |case| (case.world.image.cluster.incarnation, case.world.image.cluster.former_voters) = (7, 3),
        &[],
    ),
    ("voters change", |case| case.reports.joint = true, &[(Kind::VotersChanging, &[])]),
    (
        "a broker is dead",
        |case| case.world.kill(&[2]),
        &[(Kind::BrokerDown, &["broker 2"]), (Kind::PartitionsUnderReplicated, &[])],
    ),
    (
        "a topic was restored without a replica that was on a removed broker",
        |case| {
            let topic = case.world.topic("restored", 1, 2, &[]).topic;
            let asks = TopicReplicationChanged { topic, replication_factor: 3 };
            case.world.image.fold(&Fact::TopicReplicationChanged(asks));
        },
        &[(Kind::PartitionsUnderReplicated, &[]), (Kind::NoGoal, &[])],
    ),
    (
        "every broker is dead",
        |case| case.world.kill(&[1, 2, 3]),
        &[
            (Kind::NoActiveBroker, &[]),
            (Kind::PartitionsOffline, &[]),
            (Kind::BrokerDown, &["broker 1"]),
            (Kind::BrokerDown, &["broker 2"]),
            (Kind::BrokerDown, &["broker 3"]),
        ],
    ),
    (
        "a broker is behind the metadata",
        |case| case.reports.brokers.get_mut(&b(1)).expect("it reported").lags = true,
        &[(Kind::BrokerBehind, &["broker 1"])],
    ),
    (
        "a broker's disk is full",
        |case| case.condition(3).disk = Some(Disk { free: 1 << 20, total: 100 << 30, full: true }),
        &[(Kind::BrokerDiskFull, &["broker 3"])],
    ),
    (
        "a controller's disk is full",
        |case| case.reports.controllers[0].condition.disk = Some(Disk { full: true, ..Disk::default() }),
        &[(Kind::ControllerDiskFull, &["controller 1"])],
    ),
    (
        "a disk is almost full",
        |case| case.condition(3).disk = Some(Disk { free: 900 << 20, total: 100 << 30, full: false }),
        &[(Kind::DiskLow, &["broker 3"])],
    ),
    (
        "a large disk is almost full",
        |case| case.condition(3).disk = Some(Disk { free: 500 << 30, total: 10 << 40, full: false }),
        &[(Kind::DiskLow, &["broker 3"])],
    ),
    (
        "one disk will be full in an hour, and another in a week",
        |case| {
            case.reports.controllers[1].condition.disk_full_in_ms = Some(3_600_000);
            case.condition(3).disk_full_in_ms = Some(7 * 86_400_000);
        },
        &[(Kind::DiskFilling, &["controller 2"])],
    ),
    (
        "a small disk is empty",
        |case| case.condition(3).disk = Some(Disk { free: 900 << 20, total: 1 << 30, full: false }),
        &[],
    ),
    (
        "few descriptors are left",
        |case| case.condition(1).descriptors = Some(Descriptors { used: 900, allowed: 1_024 }),
        &[(Kind::DescriptorsLow, &["broker 1"])],
    ),
    (
        "a transaction does not end",
        |case| case.condition(2).stalled_transactions = 1,
        &[(Kind::TransactionsStalled, &["broker 2"])],
    ),
    (
        "a broker's clock is two hours behind",
        |case| case.condition(3).clock_ahead_ms = Some(-7_200_000),
        &[(Kind::ClockWrong, &["broker 3"])],
    ),
    (
        "the active controller's own clock is wrong",
        |case| {
            let others = case.reports.controllers.iter_mut().skip(1).map(|c| &mut c.condition);
            let brokers = case.reports.brokers.values_mut().map(|broker| &mut broker.condition);
            others.chain(brokers).for_each(|condition| condition.clock_ahead_ms = Some(60_000));
        },
        &[(Kind::ClockWrong, &["controller 1"])],
    ),
    (
        "half of the clocks differ from the others",
        |case| {
            let brokers = case.reports.brokers.values_mut();
            brokers.for_each(|broker| broker.condition.clock_ahead_ms = Some(60_000));
        },
        &[(Kind::ClockWrong, &["controller 1", "controller 2", "controller 3", "broker 1", "broker 2", "broker 3"])],
    ),
    (
        "a broker has another round trip",
        |case| case.condition(2).rtt_ms = Some(100),
        &[(
            Kind::SettingsDiffer,
            &["controller 1", "controller 2", "controller 3", "broker 1", "broker 3", "broker 2"],
        )],
    ),
    (
        "older releases report nothing about themselves",
        |case| {
            case.reports.controllers.iter_mut().for_each(|controller| controller.condition = Condition::default());
            case.reports.brokers.values_mut().for_each(|broker| broker.condition = Condition::default());
        },
        &[],
    ),
    (
        "a broker advertises every address",
        |case| case.advertise(&[(2, "0.0.0.0")]),
        &[(Kind::AddressUnreachable, &["broker 2"])],
    ),
    (
        "a broker advertises its own machine among others",
        |case| case.advertise(&[(1, "localhost")]),
        &[(Kind::AddressUnreachable, &["broker 1"])],
    ),
    ("all are on one machine", |case| case.advertise(&[(1, "127.0.0.1"), (2, "localhost"), (3, "::1")]), &[]),
    (
        "further listeners advertise every address",
        |case| case.advertise_outside(&[(1, "0.0.0.0"), (2, "0.0.0.0"), (3, "::")]),
        &[
            (Kind::AddressUnreachable, &["broker 1"]),
            (Kind::AddressUnreachable, &["broker 2"]),
            (Kind::AddressUnreachable, &["broker 3"]),
        ],
    ),
    (
        "one further listener advertises its own machine among others",
        |case| case.advertise_outside(&[(1, "b1.example"), (2, "localhost")]),
        &[(Kind::AddressUnreachable, &["broker 2"])],
    ),
    (
        "a further listener is for each broker's own machine",
        |case| case.advertise_outside(&[(1, "127.0.0.1"), (2, "127.0.0.2")]),
        &[],
    ),
    (
        "two brokers advertise a load balancer",
        |case| case.advertise(&[(1, "lb.example"), (3, "LB.example.")]),
        &[(Kind::AddressShared, &["broker 1", "broker 3"])],
    ),
    (
        "two further listeners have one address in different spellings",
        |case| case.advertise_outside(&[(1, "2001:db8::1"), (2, "2001:DB8:0::1")]),
        &[(Kind::AddressShared, &["broker 1", "broker 2"])],
    ),
    (
        "a further listener has the address of the first one",
        |case| case.advertise_outside(&[(2, "b2")]),
        &[(Kind::AddressShared, &["broker 2"])],
    ),
    (
        "a broker has taken over the address of one that is gone",
        |case| {
            case.advertise(&[(1, "b.example"), (2, "b.example")]);
            case.world.kill(&[1]);
        },
        &[(Kind::EmptyBrokerDown, &["broker 1"])],
    ),
    (
        "a certificate has expired",
        |case| case.condition(2).certificates = vec![certificate(-1, 8_760)],
        &[(Kind::CertificateExpired, &["broker 2"])],
    ),
    (
        "a controller's certificate for a year has ten days left",
        |case| case.reports.controllers[1].condition.certificates = vec![certificate(240, 8_760)],
        &[(Kind::CertificateExpires, &["controller 2"])],
    ),
    (
        "a certificate for a day is half used",
        |case| case.condition(2).certificates = vec![certificate(12, 24)],
        &[(Kind::CertificateShortLived, &["broker 2"])],
    ),
    (
        "a certificate for a day was not renewed in time",
        |case| case.condition(2).certificates = vec![certificate(5, 24)],
        &[(Kind::CertificateExpires, &["broker 2"])],
    ),
    (
        "a broker has no keys for tokens",
        |case| case.condition(3).token_keys_error = Some("the answer has status 403".to_owned()),
        &[(Kind::TokenKeysMissing, &["broker 3"])],
    ),
    (
        "a broker cannot mend a log",
        |case| case.condition(3).unmended_damage = Some("orders/0 from byte 4096 of 0.log".to_owned()),
        &[(Kind::LogDamaged, &["broker 3"])],
    ),
    (
        "a leader cannot mend a log",
        |case| {
            let places = Some("orders/0 from byte 4096 of 0.log".to_owned());
            case.condition(3).unmended_damage.clone_from(&places);
            case.condition(3).unreadable_records = places;
        },
        &[(Kind::RecordsUnreadable, &["broker 3"]), (Kind::LogDamaged, &["broker 3"])],
    ),
];

#[test]
fn each_situation_leads_to_exactly_these_findings() {
    for (situation, change, expected) in TABLE {
        let mut case = Case::new();
        change(&mut case);
        let found = case.found();
        let named: Vec<(Kind, Vec<&str>)> =
            found.iter().map(|f| (f.kind, f.nodes.iter().map(String::as_str).collect())).collect();
        let expected: Vec<(Kind, Vec<&str>)> = expected.iter().map(|(kind, nodes)| (*kind, nodes.to_vec())).collect();
        assert_eq!(named, expected, "{situation}: {found:#?}");
        for finding in found {
            assert!(!finding.what.is_empty() && !finding.why.is_empty() && !finding.next.is_empty(), "{finding:?}");
        }
    }
}

#[test]
fn a_finding_about_a_dead_controller_says_what_the_next_failure_would_cost() {
    let mut case = Case::new();
    case.reports.controllers[2].heard = Some(0);
    let found = case.found();
    assert!(found[0].cost.contains("2 of 3") && found[0].next_loss.contains("nothing could be changed"), "{found:?}");
    let more = |id| ControllerReport { id, ..case.reports.controllers[1].clone() };
    case.reports.controllers = [case.reports.controllers.clone(), vec![more(4), more(5)]].concat();
    let found = case.found();
    assert!(found[0].next_loss.starts_with("1 more may be lost"), "{found:?}");
}

#[test]
fn a_finding_about_missing_replicas_says_what_the_next_failure_would_cost() {
    let mut case = Case::new();
    case.world.kill(&[3]);
    let found = case.found();
    let missing = found.iter().find(|f| f.kind == Kind::PartitionsUnderReplicated).expect("broker 3 had replicas");
    assert_eq!((missing.what.as_str(), missing.next_loss.as_str()), ("t/0, t/1", "2 of them would refuse acks=all"));
}

#[test]
fn a_ca_has_one_finding_that_names_every_setting_with_it() {
    let mut case = Case::new();
    let ca = |set: &str| Certificate { set: set.to_owned(), is_trusted_ca: true, ..certificate(-1, 8_760) };
    case.reports.controllers[0].condition.certificates = vec![ca("node")];
    case.condition(2).certificates = vec![ca("client"), ca("listener.outside")];
    let found = case.found();
    let [finding] = &found[..] else { panic!("{found:?}") };
    assert_eq!(
        (finding.kind, finding.what.as_str()),
        (Kind::CaExpired, "the CA \"CN=b\" expired at 2030-01-31 12:00:00 UTC")
    );
    assert_eq!(
        finding.why,
        "it is in tls.ca of controller 1, client.tls.ca of broker 2, listener.outside.tls.ca of broker 2"
    );
    assert_eq!(finding.nodes, ["controller 1", "broker 2"]);
}

#[test]
fn names_of_kinds_are_unique() {
    let names: std::collections::BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
    assert_eq!(names.len(), Kind::ALL.len());
}

#[test]
fn a_sealed_controller_is_named_with_both_commands_until_it_votes_again() {
    let mut case = Case::new();
    let before = case.found();
    case.reports.controllers[2].sealed_for = Some("eu/west".to_owned());
    assert_eq!(case.found(), before, "Raft has heard from it since");
    case.reports.controllers[2].heard = Some(NOW - 30_000);
    let found = case.found();
    assert_eq!((found[0].kind, found[0].what.as_str()), (Kind::ControllerSealed, "controller 3 is sealed"));
    for command in ["`seawall dc failover --lost eu/west`", "`seawall dc failover --lost eu/west --cancel`"] {
        assert!(found[0].next.contains(command), "{found:?}");
    }
    assert!(found.iter().all(|finding| finding.kind != Kind::ControllerDown), "{found:?}");
}

#[test]
fn a_stopped_broker_without_replicas_is_still_known_to_have_records_set_aside() {
    let mut case = Case::new();
    case.world = World::of(3);
    case.world.kill(&[1]);
    case.reports.set_aside_on.insert(b(1));
    let kinds: Vec<_> = case.found().iter().map(|finding| finding.kind).collect();
    assert_eq!(kinds, [Kind::RecordsSetAside, Kind::EmptyBrokerDown]);
}
