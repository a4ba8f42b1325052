//! Cluster links. Any broker passes these requests on to the coordinator of links. Each goes to the cluster that is to change: a link is
//! created, switched over and failed over at its mirror, and resynced at its former owner.

use super::Admin;
use super::wire_links::*;
use crate::error::{Effect, Error};
use crate::limits::{LINK_POLL_MS, LINK_SWITCH_UNSEEN_MS};
use crate::nodes::Node;
use protocol::error::{ApiError, ErrorCode};
use std::time::Duration;

impl Admin {
    /// All links, sorted by name.
    pub async fn list_links(&self) -> Result<Vec<LinkDescription>, Error> {
        let mut links = self.query("list links", DescribeLinksRequest::default(), Node::describe_links).await?.links;
        links.sort_by_cached_key(|described| described.link.as_ref().map(|link| link.name.clone()));
        Ok(links)
    }

    /// The state, lag and problems of a link. Errors: `UnknownLink`.
    pub async fn describe_link(&self, name: &str, with_partitions: bool) -> Result<LinkDescription, Error> {
        let request = DescribeLinksRequest { name: name.to_owned(), with_partitions, with_cut_offsets: false };
        let links = self.query("describe link", request, Node::describe_links).await?.links;
        // An empty name would ask for all links.
        let is_asked = |described: &LinkDescription| described.link.as_ref().is_some_and(|link| link.name == name);
        links.into_iter().find(is_asked).ok_or_else(|| {
            let error = Box::new(ApiError::bad(ErrorCode::UnknownLink, "name", name, "a link that exists"));
            Error::Refused { request: "describe link", node: "the cluster".to_owned(), error }
        })
    }

    /// Makes this cluster the mirror of a peer. A dry run changes nothing, and lists what stands in the way as blocking gaps. Errors:
    /// `UnknownPeer`, `PeerUnreachable`, `PeerRefused`, `LinkClash`; `UnsupportedVersion` before `metadata.version` 7.
    pub async fn create_link(&self, request: CreateLinkRequest) -> Result<CreateLinkResponse, Error> {
        match request.dry_run {
            true => self.query("check link", request, Node::create_link).await,
            false => self.change("create link", request, Node::create_link).await,
        }
    }

    /// Changes the terms of a link, in either of its clusters. Errors: `UnknownLink`, `LinkClash`, `WrongLinkState`.
    pub async fn alter_link(&self, request: AlterLinkRequest) -> Result<AlterLinkResponse, Error> {
        self.change("alter link", request, Node::alter_link).await
    }

    /// Deletes a link; its topics become ordinary ones. Errors: `UnknownLink`; without `force`, `WrongLinkState` at a mirror, and
    /// `PeerUnreachable`.
    pub async fn delete_link(&self, name: &str, force: bool) -> Result<DeleteLinkResponse, Error> {
        self.change("delete link", DeleteLinkRequest { name: name.to_owned(), force }, Node::delete_link).await
    }

    /// Begins a switch, or plans one in a dry run. [`Admin::await_switch`] waits for its end. Errors: `UnknownLink`, `WrongLinkState`.
    pub async fn switch_link(&self, request: SwitchLinkRequest) -> Result<SwitchReport, Error> {
        let answer = match request.dry_run {
            true => self.query("plan switch", request, Node::switch_link).await?,
            false => self.change("switch link", request, Node::switch_link).await?,
        };
        answer.report.ok_or_else(|| Error::Malformed {
            request: "switch link",
            node: "the coordinator of links".to_owned(),
            what: "it has no report".to_owned(),
        })
    }

    /// Waits until a switch has ended, however long that takes, and returns its last report, whose `failure` is empty if it has
    /// succeeded. `progress` gets the reports before that. The switch goes on if this is cancelled, and if its coordinator changes.
    /// Errors: no coordinator answers in time; another switch has taken its place.
    pub async fn await_switch(
        &self,
        name: &str,
        begun: SwitchReport,
        mut progress: impl FnMut(&SwitchReport),
    ) -> Result<SwitchReport, Error> {
        let clock = self.cluster.clock();
        let (mut report, mut seen) = (begun, clock.now());
        while !report.has_ended {
            progress(&report);
            tokio::time::sleep(Duration::from_millis(LINK_POLL_MS)).await;
            match self.describe_link(name, false).await?.last_switch.filter(|last| last.id == report.id) {
                Some(last) => (report, seen) = (last, clock.now()),
                None if clock.now() - seen < LINK_SWITCH_UNSEEN_MS => {}
                None => {
                    let (waited_ms, last) = (clock.now() - seen, "another switch has taken its place".to_owned());
                    return Err(Error::Timeout { request: "await switch", waited_ms, effect: Effect::Unknown, last });
                }
            }
        }
        Ok(report)
    }
}
