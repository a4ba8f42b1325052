//! The HTTP listener of controllers and brokers. Its pages are plain text.

use crate::connections::{ConnectionLimits, Incoming};
use crate::limits::HTTP_CONNECTIONS_MAX;
use crate::socket::Listener;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// Renders all metrics of the process. Whoever installed the recorder provides it.
pub type Render = Arc<dyn Fn() -> String + Send + Sync>;

/// Serves these pages until `stop`, and `/healthz`, which answers as long as the process runs.
///
/// Boxed, so that the HTTP server is compiled once and not for each kind of node.
pub fn serve(listener: Listener, pages: Router, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let incoming = Incoming::new(listener, ConnectionLimits::pages("metrics", HTTP_CONNECTIONS_MAX));
        let pages = pages.route("/healthz", get(|| async { "ok\n" }));
        // axum handles all errors itself.
        axum::serve(incoming, pages).with_graceful_shutdown(stop).await.ok();
    })
}

/// A page that says `yes`, or with status 503 the reasons why not. `notes` follow in either case.
pub fn verdict(yes: &str, mut reasons: Vec<String>, notes: &[String]) -> (StatusCode, String) {
    let status = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if reasons.is_empty() {
        reasons.push(yes.to_owned());
    }
    reasons.extend_from_slice(notes);
    (status, reasons.join("\n") + "\n")
}
