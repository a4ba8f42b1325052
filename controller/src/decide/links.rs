//! `ChangeLink`, the one command by which the coordinator of links changes the metadata.
//!
//! It is refused unless it comes from the present leader of `__links` and names the link's present step. So a command that is delayed, or
//! was decided before the link changed, has no effect. The turn never falls, and a cluster takes writes only after it has stopped copying.

pub(super) mod guards;
mod mirror_access;
mod mirror_topics;
mod rewinds;
pub(super) mod uncompared;

use super::resources::upgrade;
use super::{Decide, Deciding, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::LinkId;
use protocol::limits::{LINKS_MAX, PRODUCER_PREFIX_MAX};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkAccess, LinkState};
use protocol::metadata::names::LINKS_TOPIC;
use protocol::metadata::record::{Fact, LinkRemoved, ProducerPrefixChosen};
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::admin::v1::change_link_request::Change;

impl Decide for wire::ChangeLinkRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        if self.change.is_none() && self.peer_prefix == 0 && self.prefixes.is_empty() {
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "change", "absent", "a change, or a prefix"));
        }
        links::link_id(&self.link_id).map(drop)
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::ChangeLinkResponse, ApiError> {
        let image = on.draft.state();
        upgrade::require(image, Feature::ClusterLinks, "cluster links")?;
        check_coordinator(image, self.coordinator_epoch)?;
        let id = links::link_id(&self.link_id)?;
        let old = image.links.get(id).cloned();
        let link =
            || old.as_ref().ok_or_else(|| ApiError::bad(ErrorCode::UnknownLink, "link_id", id, "the id of a link"));
        if self.step != old.as_ref().map_or(0, |old| old.step) {
            let link = link()?;
            let limit = format!("{}, the present step of link {}", link.step, link.name);
            return Err(ApiError::bad(ErrorCode::WrongLinkState, "step", self.step, limit));
        }
        note_prefixes(on.draft, &self.prefixes, self.peer_prefix)?;
        match &self.change {
            None => {}
            Some(Change::Set(record)) => set(on.draft, id, old.as_ref(), record)?,
            Some(Change::Remove(_)) => on.draft.push(Fact::LinkRemoved(LinkRemoved { link: link()?.id })),
            Some(Change::MirrorTopic(request)) => mirror_topics::mirror(on, copying(link()?)?, request)?,
            Some(Change::RecreateTopic(request)) => mirror_topics::recreate(on, link()?, request)?,
            Some(Change::RecreatePartitions(request)) => mirror_topics::recreate_partitions(on, link()?, request)?,
            Some(Change::RestoreEpochs(request)) => mirror_topics::restore_epochs(on.draft, link()?, request)?,
            Some(Change::DeleteMirror(request)) => mirror_topics::delete(on, copying(link()?)?, request)?,
            Some(Change::PurgeCopies(request)) => mirror_topics::purge(on, link()?, request)?,
            Some(Change::MirrorAccess(request)) => mirror_access::mirror(on, copying(link()?)?, request)?,
            Some(Change::InheritConfigs(request)) => mirror_topics::inherit(on.draft, link()?, request)?,
            Some(Change::EndEpochs(request)) => rewinds::end_epochs(on.draft, link()?, request)?,
            Some(Change::ShowEpochs(request)) => rewinds::show_epochs(on.draft, copying(link()?)?, request)?,
            Some(Change::Rewind(request)) => rewinds::rewind(on.draft, link()?, request)?,
            Some(Change::AwaitPartitions(request)) => rewinds::set_waiting(on.draft, link()?, request)?,
        }
        Ok(wire::ChangeLinkResponse { batch_no: position(on.draft).0 })
    }
}

fn check_coordinator(image: &MetadataImage, epoch: u32) -> Result<(), ApiError> {
    let partition = image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
    let limit = match partition.map(|partition| partition.leader_epoch.0) {
        Some(present) if present == epoch => return Ok(()),
        Some(present) => format!("{present}, the leader epoch of {LINKS_TOPIC}"),
        None => format!("the leader epoch of {LINKS_TOPIC}, which does not exist"),
    };
    Err(ApiError::bad(ErrorCode::FencedLeaderEpoch, "coordinator_epoch", epoch, limit))
}

fn wrong_state(link: &Link, limit: &str) -> ApiError {
    let message = format!("link {} is {}, allowed: {limit}", link.name, link.state.name());
    ApiError { message, ..ApiError::bad(ErrorCode::WrongLinkState, "state", link.state.name(), limit) }
}

fn copying(link: &Link) -> Result<&Link, ApiError> {
    if link.state.copies() { Ok(link) } else { Err(wrong_state(link, "a state in which it copies from the owner")) }
}

/// Remembers the prefixes of producer ids that a peer or a backup has `named`, and takes another one if `of_peer` is this cluster's.
pub(super) fn note_prefixes(
    draft: &mut Draft<MetadataImage>,
    named: &[wire::KnownPrefix],
    of_peer: u32,
) -> Result<(), ApiError> {
    for known in draft.state().cluster.prefixes_to_learn(named.iter().filter_map(links::known_prefix)) {
        draft.push(Fact::PrefixLearned(known));
    }
    let cluster = &draft.state().cluster;
    if of_peer != u32::from(cluster.producer_prefix()) {
        return Ok(());
    }
    let prefix = cluster.next_prefix().ok_or_else(|| {
        let limit = format!("another than this cluster's, which cannot rise above {PRODUCER_PREFIX_MAX}");
        ApiError::bad(ErrorCode::LinkClash, "peer_prefix", of_peer, limit)
    })?;
    draft.push(Fact::ProducerPrefixChosen(ProducerPrefixChosen { prefix }));
    Ok(())
}

/// Whether a link in state `from` may go to `to`.
fn may_follow(from: LinkState, to: LinkState) -> bool {
    use LinkState::{Closed, Draining, Fenced, Mirroring, Owning, Resyncing, Stopping, TakingOver};
    from == to
        || match from {
            // Until it is `Stopping`, batches of the other cluster may still be on their way into the logs.
            Mirroring | Resyncing | TakingOver => to.copies() || to == Stopping,
            Stopping => to.copies() || matches!(to, Owning | Fenced),
            // Only an owner that has closed knows that the other cluster has all its records.
            Owning | Draining => to.owns() || to == Fenced,
            Closed => to.owns() || matches!(to, Fenced | Mirroring),
            Fenced => to.copies() || to == Stopping,
        }
}

fn set(
    draft: &mut Draft<MetadataImage>,
    id: LinkId,
    old: Option<&Link>,
    record: &wire::LinkRecord,
) -> Result<(), ApiError> {
    let new = Link { step: old.map_or(0, |old| old.step) + 1, ..links::link(record)? };
    if new.id != id {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "id", new.id, format!("{id}, as in link_id")));
    }
    if new.is_unchecked && !old.is_some_and(|old| old.is_unchecked) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "is_unchecked", true, "false: only a recovery sets it"));
    }
    if new.access != LinkAccess::default() {
        upgrade::require(draft.state(), Feature::LinkAccess, "suspending the rights of a mirror")?;
    }
    if !new.awaited.is_empty() {
        upgrade::require(draft.state(), Feature::LateImports, "a failover without some coordinators")?;
    }
    match old {
        Some(old) => check_change(old, &new)?,
        None => check_new(draft.state(), &new)?,
    }
    check_beside_others(draft.state(), &new)?;
    draft.push(Fact::LinkSet(new));
    Ok(())
}

fn check_new(image: &MetadataImage, new: &Link) -> Result<(), ApiError> {
    if !matches!(new.state, LinkState::Mirroring | LinkState::Owning) {
        return Err(wrong_state(new, "mirroring or owning for a new link"));
    }
    if new.turn == 0 {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "turn", 0, "1 or more"));
    }
    let count = image.links.iter().count() + 1;
    if count > LINKS_MAX {
        return Err(ApiError::bad(
            ErrorCode::InvalidRequest,
            "links",
            count,
            format!("at most {LINKS_MAX} in a cluster"),
        ));
    }
    Ok(())
}

fn check_change(old: &Link, new: &Link) -> Result<(), ApiError> {
    if !may_follow(old.state, new.state) {
        let limit = format!("a state that may follow {}", old.state.name());
        return Err(ApiError::bad(ErrorCode::WrongLinkState, "state", new.state.name(), limit));
    }
    // An import would take back what their clients have done since the link opened.
    let awaits_more = !new.awaited.combine(&old.awaited, |is, was| is && !was).is_empty();
    if awaits_more && old.state != LinkState::Stopping && !old.is_unchecked {
        return Err(wrong_state(old, "stopping, for further coordinators to be awaited"));
    }
    for (field, before, after) in [("turn", old.turn, new.turn), ("revision", old.terms.revision, new.terms.revision)] {
        if after < before {
            return Err(ApiError::bad(ErrorCode::WrongLinkState, field, after, format!("{before} or more")));
        }
    }
    for (field, before, after) in
        [("name", &old.name, &new.name), ("peer_cluster", &old.peer_cluster, &new.peer_cluster)]
    {
        if after != before {
            return Err(ApiError::bad(
                ErrorCode::InvalidRequest,
                field,
                after,
                format!("{before}: it cannot be changed"),
            ));
        }
    }
    Ok(())
}

fn check_beside_others(image: &MetadataImage, new: &Link) -> Result<(), ApiError> {
    for other in image.links.iter().filter(|other| other.id != new.id) {
        if other.name == new.name {
            return Err(ApiError::bad(ErrorCode::LinkClash, "name", &new.name, "a name that no link has"));
        }
        if let Some((list, ours, theirs)) = new.terms.overlap(&other.terms) {
            let limit = format!("patterns that share no name with {theirs} of link {}", other.name);
            return Err(ApiError::bad(ErrorCode::LinkClash, list, ours, limit));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
