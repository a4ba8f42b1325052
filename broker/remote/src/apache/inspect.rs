//! Answers Inspect for Kafka: a survey, a trial cut, and the questions that only a check asks.

use super::gaps::{self, Evidence};
use super::layout::{self, Layout};
use super::survey::{Purpose, Survey, Unshown, if_any};
use super::{calls, catalog, cut};
use crate::errors::refused;
use crate::pool::Pool;
use kafka::messages::{DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest};
use protocol::error::ApiError;
use protocol::metadata::links::Terms;
use protocol::rpc::links;
use protocol::rpc::pb::link::v1::{Identity, InspectRequest, InspectResponse};
use tokio::time::Instant;

pub(super) async fn identity(pool: &Pool) -> Result<Identity, ApiError> {
    let request = layout::by_id([].iter());
    let (_, answer) = calls::any(pool, &request).await?;
    Ok(Layout::read(&answer, &Terms::default()).map_err(|why| refused(&pool.peer.name, why))?.identity())
}

pub(super) async fn answer(
    pool: &Pool,
    request: &InspectRequest,
    deadline: Instant,
) -> Result<InspectResponse, ApiError> {
    if request.name.is_empty() {
        return Ok(InspectResponse { identity: Some(identity(pool).await?), ..Default::default() });
    }
    let terms = links::terms(&request.terms.clone().unwrap_or_default())?;
    let survey = Survey::take(pool, &terms, Purpose::Inspect, None, Unshown::default()).await?;
    let Survey { layout, informant, .. } = &survey;
    // A broker describes only its own configs.
    let orders = cut::Orders::default();
    let any_broker = layout.brokers.keys().take(1);
    let of_broker =
        any_broker.map(|id| (*id, catalog::describe(catalog::BROKER, [id.to_string().as_str()].into_iter()))).collect();
    let (trial, named, users, tokens, broker) = tokio::join!(
        cut::take(pool, &survey, &orders, false, deadline),
        if_any(pool, informant, gaps::unlisted_names(layout, &terms)),
        calls::at(pool, informant, DescribeUserScramCredentialsRequest { users: None }),
        calls::at(pool, informant, DescribeDelegationTokenRequest { owners: None }),
        calls::each(pool, layout, of_broker),
    );
    let evidence = Evidence {
        terms: &terms,
        layout,
        configs: &survey.configs,
        groups: &survey.groups,
        catalog: &survey.catalog,
        trial: trial.map(drop),
        named,
        users: users.map_err(|error| error.message),
        tokens: tokens.map_or(0, |answer| answer.tokens.len()),
        broker: broker.map(|answers| answers.into_iter().flat_map(|(_, answer)| answer.results).collect()),
    };
    let groups = survey.groups.iter().flat_map(|groups| layout::selected(groups, &terms)).map(|(name, _)| name.clone());
    Ok(InspectResponse {
        identity: Some(layout.identity()),
        catalog: Some(survey.catalog.clone()),
        groups: groups.collect(),
        gaps: evidence.gaps(),
        has_judged_offer: false,
    })
}
