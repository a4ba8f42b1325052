//! The routes of everything that changes the cluster. All actions have one shape: a form, a plan with the command that does the same,
//! and the change itself. Applying plans again, so the console keeps nothing in between and takes no page's word for what is destructive.

mod access;
mod cluster;
mod command;
mod form;
mod groups;
mod plan;
mod produce;
mod topics;

use crate::error::{Answer, ApiError, Kind};
use crate::extract::Body;
use crate::state::Console;
use crate::user::{Actor, User};
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use form::Input;
use plan::{Action, Plan, Planned, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/actions", get(list))
        .route("/api/actions/plan", post(show_plan))
        .route("/api/actions/apply", post(apply))
}

fn all() -> impl Iterator<Item = Action> {
    [topics::actions(), produce::actions(), groups::actions(), cluster::actions(), access::actions()]
        .into_iter()
        .flatten()
}

#[derive(Serialize)]
struct ActionList {
    actions: Vec<Action>,
}

async fn list(State(console): State<Console>) -> Json<ActionList> {
    Json(ActionList { actions: all().filter(|_| !console.is_read_only()).collect() })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Submission {
    action: String,
    #[serde(default)]
    input: BTreeMap<String, String>,
    confirm: Option<String>,
    /// These two are repeated from the plan that was shown.
    user: Option<String>,
    subject: Option<String>,
}

async fn prepare(user: &User, id: &str, values: BTreeMap<String, String>) -> Planned {
    let unknown = || ApiError::invalid("action", id, "one of those that api/actions lists");
    let action = all().find(|action| action.id == id).ok_or_else(unknown)?;
    let input = Input::new(&action.fields, values)?;
    (action.prepare)(Request { admin: user.admin().clone(), input }).await
}

#[derive(Serialize)]
struct ShownPlan {
    #[serde(flatten)]
    plan: Plan,
    command: String,
    user: Option<String>,
}

async fn show_plan(Actor(user): Actor, Body(submission): Body<Submission>) -> Answer<ShownPlan> {
    let plan = prepare(&user, &submission.action, submission.input).await?.plan;
    Ok(Json(ShownPlan {
        command: plan.command.line(&user.command_options()),
        user: user.name().map(str::to_owned),
        plan,
    }))
}

#[derive(Serialize)]
struct Outcome {
    message: String,
}

async fn apply(Actor(user): Actor, Body(submission): Body<Submission>) -> Answer<Outcome> {
    // All tabs share one cookie, so another tab may have changed the user since the plan.
    if submission.user.as_deref() != user.name() {
        return Err(ApiError::new(Kind::Refused, "nothing was changed: the plan was made for another login"));
    }
    let prepared = prepare(&user, &submission.action, submission.input).await?;
    prepared.plan.check_subject(submission.subject.as_deref())?;
    prepared.plan.check_confirmed(submission.confirm.as_deref())?;
    // In a task of its own, so that closing the page cannot stop a change between two of its steps.
    let work = tokio::spawn(async move {
        let outcome = prepared.work.await;
        user.changed();
        outcome
    });
    let stopped = |_| ApiError::new(Kind::Internal, "the action has stopped, and may have taken effect");
    Ok(Json(Outcome { message: work.await.map_err(stopped)?? }))
}
