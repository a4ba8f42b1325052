//! Reads all that a link needs to know about Kafka apart from offsets, in two round trips: Metadata first, and then everything else at
//! once. Configs of groups take another, if any group can have some, and so do the lookups of coordinators. Only a failure of Metadata
//! fails the survey.

use super::catalog::{self, Configs, Parts};
use super::layout::{self, Absent, Groups, Layout};
use super::offsets::Size;
use super::probes::{Probed, look_up};
use super::{calls, coordinators};
use crate::errors::refused;
use crate::pool::Pool;
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::Request;
use kafka::messages::{
    DescribeAclsResponse, DescribeClientQuotasRequest, DescribeConfigsRequest, ListGroupsRequest, MetadataRequest,
};
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::links::Terms;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::admin::v1::ConfigEntry;
use protocol::rpc::pb::link::v1::Catalog;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use transport::clock;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Sync,
    /// Probes the coordinators again, however recently that was done.
    Switchover,
    /// Also asks what the login may do, and lists groups even if the link has none.
    Inspect,
}

/// Groups that the mirror has copied from this cluster, and misses in its cuts.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Unshown<'a> {
    pub(super) cluster_id: &'a str,
    pub(super) groups: &'a [String],
}

#[derive(Debug)]
pub(super) struct Survey {
    pub(super) at: Millis,
    pub(super) terms: Terms,
    /// The broker that has answered Metadata.
    pub(super) informant: Endpoint,
    pub(super) layout: Layout,
    pub(super) absent: Absent,
    pub(super) configs: Configs,
    /// All groups, or why some may be missing.
    pub(super) groups: Result<Groups, String>,
    /// Groups that are no longer listed, and that Kafka may still have, because the login may describe neither them nor the cluster.
    pub(super) denied_groups: Vec<String>,
    /// The link's groups when they were last all listed.
    known_groups: BTreeSet<String>,
    /// The link's size at that time.
    size: Size,
    probed: Probed,
    group_configs: BTreeMap<String, Vec<ConfigEntry>>,
    pub(super) catalog: Catalog,
}

impl Survey {
    pub(super) async fn take(
        pool: &Pool,
        terms: &Terms,
        purpose: Purpose,
        last: Option<&Self>,
        unshown: Unshown<'_>,
    ) -> Result<Self, ApiError> {
        let (informant, layout) = read_layout(pool, terms, purpose).await?;
        let (mut absent, mut configs, mut group_configs) = last
            .map(|last| (last.absent.clone(), last.configs.clone(), last.group_configs.clone()))
            .unwrap_or_default();
        absent.update(last.map(|last| &last.layout), &layout, terms);
        let of_same_cluster = last.filter(|last| last.layout.cluster_id == layout.cluster_id);
        let mut known_groups = expected_groups(of_same_cluster, unshown, &layout, terms);
        let wants_groups = purpose == Purpose::Inspect || !terms.groups.0.is_empty();
        let (fates, described, acls, quotas, listed) = tokio::join!(
            if_any(pool, &informant, absent.question()),
            if_any(pool, &informant, configs.question(&layout)),
            calls::at(pool, &informant, catalog::all_acls()),
            calls::at(pool, &informant, DescribeClientQuotasRequest::default()),
            list_groups(pool, &layout, &informant, &known_groups, wants_groups),
        );
        let (groups, denied_groups) = groups_and_hidden(listed, acls.as_ref().ok());
        let mut probed = of_same_cluster.map(|last| last.probed).unwrap_or_default();
        if purpose == Purpose::Switchover || last.is_some_and(|last| last.terms.groups != terms.groups) {
            probed.again_at = 0;
        }
        let groups = probed.check(pool, &layout, &informant, terms, groups).await;
        let at = clock::now();
        absent.answered(&fates);
        configs.answered(&layout, described, at);
        let mut size = of_same_cluster.map(|last| last.size).unwrap_or_default();
        if let Ok(groups) = &groups {
            size = Size::of(&layout, groups, terms);
            known_groups = layout::selected(groups, terms).map(|(name, _)| name.clone()).collect();
            group_configs.retain(|group, _| terms.groups.matches(group) && groups.contains_key(group));
            let question = about_group_configs(groups, terms);
            catalog::update_groups(&mut group_configs, if_any(pool, &informant, question).await);
        }
        let parts = Parts {
            layout: &layout,
            configs: &configs,
            group_configs: &group_configs,
            authorization: catalog::authorization(acls.as_ref().ok()),
            acls: catalog::acls(acls),
            quotas: catalog::quotas(quotas),
            groups_unchecked: if probed.is_unchecked { coordinators::UNCHECKED } else { "" },
            size,
        };
        let (catalog, terms) = (parts.catalog(), terms.clone());
        Ok(Self {
            at,
            terms,
            informant,
            layout,
            absent,
            configs,
            groups,
            denied_groups,
            known_groups,
            size,
            probed,
            group_configs,
            catalog,
        })
    }

    /// The catalog, in which those of these topics are deleted whose ids Kafka denies. It has another error for one that an ACL hides.
    pub(super) async fn catalog_with_deletions(&self, pool: &Pool, unlisted: &[Bytes]) -> Cow<'_, Catalog> {
        let mut ids: BTreeSet<Uuid> = unlisted.iter().filter_map(|id| Uuid::from_slice(id).ok()).collect();
        ids.retain(|id| !self.layout.topics.contains_key(id));
        let question = (!ids.is_empty()).then(|| layout::by_id(ids.iter()));
        let answer = if_any(pool, &self.informant, question).await;
        let denied = answer.topics.iter().filter(|topic| topic.error_code == KafkaError::UnknownTopicId.code());
        let denied: BTreeSet<Uuid> = denied.map(|topic| topic.topic_id).collect();
        if denied.is_empty() || answer.cluster_id.as_ref() != Some(&self.layout.cluster_id) {
            return Cow::Borrowed(&self.catalog);
        }
        let deleted_topics = ids.intersection(&denied).copied().map(uuid_bytes).collect();
        Cow::Owned(catalog::hashed(Catalog { deleted_topics, ..self.catalog.clone() }))
    }
}

/// Returns the broker that has answered, too.
async fn read_layout(pool: &Pool, terms: &Terms, purpose: Purpose) -> Result<(Endpoint, Layout), ApiError> {
    let request = MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: purpose == Purpose::Inspect,
        ..Default::default()
    };
    let (informant, answer) = calls::any(pool, &request).await?;
    pool.peer.learn(&answer.brokers);
    let layout = Layout::read(&answer, terms).map_err(|why| refused(&pool.peer.name, why))?;
    Ok((informant, layout))
}

/// The link's groups that this cluster has had.
fn expected_groups(last: Option<&Survey>, unshown: Unshown<'_>, layout: &Layout, terms: &Terms) -> BTreeSet<String> {
    let mut groups = last.map(|last| last.known_groups.clone()).unwrap_or_default();
    // A lookup in another cluster could make it create `__consumer_offsets`.
    groups.extend(unshown.groups.iter().filter(|_| unshown.cluster_id == layout.cluster_id).cloned());
    groups.retain(|group| terms.groups.matches(group));
    groups
}

/// Only Kafka 4 has groups with configs, and older versions refuse to describe a group.
fn about_group_configs(groups: &Groups, terms: &Terms) -> Option<DescribeConfigsRequest> {
    let of_kafka_4 = layout::selected(groups, terms).filter(|(_, group)| group.kind == "consumer");
    let question = catalog::describe(catalog::GROUP, of_kafka_4.map(|(name, _)| name.as_str()));
    (!question.resources.is_empty()).then_some(question)
}

/// Sends a request if there is one. Without a response the result is empty, so that what is known stays as it is.
pub(super) async fn if_any<R: Request>(pool: &Pool, address: &Endpoint, request: Option<R>) -> R::Response {
    let Some(request) = request else { return R::Response::default() };
    calls::at(pool, address, request).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "Kafka has not answered {}", R::NAME);
        R::Response::default()
    })
}

/// Kafka lists all groups to a login with Describe on the cluster, which is what listing ACLs needs. For such a login an unlisted group
/// is gone, even if its lookup is denied because its ACL was deleted too.
fn groups_and_hidden(
    listed: Result<(Groups, Vec<String>), String>,
    acls: Option<&DescribeAclsResponse>,
) -> (Result<Groups, String>, Vec<String>) {
    let sees_all = acls.is_some_and(|answer| answer.error_code == KafkaError::None.code());
    match listed {
        Ok((groups, denied)) => (Ok(groups), if sees_all { Vec::new() } else { denied }),
        Err(why) => (Err(why), Vec::new()),
    }
}

/// A `known` group that is no longer listed may have lost its coordinator since Metadata was answered. Also returns those of them that
/// the login may not describe.
async fn list_groups(
    pool: &Pool,
    layout: &Layout,
    informant: &Endpoint,
    known: &BTreeSet<String>,
    is_wanted: bool,
) -> Result<(Groups, Vec<String>), String> {
    if !is_wanted {
        return Ok((Groups::new(), Vec::new()));
    }
    let requests = layout.brokers.keys().map(|broker| (*broker, ListGroupsRequest::default())).collect();
    let groups = layout::groups(layout, calls::each(pool, layout, requests).await?)?;
    let unlisted = known.iter().filter(|group| !groups.contains_key(*group)).cloned().collect();
    Ok((groups, coordinators::denied(look_up(pool, informant, unlisted).await?)))
}
