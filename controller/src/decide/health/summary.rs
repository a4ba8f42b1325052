//! What `cluster health` states, for the simulation, which compares that with the truth.
//!
//! It does not know the voters, and of the nodes' reports about themselves only their damage. The rest only adds findings, so it is
//! healthy whenever the whole verdict is.

use super::finding::{Kind, Severity};
use super::{LinksHeard, Reports, problems, verdict};
use crate::decide::command::Now;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::LinkReport;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The verdict and the figures that are shown with it.
#[derive(Debug, Clone)]
pub struct Summary {
    /// There are no findings, or only notes.
    pub is_healthy: bool,
    /// It is healthy, or would be if no broker had damaged records.
    pub is_healthy_but_for_damage: bool,
    /// What is wrong, and why.
    pub troubles: Vec<String>,
    /// The notes about topics whose settings keep them from their survival goal.
    pub overridden_goals: Vec<String>,
    /// The state, lag and RPO of each link.
    pub links: Vec<LinkReport>,
    /// None if no backup runs, or its RPO is unknown.
    pub backup_rpo_ms: Option<Millis>,
}

impl Summary {
    /// As the active controller with these sessions would answer. `damage`: what brokers have reported that they cannot mend.
    pub fn of(
        image: &MetadataImage,
        sessions: &Sessions,
        links: &mut LinksHeard,
        damage: &BTreeMap<BrokerId, String>,
        now: Now,
    ) -> Self {
        links.expect(image.links.iter(), sessions.active_since().unwrap_or(now.mono), now.mono);
        let mut reports = Reports {
            wall_ms: sessions.time_reached(now),
            links: links.clone(),
            problems: Arc::new(problems(image)),
            ..Reports::of_sessions(image, sessions, now.mono)
        };
        for (id, report) in &mut reports.brokers {
            report.condition.unmended_damage = damage.get(id).filter(|places| !places.is_empty()).cloned();
        }
        let found = verdict(image, &reports, now.mono);
        let troubles = found.iter().filter(|finding| finding.kind.severity() != Severity::Note);
        let is_healthy_but_for_damage = troubles.clone().all(|finding| finding.kind == Kind::LogDamaged);
        let troubles: Vec<_> = troubles.map(|finding| format!("{}: {}", finding.what, finding.why)).collect();
        Self {
            is_healthy: troubles.is_empty(),
            is_healthy_but_for_damage,
            troubles,
            overridden_goals: found
                .into_iter()
                .filter(|it| it.kind == Kind::GoalOverridden)
                .map(|it| it.what)
                .collect(),
            links: links.figures(image.links.iter(), now.mono),
            backup_rpo_ms: sessions.backup.figures(image, now.mono).and_then(|figures| figures.rpo_ms),
        }
    }
}
