//! `seawall dc status`: prints the state of each data centre and rack, and what its loss would cost now.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{cells, table};
use crate::views::dc::{Affected, Site, SiteLoss, SiteStatus};
use clap::Args;
use client_core::limits::{FORECAST_PATIENCE_MS, POLL_PAUSE_MS, TOPICS_SHOWN_MAX};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Args)]
#[command(
    after_help = "STOPPED, DEGRADED and ONLY COPY count partitions. PAUSE is how long the others take no writes if the \
site's processes are killed, and if they fall silent; clients add their own delays."
)]
pub struct Arguments {
    /// Show only this region, data centre or rack, such as eu/dc1, and name more topics
    area: Option<String>,
    /// Exit with 3 unless each site that is shown could be lost now without stopping anything or losing records
    #[arg(long)]
    check: bool,
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let (admin, area) = (context.admin()?, arguments.area.as_deref().unwrap_or_default());
    let mut view = SiteStatus::gather(&admin, area).await?;
    let deadline = Instant::now() + Duration::from_millis(FORECAST_PATIENCE_MS);
    while arguments.check && view.age_ms > 0 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(POLL_PAUSE_MS)).await;
        view = SiteStatus::gather(&admin, area).await?;
    }
    let names = if arguments.area.is_some() { usize::MAX } else { TOPICS_SHOWN_MAX };
    context.out.show(&view, || text(&view, names))?;
    Ok(if !arguments.check || view.survives_each() { Exit::Ok } else { Exit::ConditionFalse })
}

/// The table, and a paragraph for each site whose loss would cost more than a pause. `names`: how many topics a line names at most.
fn text(view: &SiteStatus, names: usize) -> String {
    let head = [
        "site",
        "state",
        "brokers",
        "controllers",
        "leaders",
        "if lost now",
        "stopped",
        "degraded",
        "only copy",
        "pause",
    ];
    let mut text = table(&head, view.sites.iter().map(row));
    if view.stopped_partitions > 0 {
        let count = partitions(view.stopped_partitions);
        text.push_str(&format!(
            "\n\nNot counted: {count} that cannot be written already; see `seawall cluster health`."
        ));
    }
    if view.age_ms > 0 {
        let age = view.age_ms.div_ceil(1_000);
        text.push_str(&format!("\n\nThe losses were tried on the cluster as it was {age} s ago."));
    }
    let mut of_dc = None;
    for (site, loss) in view.sites.iter().filter_map(|site| Some((site, site.if_lost.as_ref()?))) {
        let lines = details(&site.name, loss, view.grace_ms, names);
        if site.level == "dc" {
            of_dc = Some(lines.clone());
        } else if of_dc.as_ref() == Some(&lines) {
            continue;
        }
        if !lines.is_empty() {
            text.push_str(&format!("\n\nif {} is lost now:", site.name));
            text.extend(lines.iter().map(|(name, line)| format!("\n  {:12}{line}", format!("{name}:"))));
        }
    }
    text
}

fn row(site: &Site) -> Vec<String> {
    let share = |part: u32, all: u32| if all == 0 { "-".to_owned() } else { format!("{part}/{all}") };
    let active = if site.has_active_controller { " (active)" } else { "" };
    let controllers = share(site.answering_controllers, site.controllers) + active;
    let mut row =
        cells(&[&site.name, &site.state, &share(site.active_brokers, site.brokers), &controllers, &site.leaders]);
    row.extend(site.if_lost.as_ref().map_or_else(
        || vec!["unknown".to_owned(); 5],
        |loss| {
            let stopped = loss.offline.partitions + loss.refused.partitions;
            cells(&[&verdict(loss), &stopped, &loss.degraded.partitions, &loss.only_copy.partitions, &pause(loss)])
        },
    ));
    row
}

/// What a loss would cost, in a few words. Those that mean more than a pause are in capitals.
pub fn verdict(loss: &SiteLoss) -> &'static str {
    match loss {
        SiteLoss { has_all_brokers: true, .. } => "EVERYTHING STOPS",
        SiteLoss { controllers_continue: false, .. } => "NEEDS AN OPERATOR",
        SiteLoss { only_copy: Affected { partitions: 1.., .. }, .. } => "LOSES RECORDS",
        SiteLoss { survived: false, .. } => "STOPS WRITES",
        SiteLoss { degraded: Affected { partitions: 1.., .. }, .. } => "goes on degraded",
        _ => "goes on",
    }
}

fn pause(loss: &SiteLoss) -> String {
    match loss.pause_after_kill_ms.zip(loss.pause_after_silence_ms) {
        _ if loss.has_all_brokers => "-".to_owned(),
        None => "-".to_owned(),
        Some((0, 0)) => "none".to_owned(),
        Some((kill, silence)) => format!("{:.1}-{:.1} s", kill as f64 / 1_000.0, silence as f64 / 1_000.0),
    }
}

/// Labelled lines about a loss that would cost more than a pause. `names`: how many topics a line names at most.
pub fn details(site: &str, loss: &SiteLoss, grace_ms: u64, names: usize) -> Vec<(&'static str, String)> {
    if loss.has_all_brokers {
        return vec![("stops", "everything, because all brokers are there".to_owned())];
    }
    let services = [
        (loss.controllers_continue, "controllers"),
        (loss.groups_continue, "consumer groups"),
        (loss.transactions_continue, "transactions"),
    ];
    let stopped: Vec<_> = services.into_iter().filter(|(goes_on, _)| !goes_on).map(|(_, name)| name).collect();
    let mut lines = Vec::from_iter((!stopped.is_empty()).then(|| ("stops", stopped.join(", "))));
    let effects = [
        ("offline", &loss.offline),
        ("no writes", &loss.refused),
        ("degraded", &loss.degraded),
        ("only copy", &loss.only_copy),
    ];
    lines.extend(effects.into_iter().filter_map(|(name, affected)| Some((name, topics(affected, names)?))));
    let Some(action) = &loss.by_hand else { return lines };
    let grace = humantime::format_duration(Duration::from_millis(grace_ms));
    lines.push(("later", format!("all other partitions stop after {grace} (lease.grace.ms)")));
    lines.push((
        "to do",
        match action.as_str() {
            "start-controllers" => "start the controllers that are down; `seawall quorum status` names them".to_owned(),
            "dc-failover" => format!("`seawall dc failover --lost {site}`"),
            "quorum-recover" => "bring the site back, or use `seawall quorum recover`".to_owned(),
            other => other.to_owned(),
        },
    ));
    lines.extend(topics(&loss.stopped_afterwards, names).map(|topics| ("even then", format!("no writes to {topics}"))));
    lines
}

/// Such as `12 partitions of clicks, orders and 2 more topics`. None if there are none.
fn topics(affected: &Affected, names: usize) -> Option<String> {
    let named = &affected.names[..affected.names.len().min(names)];
    let more = match (affected.topics as usize).saturating_sub(named.len()) {
        0 => String::new(),
        1 => " and 1 more topic".to_owned(),
        more => format!(" and {more} more topics"),
    };
    (affected.partitions > 0).then(|| format!("{} of {}{more}", partitions(affected.partitions), named.join(", ")))
}

pub(super) fn partitions(count: u32) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire;

    #[test]
    fn a_rack_that_says_the_same_as_its_data_centre_has_no_paragraph() {
        let some = Some(wire::AffectedTopics { partitions: 4, topics: 3, names: vec!["a".into(), "b".into()] });
        let site = |name: &str, loss: &wire::SiteLoss| wire::Site {
            name: name.to_owned(),
            is_rack: name.len() > 4,
            state: "up".into(),
            brokers: 2,
            active_brokers: 1,
            loss: Some(loss.clone()),
            ..Default::default()
        };
        let stuck = wire::SiteLoss { by_hand: "dc-failover".into(), offline: some.clone(), ..Default::default() };
        let degraded = wire::SiteLoss {
            controllers_continue: true,
            groups_continue: true,
            transactions_continue: true,
            degraded: some,
            pause_after_kill_ms: 600,
            pause_after_silence_ms: 2_160,
            ..Default::default()
        };
        let sites = vec![site("eu/a", &stuck), site("eu/b", &degraded), site("eu/b/1", &degraded)];
        let view = SiteStatus::from(&wire::DescribeSitesResponse { sites, grace_ms: 600_000, ..Default::default() });
        let expected = "\
SITE    STATE  BROKERS  CONTROLLERS  LEADERS  IF LOST NOW        STOPPED  DEGRADED  ONLY COPY  PAUSE
eu/a    up     1/2      -                  0  NEEDS AN OPERATOR        4         0          0  -
eu/b    up     1/2      -                  0  goes on degraded         0         4          0  0.6-2.2 s
eu/b/1  up     1/2      -                  0  goes on degraded         0         4          0  0.6-2.2 s

if eu/a is lost now:
  stops:      controllers, consumer groups, transactions
  offline:    4 partitions of a and 2 more topics
  later:      all other partitions stop after 10m (lease.grace.ms)
  to do:      `seawall dc failover --lost eu/a`

if eu/b is lost now:
  degraded:   4 partitions of a and 2 more topics";
        assert_eq!(text(&view, 1), expected);
    }
}
