//! The routes about the cluster as a whole: its state, the map, losses, brokers and configs.

use super::Aged;
use crate::cache::Freshness;
use crate::error::{Answer, ApiError, Kind};
use crate::extract::Query;
use crate::limits::{BALANCE_REFRESH, FRESH_PATIENCE, SLOW_REFRESH};
use crate::observe::overview::no_controller;
use crate::state::Console;
use crate::user::User;
use crate::views::loss::Loss;
use crate::views::map::{Map, Status};
use crate::views::nodes::{Node, NodeState, Role, nodes};
use axum::routing::get;
use axum::{Json, Router};
use client_cli::views::balance::BalanceStatus;
use client_cli::views::config::ConfigList;
use client_cli::views::dc::{Site, SiteLoss};
use client_core::Admin;
use client_core::admin::wire::ResourceKind;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::timeout;

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/status", get(status))
        .route("/api/map", get(map))
        .route("/api/loss", get(loss))
        .route("/api/brokers", get(brokers))
        .route("/api/configs", get(configs))
}

async fn status(user: User) -> Answer<Aged<Status>> {
    let (overview, freshness) = user.observer.overview().await?;
    Ok(Json(Aged { view: Status::new(&overview, freshness.has_failed), freshness }))
}

async fn map(user: User) -> Answer<Aged<Map>> {
    let (overview, freshness) = user.observer.overview().await?;
    // The map does not wait for the first forecast, which takes seconds in a large cluster.
    let forecast = timeout(FRESH_PATIENCE + FRESH_PATIENCE / 10, user.observer.forecast(&overview)).await;
    let forecast = forecast.ok().and_then(Result::ok);
    let (forecast, age_ms) = forecast.map(|(forecast, fetched)| (forecast, fetched.age_ms)).unwrap_or_default();
    let freshness = forecast.aged(age_ms, &overview, freshness);
    Ok(Json(Aged { view: Map::new(&overview, &forecast, freshness.has_failed), freshness }))
}

#[derive(Deserialize)]
struct Chosen {
    /// An area, or a node such as `broker 3`.
    of: String,
}

#[derive(Serialize)]
struct LossAnswer {
    freshness: Freshness,
    of: String,
    loss: Loss,
}

async fn loss(user: User, Query(Chosen { of }): Query<Chosen>) -> Answer<LossAnswer> {
    let (overview, freshness) = user.observer.overview().await?;
    let lost: Vec<_> =
        nodes(&overview, false).into_iter().filter(|node| node.id == of || node.is_within(&of)).collect();
    if lost.is_empty() {
        return Err(ApiError::new(Kind::NotFound, format!("the cluster has no node or site called {of:?}")));
    }
    if !overview.has_controller() || freshness.has_failed {
        return Err(no_controller());
    }
    let (forecast, fetched) = user.observer.forecast(&overview).await?;
    let unfinished = || ApiError::new(Kind::Busy, "the controller has not finished its forecast yet");
    let sites = forecast.sites_for(&overview).ok_or_else(unfinished)?;
    let answer = |freshness, name: &str, loss: &SiteLoss| {
        let loss = Loss::of_nodes(name, loss, sites.grace_ms, &overview.health);
        Ok(Json(LossAnswer { freshness, of: of.clone(), loss }))
    };
    // A region with one data centre is that data centre, from which there may be a failover.
    let is_it = |name: &str| name.starts_with(&of) && lost.iter().all(|node| node.is_within(name));
    if let Some(Site { name, if_lost: Some(loss), .. }) = sites.sites.iter().find(|site| is_it(&site.name)) {
        return answer(forecast.aged(fetched.age_ms, &overview, freshness), name, loss);
    }
    let numbers = |role| Vec::from_iter(lost.iter().filter(|node| node.role == role).map(|node| node.number));
    let fetch = |admin: Admin| {
        let (brokers, controllers) = (numbers(Role::Broker), numbers(Role::Controller));
        async move { admin.describe_loss(&brokers, &controllers).await.map(|loss| SiteLoss::from(&loss)) }
    };
    let (loss, freshness) = user.cached(&format!("{of} {:?}", overview.basis), SLOW_REFRESH, fetch).await?;
    answer(freshness, &of, &loss)
}

#[derive(Serialize)]
struct Brokers {
    brokers: Vec<BrokerRow>,
    controllers: Vec<ControllerRow>,
    balance: Option<Arc<BalanceStatus>>,
}

#[derive(Serialize)]
struct BrokerRow {
    id: u32,
    state: NodeState,
    why: Vec<String>,
    address: String,
    locality: String,
    leaders: Option<u32>,
    replicas: Option<u32>,
    bytes: Option<u64>,
    disk_percent: Option<u32>,
    bytes_in_per_second: Option<f64>,
    bytes_out_per_second: Option<f64>,
}

#[derive(Serialize)]
struct ControllerRow {
    id: u32,
    state: NodeState,
    address: String,
    locality: String,
    is_active: bool,
}

async fn brokers(user: User) -> Answer<Aged<Brokers>> {
    let (overview, freshness) = user.observer.overview().await?;
    let balance = async {
        let fetch = |admin: Admin| async move { BalanceStatus::gather(&admin).await };
        let can_answer = overview.has_controller() && !freshness.has_failed;
        if can_answer { user.cached("balance", BALANCE_REFRESH, fetch).await.ok() } else { None }
    };
    let (census, balance) = tokio::join!(user.observer.census(), balance);
    let census = census.ok().filter(|(_, freshness)| !freshness.has_failed);
    let (traffic, balance) =
        (census.map(|(census, _)| census.by_broker()).unwrap_or_default(), balance.map(|(b, _)| b));
    let broker = |node: Node| {
        let share = balance.iter().flat_map(|balance| &balance.brokers).find(|share| share.broker == node.number);
        let traffic = traffic.get(&node.number).copied().unwrap_or_default();
        BrokerRow {
            id: node.number,
            state: node.state,
            why: node.why,
            address: node.address,
            locality: node.locality,
            leaders: node.leaders,
            replicas: node.replicas,
            bytes: share.map(|share| share.now.bytes),
            disk_percent: share.and_then(|share| share.disk_percent),
            bytes_in_per_second: traffic.bytes_in_per_second,
            bytes_out_per_second: traffic.bytes_out_per_second,
        }
    };
    let controller = |Node { number, state, address, locality, is_active_controller, .. }| ControllerRow {
        id: number,
        state,
        address,
        locality,
        is_active: is_active_controller,
    };
    let all = nodes(&overview, freshness.has_failed).into_iter();
    let (brokers, controllers): (Vec<_>, Vec<_>) = all.partition(|node| node.role == Role::Broker);
    let brokers = brokers.into_iter().map(broker).collect();
    let controllers = controllers.into_iter().map(controller).collect();
    Ok(Json(Aged { freshness, view: Brokers { brokers, controllers, balance } }))
}

#[derive(Deserialize)]
struct Resource {
    topic: Option<String>,
    broker: Option<u32>,
}

async fn configs(user: User, Query(resource): Query<Resource>) -> Answer<ConfigList> {
    let (kind, name) = match (resource.topic, resource.broker) {
        (Some(_), Some(_)) => return Err(ApiError::new(Kind::Invalid, "name a topic or a broker, not both")),
        (Some(topic), None) => (ResourceKind::ResourceTopic, topic),
        (None, Some(broker)) => (ResourceKind::ResourceBroker, broker.to_string()),
        (None, None) => (ResourceKind::ResourceCluster, String::new()),
    };
    Ok(Json(ConfigList::gather(user.admin(), kind, &name).await?))
}
