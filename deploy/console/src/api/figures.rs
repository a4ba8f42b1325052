//! The routes about topics and groups, and their history. They answer from the user's census, so a page costs the cluster nothing.

use super::Aged;
use crate::error::{Answer, ApiError, Kind};
use crate::extract::Query;
use crate::limits::REFRESH;
use crate::observe::census::UNHEARD;
use crate::observe::history::{Chart, Now};
use crate::state::Console;
use crate::user::User;
use crate::views::groups::{self, GroupDetails, GroupRow};
use crate::views::paging::{Page, Paging};
use crate::views::topics::{self, TopicDetails, TopicRow};
use axum::routing::get;
use axum::{Json, Router};
use client_core::Admin;
use serde::Deserialize;
use transport::clock;

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/topics", get(list_topics))
        .route("/api/topic", get(topic))
        .route("/api/groups", get(list_groups))
        .route("/api/group", get(group))
        .route("/api/history", get(history))
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// What a request for a list or a chart is about.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Scope {
    internal: bool,
    topic: Option<String>,
    group: Option<String>,
}

async fn list_topics(
    user: User,
    Query(scope): Query<Scope>,
    Query(paging): Query<Paging>,
) -> Answer<Aged<Page<TopicRow>>> {
    let (census, freshness) = user.observer.census().await?;
    Ok(Json(Aged { freshness, view: topics::list(&census, scope.internal, &paging)? }))
}

async fn topic(
    user: User,
    Query(Named { name }): Query<Named>,
    Query(paging): Query<Paging>,
) -> Answer<Aged<TopicDetails>> {
    let (census, freshness) = user.observer.census_with(|census| census.catalog.position(&name).is_some()).await?;
    Ok(Json(Aged { freshness, view: topics::details(&census, &name, &paging)? }))
}

async fn list_groups(
    user: User,
    Query(scope): Query<Scope>,
    Query(paging): Query<Paging>,
) -> Answer<Aged<Page<GroupRow>>> {
    let (census, freshness) = user.observer.census().await?;
    let topic = scope.topic.map(|name| topics::find(&census, &name)).transpose()?;
    Ok(Json(Aged { freshness, view: groups::list(&census, topic, &paging)? }))
}

async fn group(
    user: User,
    Query(Named { name }): Query<Named>,
    Query(paging): Query<Paging>,
) -> Answer<Aged<GroupDetails>> {
    let (census, freshness) = user.observer.census_with(|census| census.group(&name).is_some()).await?;
    let group = groups::find(&census, &name)?;
    let describe = |admin: Admin| {
        let name = name.clone();
        async move { admin.describe_group(&name).await }
    };
    // The offsets are worth showing without the members, which a user may see only with all their topics.
    let (described, problem) = match group.members == 0 || group.state == UNHEARD {
        true => Default::default(),
        false => match user.cached(&name, REFRESH, describe).await {
            Ok((described, freshness)) => (described, freshness.problem),
            Err(error) => (Default::default(), Some(format!("the members are missing: {}", error.message))),
        },
    };
    let view = groups::details(&census, group, &described, &paging)?;
    Ok(Json(Aged { freshness: freshness.or_problem(problem), view }))
}

async fn history(user: User, Query(scope): Query<Scope>) -> Answer<Chart> {
    let now = Now { mono: clock::now(), wall: clock::wall_ms().unsigned_abs() };
    // The census says whether the user may still see the topic or the group.
    let chart = match (scope.topic, scope.group) {
        (Some(_), Some(_)) => return Err(ApiError::new(Kind::Invalid, "name a topic or a group, not both")),
        (Some(name), None) => {
            topics::find(
                &user.observer.census_with(|census| census.catalog.position(&name).is_some()).await?.0,
                &name,
            )?;
            user.observer.history.lock().of_topic(&name, now)
        }
        (None, Some(name)) => {
            groups::find(&user.observer.census_with(|census| census.group(&name).is_some()).await?.0, &name)?;
            user.observer.history.lock().of_group(&name, now)
        }
        (None, None) => user.observer.cluster_chart(now),
    };
    Ok(Json(chart))
}
