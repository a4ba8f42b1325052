//! The view of data centres and racks: their state, and what the loss of each would cost.

use super::each;
use client_core::admin::wire;
use client_core::{Admin, Error};
use serde::Serialize;

/// `dc status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SiteStatus {
    /// Each data centre, followed by its racks.
    pub sites: Vec<Site>,
    /// The batch of metadata on which the losses were tried.
    pub batch_no: u64,
    /// How old that metadata is. 0 if it is current.
    pub age_ms: u64,
    /// Partitions that refuse `acks=all` already. The losses do not count them.
    pub stopped_partitions: u32,
    /// How long leaders go on without controllers.
    pub grace_ms: u64,
}

impl SiteStatus {
    /// `area`: a region, a data centre or a rack. Empty for all.
    pub async fn gather(admin: &Admin, area: &str) -> Result<Self, Error> {
        Ok(Self::from(&admin.describe_sites(area).await?))
    }

    /// Whether each of the sites is known to be dispensable now.
    pub fn survives_each(&self) -> bool {
        let is_survived = |site: &Site| site.if_lost.as_ref().is_some_and(|loss| loss.survived);
        self.age_ms == 0 && self.stopped_partitions == 0 && self.sites.iter().all(is_survived)
    }
}

impl From<&wire::DescribeSitesResponse> for SiteStatus {
    fn from(answer: &wire::DescribeSitesResponse) -> Self {
        let wire::DescribeSitesResponse { batch_no, age_ms, stopped_partitions, grace_ms, .. } = *answer;
        Self { sites: each(&answer.sites), batch_no, age_ms, stopped_partitions, grace_ms }
    }
}

/// A data centre or a rack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Site {
    pub name: String,
    /// `dc` or `rack`.
    pub level: &'static str,
    /// `up`, `evacuated`, `partly-down`, `down` or `lost`.
    pub state: String,
    pub brokers: u32,
    pub active_brokers: u32,
    pub controllers: u32,
    pub answering_controllers: u32,
    pub has_active_controller: bool,
    /// The number of partitions that are led there.
    pub leaders: u32,
    /// Null if the site is newer than the forecast.
    pub if_lost: Option<SiteLoss>,
}

impl From<&wire::Site> for Site {
    fn from(site: &wire::Site) -> Self {
        Self {
            name: site.name.clone(),
            level: if site.is_rack { "rack" } else { "dc" },
            state: site.state.clone(),
            brokers: site.brokers,
            active_brokers: site.active_brokers,
            controllers: site.controllers,
            answering_controllers: site.answering_controllers,
            has_active_controller: site.has_active_controller,
            leaders: site.leaders,
            if_lost: site.loss.as_ref().map(SiteLoss::from),
        }
    }
}

/// What the loss of a site would cost now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SiteLoss {
    /// Nothing would stop, and every acknowledged record has a copy elsewhere.
    pub survived: bool,
    pub controllers_continue: bool,
    pub groups_continue: bool,
    pub transactions_continue: bool,
    pub offline: Affected,
    pub refused: Affected,
    pub degraded: Affected,
    pub only_copy: Affected,
    /// Partitions that are placed to survive the loss, but would not, because replicas are out of sync.
    pub exposed_partitions: u32,
    /// Null if the pause lasts until an operator acts.
    pub pause_after_kill_ms: Option<u64>,
    pub pause_after_silence_ms: Option<u64>,
    /// What brings the controllers back: `start-controllers`, `dc-failover` or `quorum-recover`. Null if they go on.
    pub by_hand: Option<String>,
    /// What would still take no writes after that.
    pub stopped_afterwards: Affected,
    pub has_all_brokers: bool,
}

impl From<&wire::SiteLoss> for SiteLoss {
    fn from(loss: &wire::SiteLoss) -> Self {
        let [offline, refused, degraded, only_copy, stopped_afterwards] =
            [&loss.offline, &loss.refused, &loss.degraded, &loss.only_copy, &loss.stopped_afterwards]
                .map(|affected| affected.as_ref().map(Affected::from).unwrap_or_default());
        let serves = loss.controllers_continue && loss.groups_continue && loss.transactions_continue;
        Self {
            survived: serves && [&offline, &refused, &only_copy].iter().all(|affected| affected.partitions == 0),
            controllers_continue: loss.controllers_continue,
            groups_continue: loss.groups_continue,
            transactions_continue: loss.transactions_continue,
            offline,
            refused,
            degraded,
            only_copy,
            exposed_partitions: loss.exposed_partitions,
            pause_after_kill_ms: loss.controllers_continue.then_some(loss.pause_after_kill_ms),
            pause_after_silence_ms: loss.controllers_continue.then_some(loss.pause_after_silence_ms),
            by_hand: Some(loss.by_hand.clone()).filter(|action| !action.is_empty()),
            stopped_afterwards,
            has_all_brokers: loss.has_all_brokers,
        }
    }
}

/// The partitions that a loss affects in one way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Affected {
    pub partitions: u32,
    pub topics: u32,
    /// The first topics by name. There may be fewer than `topics`.
    pub names: Vec<String>,
}

impl From<&wire::AffectedTopics> for Affected {
    fn from(affected: &wire::AffectedTopics) -> Self {
        Self { partitions: affected.partitions, topics: affected.topics, names: affected.names.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::to_json;
    use serde_json::json;

    fn status(loss: wire::SiteLoss) -> SiteStatus {
        let site =
            wire::Site { name: "eu/a".into(), state: "up".into(), brokers: 2, loss: Some(loss), ..Default::default() };
        (&wire::DescribeSitesResponse { sites: vec![site], batch_no: 7, grace_ms: 9, ..Default::default() }).into()
    }

    fn some() -> Option<wire::AffectedTopics> {
        Some(wire::AffectedTopics { partitions: 3, topics: 2, names: vec!["t".into()] })
    }

    #[test]
    fn the_json_is_pinned() {
        let none = json!({"names": [], "partitions": 0, "topics": 0});
        let loss = json!({
            "by_hand": "dc-failover", "controllers_continue": false, "degraded": none, "exposed_partitions": 0,
            "groups_continue": false, "has_all_brokers": false, "offline": {"names": ["t"], "partitions": 3, "topics": 2},
            "only_copy": none, "pause_after_kill_ms": null, "pause_after_silence_ms": null, "refused": none,
            "stopped_afterwards": none, "survived": false, "transactions_continue": false,
        });
        let site = json!({
            "active_brokers": 0, "answering_controllers": 0, "brokers": 2, "controllers": 0, "has_active_controller": false,
            "if_lost": loss, "leaders": 0, "level": "dc", "name": "eu/a", "state": "up",
        });
        assert_eq!(
            to_json(&status(wire::SiteLoss { by_hand: "dc-failover".into(), offline: some(), ..Default::default() })),
            json!({"age_ms": 0, "batch_no": 7, "grace_ms": 9, "sites": [site], "stopped_partitions": 0})
        );
    }

    #[test]
    fn a_check_passes_only_on_a_current_forecast_in_which_nothing_stops() {
        let fine = || wire::SiteLoss {
            controllers_continue: true,
            groups_continue: true,
            transactions_continue: true,
            degraded: some(),
            ..Default::default()
        };
        assert!(status(fine()).survives_each());
        assert!(!status(wire::SiteLoss { only_copy: some(), ..fine() }).survives_each());
        assert!(!status(wire::SiteLoss { refused: some(), ..fine() }).survives_each());
        assert!(!SiteStatus { age_ms: 1, ..status(fine()) }.survives_each());
        assert!(!SiteStatus { stopped_partitions: 1, ..status(fine()) }.survives_each());
    }
}
