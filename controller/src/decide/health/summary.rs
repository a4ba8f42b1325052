//! What `cluster health` states, for the simulation, which compares that with the truth.
//!
//! It knows neither the voters nor the nodes' reports about themselves. Those only add findings, so it is healthy whenever the
//! whole verdict is.

use super::finding::{Kind, Severity};
use super::{LinksHeard, Reports, problems, verdict};
use crate::decide::command::Now;
use crate::decide::sessions::Sessions;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::LinkReport;
use std::sync::Arc;

/// The verdict and the figures that are shown with it.
#[derive(Debug, Clone)]
pub struct Summary {
    /// There are no findings, or only notes.
    pub is_healthy: bool,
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
    /// As the active controller with these sessions would answer.
    pub fn of(image: &MetadataImage, sessions: &Sessions, links: &mut LinksHeard, now: Now) -> Self {
        links.expect(image.links.iter(), sessions.active_since().unwrap_or(now.mono), now.mono);
        let reports = Reports {
            wall_ms: sessions.time_reached(now),
            links: links.clone(),
            problems: Arc::new(problems(image)),
            ..Reports::of_sessions(image, sessions, now.mono)
        };
        let found = verdict(image, &reports, now.mono);
        let troubles = found.iter().filter(|finding| finding.kind.severity() != Severity::Note);
        let troubles: Vec<_> = troubles.map(|finding| format!("{}: {}", finding.what, finding.why)).collect();
        Self {
            is_healthy: troubles.is_empty(),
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
