//! The findings when no active controller can be reached, from what brokers have found out by themselves.

use super::endpoint;
use super::health::Finding;
use crate::output::counted;
use client_core::admin::Outage;
use client_core::admin::wire_diagnosis::{Contact, InspectResponse, InspectedBroker, InspectedController, Partitions};
use client_core::limits::HEALTH_NAMED_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FROZEN: &str = "no leaders are elected and nothing can be changed";
const START: &str =
    "start the controllers, and check their logs; if their disks are lost, use `seawall quorum recover`";

/// Everything that is known to be wrong, worst first.
pub(super) fn findings(outage: &Outage) -> Vec<Finding> {
    let Some(best) = outage.best() else { return vec![without_inspection(outage)] };
    let mut found = vec![cut_off(best).unwrap_or_else(|| controllers(outage, best))];
    if found[0].kind == "no-active-controller" {
        found.extend(partitions(best));
        found.extend(brokers(outage, best));
    }
    found
}

/// Adds the controllers that a failover has sealed, right after the outage that they explain. `sealed`: the lost data centre, by id.
pub(super) fn with_seals(mut found: Vec<Finding>, sealed: &BTreeMap<u32, String>) -> Vec<Finding> {
    let seals = sealed.iter().map(|(id, lost)| Finding {
        why: format!("a failover from {lost} has sealed it and has not finished, so it does not vote"),
        next: format!(
            "if {lost} is lost, run `seawall dc failover --lost {lost}` again; otherwise undo it with `seawall dc failover --lost {lost} --cancel`"
        ),
        nodes: vec![format!("controller {id}")],
        ..finding("broken", "controller-sealed", format!("controller {id} is sealed"))
    });
    let rest = found.split_off(found.iter().take(1).filter(|first| first.level == "broken").count());
    found.into_iter().chain(seals).chain(rest).collect()
}

fn finding(level: &str, kind: &str, what: impl Into<String>) -> Finding {
    Finding { level: level.to_owned(), kind: kind.to_owned(), what: what.into(), ..Finding::default() }
}

fn no_controller(why: String, cost: String, next: String) -> Finding {
    Finding { why, cost, next, ..finding("broken", "no-active-controller", "no controller is active") }
}

fn without_inspection(outage: &Outage) -> Finding {
    let Some(quorum) = &outage.quorum else {
        let brokers = some_of(outage.without_metadata.iter().cloned());
        return Finding {
            what: "no broker that answers has heard from an active controller since its start".to_owned(),
            ..no_controller(
                format!("there is no metadata at {brokers}"),
                "these brokers serve nothing".to_owned(),
                START.to_owned(),
            )
        };
    };
    let why = match quorum.voters.len() {
        0 => "the controller that answers is not part of a quorum".to_owned(),
        voters => format!("{} of {} must run and reach one another", voters / 2 + 1, counted(voters, "controller")),
    };
    no_controller(why, format!("{FROZEN}; present leaders accept acks=all for `lease.grace.ms`"), START.to_owned())
}

/// There is an active controller, but only for brokers that this command cannot reach.
fn cut_off(best: &InspectResponse) -> Option<Finding> {
    let leased = best.brokers.iter().find(|broker| broker.lease.is_some_and(|lease| lease.has_lease))?;
    let name = format!("broker {}", best.broker_id);
    Some(Finding {
        why: format!(
            "broker {} has a lease, so a controller is active; but it does not answer this command",
            leased.id
        ),
        cost: format!("{name} will be fenced, and its metadata is out of date"),
        next: format!("repair its network; for the rest, ask with `-b {}`", endpoint(leased.client.as_ref())),
        nodes: vec![name.clone()],
        ..finding("broken", "broker-cut-off", format!("{name} cannot reach the active controller"))
    })
}

/// What a controller's silence or answer means, for people.
pub(super) fn contact_text(contact: Contact) -> &'static str {
    match contact {
        Contact::Answers => "answers",
        Contact::Refused => "is not running",
        Contact::Empty => "has no metadata log",
        Contact::Silent | Contact::Unspecified => "does not answer",
    }
}

fn controller_name(controller: &InspectedController) -> String {
    match controller.id {
        0 => format!("the controller at {}", endpoint(controller.endpoint.as_ref())),
        id => format!("controller {id}"),
    }
}

fn controllers(outage: &Outage, best: &InspectResponse) -> Finding {
    let (all, needed) = (best.controllers.len(), best.controllers.len() / 2 + 1);
    let down: Vec<_> = best.controllers.iter().filter(|c| c.contact() != Contact::Answers).collect();
    let each = best.controllers.iter().map(|c| format!("{} {}", controller_name(c), contact_text(c.contact())));
    let seen = format!("as broker {} sees it, {}", best.broker_id, each.collect::<Vec<_>>().join(", "));
    let cost = format!("{FROZEN}; {}", grace(best));
    let has_majority = all - down.len() >= needed;
    if has_majority && u64::try_from(best.without_lease_ms).is_ok_and(|ms| ms < best.election_ms) {
        let next = "ask again in a moment".to_owned();
        return Finding {
            why: seen,
            cost,
            next,
            ..finding("unknown", "controllers-electing", "the controllers are electing a leader")
        };
    }
    let (why, next) = if has_majority {
        let next = "check the controllers' logs, their disks, and the network between them";
        (format!("a majority answers, but has no leader; {seen}"), next.to_owned())
    } else {
        let next = match silent_site(outage, best) {
            Some(site) => format!(
                "nothing answers in {site}: bring it back, or if it is lost, use `seawall dc failover --lost {site}`, first with --dry-run"
            ),
            None if is_split(outage, best) => "repair the network: nodes that run cannot reach one another".to_owned(),
            None => START.to_owned(),
        };
        (format!("there is no majority, which takes {needed} of {all}; {seen}"), next)
    };
    let next_loss =
        "if a broker stops, its partitions cannot be written, and it cannot come back; do not restart brokers";
    let nodes = down.into_iter().map(controller_name).collect();
    Finding { next_loss: next_loss.to_owned(), nodes, ..no_controller(why, cost, next) }
}

/// For how long the brokers go on. The first one whose time is up stops every partition that it leads.
fn grace(best: &InspectResponse) -> String {
    let left = best.brokers.iter().filter_map(|broker| broker.lease).map(|lease| lease.serves_for_ms);
    match left.filter(|ms| *ms > 0).min() {
        Some(ms) => {
            let left = humantime::format_duration(Duration::from_secs(ms / 1_000));
            format!("acks=all and reads go on for {left} more (`lease.grace.ms`), but acks=1 and acks=0 are refused")
        }
        None => "`lease.grace.ms` is over, so nothing can be written or read".to_owned(),
    }
}

/// Whether a broker is known to run, although the broker of the best inspection may not reach it.
fn runs(outage: &Outage, broker: &InspectedBroker) -> bool {
    let mut all = outage.inspections.values().flat_map(|inspection| &inspection.brokers);
    all.any(|seen| seen.id == broker.id && seen.contact() == Contact::Answers)
}

fn is_split(outage: &Outage, best: &InspectResponse) -> bool {
    best.brokers.iter().any(|broker| broker.contact() != Contact::Answers && runs(outage, broker))
}

/// The data centre in which no node answers anybody, if there are two and that is true of just one.
fn silent_site<'a>(outage: &'a Outage, best: &'a InspectResponse) -> Option<&'a str> {
    let brokers = best.brokers.iter().map(|broker| (&broker.locality, runs(outage, broker)));
    let controllers = outage.inspections.values().flat_map(|inspection| &inspection.controllers);
    let nodes = brokers.chain(controllers.map(|c| (&c.locality, c.contact() == Contact::Answers)));
    let nodes: Vec<_> = nodes.filter_map(|(locality, answers)| Some((locality.rsplit_once('/')?.0, answers))).collect();
    let sites: BTreeSet<&str> = nodes.iter().map(|(site, _)| *site).collect();
    let mut silent = sites.iter().filter(|site| !nodes.contains(&(**site, true)));
    silent.next().copied().filter(|_| sites.len() == 2 && silent.next().is_none())
}

fn partitions(best: &InspectResponse) -> impl Iterator<Item = Finding> {
    let about = |list: &Option<Partitions>, kind: &str, why: &str, cost: &str| {
        let list = list.as_ref().filter(|list| list.count > 0)?;
        let next = "bring back the controllers first".to_owned();
        let what = listed(&list.names, list.count as usize);
        Some(Finding { why: why.to_owned(), cost: cost.to_owned(), next, ..finding("broken", kind, what) })
    };
    let why = "the leader is gone or does not serve, and only a controller can elect another";
    let leaderless = about(&best.without_leader, "partitions-offline", why, "nothing can be written or read there");
    let why = "a replica that acks=all needs is gone, and only a controller can change the ISR";
    let waiting = about(&best.without_follower, "partitions-under-min-isr", why, "nothing can be written there");
    leaderless.into_iter().chain(waiting)
}

/// Which brokers do not answer or serve, and which do.
fn brokers(outage: &Outage, best: &InspectResponse) -> Vec<Finding> {
    let problem = |broker: &InspectedBroker| {
        let (what, why, next) = match broker.contact() {
            Contact::Answers if broker.lease.is_none_or(|lease| lease.serves_for_ms > 0) => return None,
            Contact::Answers => (
                "does not serve",
                "it has restarted, or its grace time is over",
                "it serves again once a controller is active",
            ),
            _ if runs(outage, broker) => {
                ("is cut off", "it runs, but other brokers cannot reach it", "repair the network")
            }
            Contact::Refused => {
                ("is not running", "its machine refuses connections", "start it; it serves once a controller is active")
            }
            _ => ("does not answer", "it may be dead, frozen or cut off", "check its machine and the network"),
        };
        let name = format!("broker {}", broker.id);
        let base = finding("weak", "broker-down", format!("{name} {what}"));
        Some(Finding { why: why.to_owned(), next: next.to_owned(), nodes: vec![name], ..base })
    };
    let answering = best.brokers.iter().filter(|broker| broker.contact() == Contact::Answers);
    let answering = some_of(answering.map(|broker| broker.id.to_string()));
    let note = finding("note", "brokers-answering", format!("brokers that answer: {answering}"));
    best.brokers.iter().filter_map(problem).chain([note]).collect()
}

fn some_of(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    listed(&names[..names.len().min(HEALTH_NAMED_MAX)], names.len())
}

/// `a, b and 3 more`.
pub(crate) fn listed(names: &[String], total: usize) -> String {
    match total.saturating_sub(names.len()) {
        0 => names.join(", "),
        rest => format!("{} and {rest} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Contact::{Answers, Refused, Silent};
    use client_core::admin::wire_diagnosis::PingResponse;

    /// What broker `me` sees. Nodes are numbered from 1, each with the number of its data centre.
    fn seen_by(me: u32, controllers: &[(u32, Contact)], brokers: &[(u32, Contact)]) -> InspectResponse {
        let locality = |dc: u32| format!("eu/dc{dc}/r1");
        let controller = |(id, (dc, contact)): (u32, &(u32, Contact))| InspectedController {
            id,
            locality: locality(*dc),
            contact: (*contact).into(),
            ..Default::default()
        };
        let broker = |(id, (dc, contact)): (u32, &(u32, Contact))| {
            let lease = (*contact == Answers).then_some(PingResponse { has_lease: false, serves_for_ms: 590_400 });
            InspectedBroker { id, locality: locality(*dc), contact: (*contact).into(), lease, client: None }
        };
        InspectResponse {
            broker_id: me,
            controllers: (1..).zip(controllers).map(controller).collect(),
            brokers: (1..).zip(brokers).map(broker).collect(),
            without_lease_ms: 9_600,
            election_ms: 2_000,
            ..Default::default()
        }
    }

    fn found(inspections: &[InspectResponse]) -> Vec<Finding> {
        let inspections = inspections.iter().map(|inspection| (inspection.broker_id, inspection.clone())).collect();
        findings(&Outage { inspections, ..Outage::default() })
    }

    #[test]
    fn a_lost_majority_names_the_controllers_the_time_left_and_what_cannot_be_written() {
        let mut seen =
            seen_by(1, &[(1, Answers), (2, Refused), (3, Silent)], &[(1, Answers), (2, Answers), (3, Silent)]);
        seen.without_leader = Some(Partitions { count: 3, names: vec!["t/0".into()] });
        let found = found(&[seen]);
        let why = "there is no majority, which takes 2 of 3; as broker 1 sees it, controller 1 answers, controller 2 is not \
                   running, controller 3 does not answer";
        assert_eq!((found[0].why.as_str(), found[0].next.as_str()), (why, START));
        assert!(found[0].cost.contains("go on for 9m 50s more"), "{}", found[0].cost);
        let whats: Vec<_> = found.iter().map(|finding| finding.what.as_str()).collect();
        assert_eq!(
            whats,
            ["no controller is active", "t/0 and 2 more", "broker 3 does not answer", "brokers that answer: 1, 2"]
        );
    }

    #[test]
    fn a_failover_is_advised_only_if_one_of_two_sites_is_silent_for_everybody() {
        let (first, second) = ([(1, Answers), (2, Silent)], [(1, Silent), (2, Answers)]);
        assert!(found(&[seen_by(1, &first, &first)])[0].next.contains("`seawall dc failover --lost eu/dc2`"));
        let both = found(&[seen_by(1, &first, &first), seen_by(2, &second, &second)]);
        assert!(both[0].next.starts_with("repair the network"), "{both:?}");
        assert_eq!(both[1].what, "broker 2 is cut off");
        assert_eq!(
            found(&[seen_by(1, &first, &[(1, Answers), (2, Answers)])])[0].next,
            START,
            "a broker there answers"
        );
        let three = [(1, Answers), (2, Silent), (3, Silent)];
        assert_eq!(found(&[seen_by(1, &three, &three)])[0].next, START);
    }

    #[test]
    fn sealed_controllers_are_named_with_both_commands() {
        let plain = found(&[seen_by(1, &[(1, Answers), (2, Answers)], &[(1, Answers)])]);
        assert_eq!(with_seals(plain.clone(), &BTreeMap::new()), plain);
        let found = with_seals(plain, &BTreeMap::from([(2, "eu/dc1".to_owned())]));
        let whats: Vec<_> = found.iter().map(|finding| finding.what.as_str()).collect();
        assert_eq!(whats, ["no controller is active", "controller 2 is sealed", "brokers that answer: 1"]);
        for command in ["`seawall dc failover --lost eu/dc1`", "`seawall dc failover --lost eu/dc1 --cancel`"] {
            assert!(found[1].next.contains(command), "{found:?}");
        }
    }

    #[test]
    fn an_election_is_not_a_lost_quorum() {
        let seen = seen_by(1, &[(1, Refused), (2, Answers), (3, Answers)], &[(1, Answers)]);
        let electing = found(&[InspectResponse { without_lease_ms: 900, ..seen.clone() }]);
        assert_eq!((electing.len(), electing[0].level.as_str()), (1, "unknown"));
        assert!(found(&[seen])[0].why.starts_with("a majority answers, but has no leader"));
    }

    #[test]
    fn the_controllers_are_not_blamed_if_another_broker_has_a_lease() {
        let mut seen = seen_by(1, &[(1, Silent)], &[(1, Answers), (2, Answers)]);
        seen.brokers[1].lease = Some(PingResponse { has_lease: true, serves_for_ms: 600_000 });
        let kinds: Vec<_> = found(&[seen]).into_iter().map(|finding| finding.kind).collect();
        assert_eq!(kinds, ["broker-cut-off"]);
    }

    #[test]
    fn brokers_that_started_without_controllers_are_reported() {
        let found = findings(&Outage { without_metadata: ["b1:9092".to_owned()].into(), ..Outage::default() });
        assert_eq!((found[0].level.as_str(), found[0].why.as_str()), ("broken", "there is no metadata at b1:9092"));
    }
}
