//! Findings about cluster links. Their coordinator, a broker, finds most problems and reports them in its heartbeats. The controller
//! adds what a coordinator cannot say: that it has fallen silent, and, even then, that a link is fenced.
//!
//! Only the leader of `__links` is believed, and only for links that the image has. A report that has grown old counts as none.

use super::finding::{Finding, Kind};
use crate::decide::limits::LINK_SILENT_MS;
use protocol::ids::{BrokerId, LinkId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::admin::v1::{LinkProblem, LinkReport};
use std::collections::BTreeMap;

/// What this controller has heard about each link.
#[derive(Debug, Clone, Default)]
pub struct LinksHeard {
    links: BTreeMap<LinkId, Heard>,
    /// The time of the takeover after which the links were last looked at.
    active_since: Option<Millis>,
}

#[derive(Debug, Clone)]
struct Heard {
    /// When the report arrived, or since when the controller has been waiting for the first one.
    at: Millis,
    report: Option<LinkReport>,
    /// The link is older than the takeover, and has no report yet. The former controller may have known of problems.
    is_inherited: bool,
}

impl LinksHeard {
    /// Records the reports in a heartbeat.
    pub fn record(&mut self, image: &MetadataImage, from: BrokerId, reports: &[LinkReport], now: Millis) {
        let partition = image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
        if partition.and_then(|partition| partition.leader) != Some(from) {
            return;
        }
        for report in reports {
            if let Some(link) = image.links.by_name(&report.name).filter(|link| is_about(report, link)) {
                self.links.insert(link.id, Heard { at: now, report: Some(report.clone()), is_inherited: false });
            }
        }
    }

    /// Begins to wait for reports of new links, and forgets the links that are gone. `active_since`: when this controller took over.
    pub(crate) fn expect<'a>(&mut self, links: impl Iterator<Item = &'a Link>, active_since: Millis, now: Millis) {
        let is_inherited = self.active_since.replace(active_since) != Some(active_since);
        let mut before = std::mem::take(&mut self.links);
        let heard =
            |link: &Link| (link.id, before.remove(&link.id).unwrap_or(Heard { at: now, report: None, is_inherited }));
        self.links = links.map(heard).collect();
    }

    /// For how long the coordinator has said nothing about a link.
    fn silent_ms(&self, link: &Link, now: Millis) -> Millis {
        self.links.get(&link.id).map_or(0, |heard| now.saturating_sub(heard.at))
    }

    fn fresh(&self, link: &Link, now: Millis) -> Option<&LinkReport> {
        self.links.get(&link.id)?.report.as_ref().filter(|_| self.silent_ms(link, now) < LINK_SILENT_MS)
    }

    /// The fresh report, unless this cluster has changed sides since. A mirror's figures say nothing once it is the owner.
    fn of_present_role(&self, link: &Link, now: Millis) -> Option<&LinkReport> {
        let mut other_side = LinkState::ALL.into_iter().filter(|state| state.owns() != link.state.owns());
        self.fresh(link, now).filter(|report| other_side.all(|state| state.name() != report.state))
    }

    /// The state, lag and RPO of each link, by name. The state is the image's, which is never older than the report's. The RPO
    /// has grown by the report's age, since no later cut is known.
    pub(crate) fn figures<'a>(&self, links: impl Iterator<Item = &'a Link>, now: Millis) -> Vec<LinkReport> {
        let of = |link: &Link| LinkReport {
            link_id: link_id_bytes(link.id),
            name: link.name.clone(),
            state: link.state.name().to_owned(),
            lag_records: self.of_present_role(link, now).and_then(|report| report.lag_records),
            rpo_ms: self
                .of_present_role(link, now)
                .and_then(|report| Some(report.rpo_ms?.saturating_add(self.silent_ms(link, now)))),
            problems: Vec::new(),
        };
        let mut figures: Vec<_> = links.map(of).collect();
        figures.sort_by(|a, b| a.name.cmp(&b.name));
        figures
    }
}

/// Heartbeats may repeat the report of a deleted link after another has taken its name. Earlier releases send only the name.
fn is_about(report: &LinkReport, link: &Link) -> bool {
    report.link_id.is_empty() || report.link_id == link_id_bytes(link.id)
}

pub(super) fn findings<'a>(
    links: impl Iterator<Item = &'a Link>,
    heard: &LinksHeard,
    now: Millis,
    found: &mut Vec<Finding>,
) {
    for link in links {
        if link.state == LinkState::Fenced {
            found.push(fenced(link));
        }
        if heard.silent_ms(link, now) >= LINK_SILENT_MS {
            found.push(unreported(link, heard.silent_ms(link, now)));
        } else if heard.links.get(&link.id).is_some_and(|of_link| of_link.is_inherited) {
            found.push(not_heard_yet(link));
        }
        let problems = heard.fresh(link, now).into_iter().flat_map(|report| &report.problems);
        let problems = problems.filter(|problem| problem.kind != Kind::LinkFenced.name());
        found.extend(problems.map(|problem| reported(link, problem)));
    }
}

fn reported(link: &Link, problem: &LinkProblem) -> Finding {
    let kind = if problem.is_critical { Kind::LinkBroken } else { Kind::LinkWeak };
    Finding {
        reported_kind: Some(problem.kind.clone()),
        next: problem.cure.clone(),
        ..Finding::new(kind, format!("link {}: {}", link.name, problem.message))
    }
}

fn fenced(link: &Link) -> Finding {
    let name = &link.name;
    Finding {
        why: "the other cluster has taken it over".to_owned(),
        cost: "its topics take no writes here, and nothing is copied from the new owner".to_owned(),
        next_loss: "if the new owner is lost, so is everything that was written there".to_owned(),
        next: format!(
            "`seawall link resync {name}` makes this cluster the mirror; with `--dry-run` it shows which records it \
             would set aside"
        ),
        ..Finding::new(Kind::LinkFenced, format!("link {name} is fenced"))
    }
}

fn not_heard_yet(link: &Link) -> Finding {
    Finding {
        why: format!("the leader of {LINKS_TOPIC}/0 coordinates links, and has not reported to this controller"),
        next: "ask again in a moment".to_owned(),
        ..Finding::new(Kind::NotHeardYet, format!("the state of link {} is not known yet", link.name))
    }
}

fn unreported(link: &Link, silent_ms: Millis) -> Finding {
    Finding {
        why: format!(
            "the leader of {LINKS_TOPIC}/0 coordinates links, and has not reported for {} s",
            silent_ms / 1_000
        ),
        cost: "the lag is unknown, no cuts are stored, and the link cannot be switched".to_owned(),
        next: format!("`seawall explain partition {LINKS_TOPIC}/0` shows whether it has a leader; if so, read its log"),
        ..Finding::new(Kind::LinkUnreported, format!("link {} has no working coordinator", link.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::tests::world::World;
    use protocol::metadata::record::Fact;
    use protocol::testing::applied;
    use uuid::Uuid;

    fn link(state: LinkState) -> Link {
        Link { name: "dr".to_owned(), state, ..Link::default() }
    }

    /// A report that arrived at time 0, with these kinds of problems.
    fn heard(problems: &[(&str, bool)]) -> LinksHeard {
        let problem = |(kind, is_critical): &(&str, bool)| LinkProblem {
            kind: (*kind).to_owned(),
            is_critical: *is_critical,
            message: "it hurts".to_owned(),
            cure: "rest".to_owned(),
        };
        let problems = problems.iter().map(problem).collect();
        let report = LinkReport { lag_records: Some(5), rpo_ms: Some(900), problems, ..LinkReport::default() };
        having(report)
    }

    fn having(report: LinkReport) -> LinksHeard {
        let heard = Heard { at: 0, report: Some(report), is_inherited: false };
        LinksHeard { links: [(LinkId::default(), heard)].into(), active_since: None }
    }

    fn found(link: &Link, heard: &LinksHeard, now: Millis) -> Vec<Finding> {
        let mut found = Vec::new();
        findings([link].into_iter(), heard, now, &mut found);
        found
    }

    fn kinds(found: &[Finding]) -> Vec<Kind> {
        found.iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn an_old_report_does_not_make_a_link_look_healthy() {
        let (link, heard) = (link(LinkState::Mirroring), heard(&[]));
        let rpo_at = |now| heard.figures([&link].into_iter(), now)[0].rpo_ms;
        assert!(found(&link, &heard, LINK_SILENT_MS - 1).is_empty());
        assert_eq!(rpo_at(LINK_SILENT_MS - 1), Some(899 + LINK_SILENT_MS));
        assert_eq!(kinds(&found(&link, &heard, LINK_SILENT_MS)), [Kind::LinkUnreported]);
        assert_eq!(rpo_at(LINK_SILENT_MS), None);
    }

    #[test]
    fn a_new_owner_does_not_show_the_figures_that_it_had_as_a_mirror() {
        let state = LinkState::Mirroring.name().to_owned();
        let report = LinkReport { state, lag_records: Some(0), rpo_ms: Some(900), ..LinkReport::default() };
        let heard = having(report);
        let shown = |state| heard.figures([&link(state)].into_iter(), 0).pop().map(|it| (it.lag_records, it.rpo_ms));
        assert_eq!(shown(LinkState::Mirroring), Some((Some(0), Some(900))));
        assert_eq!(shown(LinkState::Owning), Some((None, None)));
    }

    #[test]
    fn a_link_does_not_show_the_figures_of_a_deleted_one_with_its_name() {
        let [old, new] = [1, 2].map(|number| LinkId(Uuid::from_u128(number)));
        let mut world = World::of(3);
        world.topic(LINKS_TOPIC, 1, 3, &[]);
        let created = Link { id: new, turn: 1, step: 1, ..link(LinkState::Mirroring) };
        let (image, _) = applied(&world.image, &[Fact::LinkSet(created)]);
        let coordinator = image.topics.by_name(LINKS_TOPIC).unwrap().partition(0).unwrap().leader.unwrap();
        let rpo_after = |link_id| {
            let report = LinkReport { link_id, name: "dr".to_owned(), rpo_ms: Some(900), ..LinkReport::default() };
            let mut heard = LinksHeard::default();
            heard.record(&image, coordinator, &[report], 0);
            heard.figures(image.links.iter(), 0)[0].rpo_ms
        };
        let ids = [link_id_bytes(old), link_id_bytes(new), Default::default()];
        assert_eq!(ids.map(rpo_after), [None, Some(900), Some(900)]);
    }

    #[test]
    fn the_wait_for_a_first_report_begins_when_the_link_is_noticed() {
        let (link, mut heard) = (link(LinkState::Owning), LinksHeard::default());
        heard.expect(std::iter::empty(), 0, 0);
        for now in [50_000, 49_999 + LINK_SILENT_MS] {
            heard.expect([&link].into_iter(), 0, now);
            assert!(found(&link, &heard, now).is_empty());
        }
        assert_eq!(kinds(&found(&link, &heard, 50_000 + LINK_SILENT_MS)), [Kind::LinkUnreported]);
        heard.expect(std::iter::empty(), 0, 0);
        assert!(heard.links.is_empty());
    }

    #[test]
    fn a_new_controller_does_not_call_a_link_healthy_before_its_first_report() {
        let link = link(LinkState::Mirroring);
        let kinds_at = |heard: &mut LinksHeard, now| {
            heard.expect([&link].into_iter(), 100, now);
            kinds(&found(&link, heard, now))
        };
        let mut restarted = LinksHeard::default();
        assert_eq!(kinds_at(&mut restarted, 100), [Kind::NotHeardYet]);
        assert_eq!(kinds_at(&mut restarted, 99 + LINK_SILENT_MS), [Kind::NotHeardYet]);
        assert_eq!(kinds_at(&mut restarted, 100 + LINK_SILENT_MS), [Kind::LinkUnreported]);
        assert!(kinds_at(&mut heard(&[]), 100).is_empty(), "it has had a report as a standby");
    }

    #[test]
    fn problems_keep_their_names_and_cures_and_a_fenced_link_is_reported_once() {
        let heard = heard(&[("link-fenced", true), ("link-unreachable", true), ("link-paused", false)]);
        let found = found(&link(LinkState::Fenced), &heard, 0);
        assert_eq!(kinds(&found), [Kind::LinkFenced, Kind::LinkBroken, Kind::LinkWeak]);
        assert!(found[0].next.contains("`seawall link resync dr`"));
        assert_eq!(found[1].reported_kind.as_deref(), Some("link-unreachable"));
        assert_eq!((found[1].what.as_str(), found[1].next.as_str()), ("link dr: it hurts", "rest"));
    }
}
