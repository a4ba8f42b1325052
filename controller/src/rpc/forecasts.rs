//! Keeps the latest forecast for all sites, and reports it as metrics. A forecast is made only when somebody asks, on a thread of its own,
//! and one at a time. In a large cluster that takes seconds, so callers may get an older one.

use super::Context;
use crate::clock;
use crate::decide::limits::CONTROLLER_SILENT_MS;
use crate::decide::membership::standing::Standing;
use crate::decide::survival::foresight::sites::{self, Losses, Voter};
use crate::limits::{FORECAST_AGE_MS_MAX, FORECAST_QUICK_MS, FORECAST_REST_FACTOR};
use crate::metrics as name;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use transport::machine;

#[derive(Default)]
pub(crate) struct Forecasts {
    latest: Mutex<Option<Arc<Made>>>,
    /// Held while one is being made.
    making: Arc<tokio::sync::Mutex<()>>,
}

struct Made {
    losses: Losses,
    basis: Basis,
    began: Millis,
    took_ms: Millis,
}

/// What a forecast depends on. It is current for as long as this stays the same.
#[derive(Clone, PartialEq, Eq)]
struct Basis {
    /// Batch number and chain hash.
    image: (BatchNo, u64),
    voters: Vec<Voter>,
    /// A broker can become unwell without any change of the image.
    standing: Standing,
}

impl Basis {
    fn of(context: &Context, image: &MetadataImage) -> Self {
        let standing = context.decider.sessions().lock().standing().clone();
        Self { image: (image.batch_no, image.chain_hash), voters: voters(context), standing }
    }
}

/// When the next forecast may begin, so that forecasts take only a small share of a processor.
fn rests_until(began: Millis, took_ms: Millis) -> Millis {
    if took_ms <= FORECAST_QUICK_MS { began } else { began + FORECAST_AGE_MS_MAX.min(took_ms * FORECAST_REST_FACTOR) }
}

/// The voters as the active controller sees them. Health counts one as down after the same silence.
pub(super) fn voters(context: &Context) -> Vec<Voter> {
    voters_with_ids(context).1
}

fn voters_with_ids(context: &Context) -> (Vec<u32>, Vec<Voter>) {
    let now = transport::clock::now();
    let since_takeover = now.saturating_sub(context.decider.sessions().lock().active_since().unwrap_or(now));
    let patience = Duration::from_millis(context.timers.election_max_ms.max(CONTROLLER_SILENT_MS));
    let voters = context.quorum.status().voters.into_iter().map(|status| {
        let is_active = status.voter == context.quorum.me();
        let answers = is_active || status.silent.unwrap_or(Duration::from_millis(since_takeover)) < patience;
        (status.voter.id, Voter { locality: status.node.locality.parse().ok(), answers, is_active })
    });
    voters.unzip()
}

/// Makes a forecast, unless the latest is current or the rest after it is not over.
async fn refresh(context: Arc<Context>) -> Result<(), ApiError> {
    let _alone = context.forecasts.making.lock().await;
    let (image, now) = (context.feed.image(), clock::now());
    let (basis, latest) = (Basis::of(&context, &image), context.forecasts.latest.lock().clone());
    if latest.is_some_and(|made| made.basis == basis || now.mono < rests_until(made.began, made.took_ms)) {
        return Ok(());
    }
    let (sessions, voters) = (context.decider.sessions().lock().clone(), basis.voters.clone());
    let losses = machine::blocking(move || Losses::foresee(&image, &sessions, now, &voters)).await.map_err(stopped)?;
    let took_ms = transport::clock::now().saturating_sub(now.mono);
    *context.forecasts.latest.lock() = Some(Arc::new(Made { losses, basis, began: now.mono, took_ms }));
    Ok(())
}

pub(super) fn stopped(error: tokio::task::JoinError) -> ApiError {
    ApiError::new(ErrorCode::ShuttingDown, error.to_string())
}

/// The sites within an area. Waits at most `patience` for a current forecast, which is finished in any case.
pub(super) async fn describe(
    context: &Arc<Context>,
    area: String,
    patience: Duration,
) -> Result<wire::DescribeSitesResponse, ApiError> {
    if let Ok(finished) = tokio::time::timeout(patience, tokio::spawn(refresh(Arc::clone(context)))).await {
        finished.map_err(stopped)??;
    }
    let (image, now) = (context.feed.image(), transport::clock::now());
    let basis = Basis::of(context, &image);
    let age_ms = |made: &Made| if made.basis == basis { 0 } else { now.saturating_sub(made.began).max(1) };
    let latest = context.forecasts.latest.lock().clone().map(|made| (age_ms(&made), made));
    let Some((age_ms, made)) = latest.filter(|(age_ms, _)| *age_ms <= 2 * FORECAST_AGE_MS_MAX) else {
        return Err(ApiError::new(ErrorCode::Overloaded, "the forecast is not finished yet; ask again in a moment"));
    };
    let described =
        machine::blocking(move || made.losses.describe(&image, &basis.voters, &area)).await.map_err(stopped)??;
    Ok(wire::DescribeSitesResponse { age_ms, ..described })
}

/// What the loss of the nodes that a request names would cost. It is tried for each request, but never beside another forecast.
pub(super) async fn describe_loss(
    context: &Context,
    request: &wire::DescribeSitesRequest,
) -> Result<wire::DescribeSitesResponse, ApiError> {
    let alone = Arc::clone(&context.forecasts.making).lock_owned().await;
    let (image, now, (ids, voters)) = (context.feed.image(), clock::now(), voters_with_ids(context));
    let brokers: BTreeSet<_> = request.lost_brokers.iter().copied().map(BrokerId).collect();
    if let Some(id) = brokers.iter().find(|id| image.brokers.get(**id).is_none()) {
        return Err(ApiError::bad(ErrorCode::UnknownBroker, "broker", id, "a registered broker"));
    }
    if let Some(id) = request.lost_controllers.iter().find(|id| !ids.contains(id)) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "controller", id, "a controller with a vote"));
    }
    let seats = (0..ids.len()).filter(|seat| request.lost_controllers.contains(&ids[*seat])).collect();
    let sessions = context.decider.sessions().lock().clone();
    let foresee = move || {
        // The thread keeps the turn even if the caller has given up.
        let _alone = alone;
        sites::loss_of_nodes(&image, &sessions, now, &voters, &brokers, &seats)
    };
    machine::blocking(foresee).await.map_err(stopped)
}

/// The samples of a forecast. They are written here and not recorded, so that they vanish with their site, and on a controller that is no
/// longer active. A site with all brokers is left out, since its loss always stops everything.
pub(super) fn metrics_text(sites: &[wire::Site]) -> String {
    let mut samples: [Vec<String>; 4] = Default::default();
    for site in sites {
        let Some(loss) = site.loss.as_ref().filter(|loss| !loss.has_all_brokers) else { continue };
        let labels = format!("site=\"{}\",level=\"{}\"", site.name, if site.is_rack { "rack" } else { "dc" });
        let [partitions, exposed, stops, pauses] = &mut samples;
        for (effect, affected) in [
            ("offline", &loss.offline),
            ("refused", &loss.refused),
            ("degraded", &loss.degraded),
            ("only_copy", &loss.only_copy),
        ] {
            let count = affected.as_ref().map_or(0, |affected| affected.partitions);
            partitions.push(format!("{{{labels},effect=\"{effect}\"}} {count}"));
        }
        exposed.push(format!("{{{labels}}} {}", loss.exposed_partitions));
        for (service, continues) in [
            ("controllers", loss.controllers_continue),
            ("groups", loss.groups_continue),
            ("transactions", loss.transactions_continue),
        ] {
            stops.push(format!("{{{labels},service=\"{service}\"}} {}", u8::from(!continues)));
        }
        for (failure, ms) in [("kill", loss.pause_after_kill_ms), ("silence", loss.pause_after_silence_ms)] {
            pauses.push(format!("{{{labels},failure=\"{failure}\"}} {}", ms as f64 / 1_000.0));
        }
    }
    let names = [name::SITE_LOSS_PARTITIONS, name::SITE_LOSS_EXPOSED, name::SITE_LOSS_STOPS, name::SITE_LOSS_PAUSE];
    let mut text = String::new();
    for (name, samples) in names.into_iter().zip(samples).filter(|(_, samples)| !samples.is_empty()) {
        text.push_str(&protocol::metrics::find(name).expect("every metric is in the table").header());
        text.extend(samples.iter().map(|sample| format!("{name}{sample}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_forecast_is_followed_by_a_rest() {
        assert_eq!(rests_until(1_000, FORECAST_QUICK_MS), 1_000);
        assert_eq!(rests_until(1_000, 3_000), 1_000 + 3_000 * FORECAST_REST_FACTOR);
        assert_eq!(rests_until(1_000, FORECAST_AGE_MS_MAX), 1_000 + FORECAST_AGE_MS_MAX);
    }

    #[test]
    fn samples_have_the_labels_of_the_table_and_leave_out_a_site_with_all_brokers() {
        let site = |name: &str, has_all_brokers| {
            let loss = wire::SiteLoss { has_all_brokers, pause_after_kill_ms: 600, ..Default::default() };
            wire::Site { name: name.to_owned(), loss: Some(loss), ..Default::default() }
        };
        assert_eq!(metrics_text(&[site("eu/a", true)]), "");
        let text = metrics_text(&[site("eu/b", false)]);
        assert!(text.contains("_pause_seconds{site=\"eu/b\",level=\"dc\",failure=\"kill\"} 0.6\n"), "{text}");
        for (name, rest) in text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('{')) {
            let labels: Vec<_> = rest.split(',').filter_map(|pair| pair.split('=').next()).collect();
            assert_eq!(labels, protocol::metrics::find(name).expect("it is in the table").labels, "{name}");
        }
    }
}
