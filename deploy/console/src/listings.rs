//! The routes that show events, links, the backup, transactions, deleted topics and access rules. Each answers with the view that its
//! command prints as JSON. Those that pages poll are cached for each user, and say how old they are.

use crate::api::Aged;
use crate::cache::Fetched;
use crate::error::Answer;
use crate::extract::Query;
use crate::limits::{BACKUP_WINDOW_REFRESH, REFRESH, TRANSACTIONS_REFRESH};
use crate::state::Console;
use crate::user::User;
use axum::routing::get;
use axum::{Json, Router};
use client_cli::views::acl::AclList;
use client_cli::views::backup::{BackupStatus, Cut};
use client_cli::views::events::EventList;
use client_cli::views::link::{Link, LinkList};
use client_cli::views::quota::QuotaList;
use client_cli::views::topic::DeletedTopicList;
use client_cli::views::transaction::{TransactionDetails, TransactionList};
use client_cli::views::user::UserList;
use client_core::Admin;
use client_core::admin::wire_backup::DescribeBackupResponse;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/api/events", get(events))
        .route("/api/links", get(links))
        .route("/api/link", get(link))
        .route("/api/backup", get(backup))
        .route("/api/backup/window", get(backup_window))
        .route("/api/transactions", get(transactions))
        .route("/api/transaction", get(transaction))
        .route("/api/deleted-topics", get(deleted_topics))
        .route("/api/users", get(users))
        .route("/api/acls", get(acls))
        .route("/api/quotas", get(quotas))
}

type AgedAnswer<T> = Answer<Aged<Arc<T>>>;

fn aged<T>(cached: Fetched<T>) -> AgedAnswer<T> {
    cached.map(|(view, freshness)| Json(Aged { view, freshness }))
}

async fn events(user: User) -> AgedAnswer<EventList> {
    aged(user.cached("events", REFRESH, |admin: Admin| async move { EventList::gather(&admin, 0).await }).await)
}

async fn links(user: User) -> AgedAnswer<LinkList> {
    aged(user.cached("links", REFRESH, |admin: Admin| async move { LinkList::gather(&admin).await }).await)
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

async fn link(user: User, Query(Named { name }): Query<Named>) -> AgedAnswer<Link> {
    let gather = |admin: Admin| {
        let name = name.clone();
        async move { Link::gather(&admin, &name, true).await }
    };
    aged(user.cached(&format!("link {name}"), REFRESH, gather).await)
}

async fn backup(user: User) -> AgedAnswer<BackupStatus> {
    let gather = |admin: Admin| async move { BackupStatus::gather(&admin, true).await };
    aged(user.cached("backup", REFRESH, gather).await)
}

#[derive(Debug, Serialize)]
struct BackupWindow {
    oldest_cut: Option<Cut>,
    /// Why there is none.
    unknown: Option<String>,
}

impl From<DescribeBackupResponse> for BackupWindow {
    fn from(answer: DescribeBackupResponse) -> Self {
        let unknown = answer.oldest.is_none().then(|| match (answer.window_error.as_str(), answer.complete) {
            ("", None) => "The backup has no complete cut yet.".to_owned(),
            ("", Some(_)) => "The broker does not say where the window begins. `seawall backup list` does.".to_owned(),
            (error, _) => format!("The beginning of the window cannot be read: {error}."),
        });
        Self { oldest_cut: answer.oldest.as_ref().map(Cut::from), unknown }
    }
}

async fn backup_window(user: User) -> AgedAnswer<BackupWindow> {
    let gather = |admin: Admin| async move { admin.describe_backup_window().await.map(BackupWindow::from) };
    aged(user.cached("backup window", BACKUP_WINDOW_REFRESH, gather).await)
}

#[derive(Serialize)]
struct AvailableTransactions {
    #[serde(flatten)]
    list: TransactionList,
    /// Why the list may lack some.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<String>,
}

async fn transactions(user: User) -> AgedAnswer<AvailableTransactions> {
    let gather = |admin: Admin| async move {
        let listing = TransactionList::gather_available(&admin, None, None).await;
        listing.map(|all| AvailableTransactions { list: all.found, missing: all.missing.map(|why| why.to_string()) })
    };
    aged(user.cached("transactions", TRANSACTIONS_REFRESH, gather).await)
}

#[derive(Deserialize)]
struct TransactionalId {
    id: String,
}

async fn transaction(user: User, Query(TransactionalId { id }): Query<TransactionalId>) -> Answer<TransactionDetails> {
    Ok(Json(TransactionDetails::new(&id, &user.admin().describe_transaction(&id).await?)))
}

async fn deleted_topics(user: User) -> Answer<DeletedTopicList> {
    Ok(Json(DeletedTopicList::gather(user.admin()).await?))
}

async fn users(user: User) -> Answer<UserList> {
    Ok(Json(UserList::gather(user.admin()).await?))
}

async fn acls(user: User) -> Answer<AclList> {
    Ok(Json(AclList::gather(user.admin(), Default::default()).await?))
}

async fn quotas(user: User) -> Answer<QuotaList> {
    Ok(Json(QuotaList::gather(user.admin()).await?))
}
