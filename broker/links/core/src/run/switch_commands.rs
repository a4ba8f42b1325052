//! Checks an operator's switchover, failover, resync, cancel or reopen, and stores it as the link's switch. It changes no link's record.

use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, LinkState};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::rpc::pb::cuts::v1::SplitOffsets;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{CopyState, SwitchKind, SwitchLinkRequest, SwitchLinkResponse, SwitchReport};

use super::assessment::DryRuns;
use super::following::topics_left_out;
use super::importer::may_be_committing;
use super::mirror::Mirror;
use super::problems::Faults;
use super::repairs::{resync_of, resync_warnings};
use super::role::Role;
use super::shared::Shared;
use super::switches::{add_ends, add_outcomes, new_switch, wrong_state};
use super::tombstones::deleted_keys;
use super::{claims, deleted_copies, hand_back, inventory, is_kafka, lost_cut, orphans, unshown_groups};
use crate::catalog::suspension;
use crate::catalog::topics::misnamed;
use crate::context::{Cx, name_of, numbered, partitions_of, seconds, topics_of};
use crate::effects::RequestId;
use crate::limits::{OWNER_PATIENCE_MS, SWITCHOVER_RPO_MS_MAX};
use crate::pending::Pending;
use crate::split_offsets;
use crate::stored::Switch;

/// Whether a command asks for what a switch does. `--keep-all` may have been added to any failover.
fn has_options_of(switch: &Switch, request: &SwitchLinkRequest) -> bool {
    switch.keeps_all == request.keep_all && (switch.keeps_all || switch.report.is_at_cut == request.at_cut)
}

/// Names a partition that may have to store groups or transactional ids of the link, and has no leader.
fn leaderless_coordinator(cx: &Cx) -> Option<String> {
    let terms = &cx.link.terms;
    let needed = [(OFFSETS_TOPIC, &terms.groups), (TRANSACTIONS_TOPIC, &terms.transactional_ids)];
    let names = needed.into_iter().filter(|(_, patterns)| !patterns.0.is_empty()).map(|(name, _)| name);
    let mut partitions = names.filter_map(|name| cx.image.topics.by_name(name)).flat_map(numbered);
    let (at, _) = partitions.find(|(_, partition)| partition.leader.is_none())?;
    Some(format!("{} has no leader", name_of(cx.image, at)))
}

/// Carries out an operator's command.
pub(super) fn switch(
    cx: &mut Cx,
    shared: &mut Shared,
    role: &mut Role,
    faults: &Faults,
    dry_runs: &mut DryRuns,
    id: RequestId,
    request: &SwitchLinkRequest,
) -> Result<(), ApiError> {
    let kind = request.kind();
    if request.keep_all && kind != SwitchKind::Failover {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "keep_all", true, "only with a failover"));
    }
    if request.at_cut && (request.keep_all || kind != SwitchKind::Failover) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "at_cut", true, "only with a failover without keep_all"));
    }
    // A command that is repeated because its answer was lost finds its switch.
    let same = shared.switches.running(kind).filter(|switch| !switch.is_giving && has_options_of(switch, request));
    if let Some(switch) = same.filter(|_| !request.dry_run) {
        cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(switch.report.clone()) })));
        return Ok(());
    }
    if let Some(report) =
        stop_waiting(cx, shared, role, request).or_else(|| lost_cut::give_up(cx, shared, role, request))
    {
        cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(report) })));
        return Ok(());
    }
    if matches!(kind, SwitchKind::Switchover | SwitchKind::Resync) && expects_owner_soon(cx, shared) {
        // Brokers ask again after this error, as they do while the coordinator moves.
        let text = format!("link {} is waiting for an answer of its owner", cx.link.name);
        return Err(ApiError::new(ErrorCode::NotCoordinator, text));
    }
    let mut switch = match kind {
        SwitchKind::Switchover => plan_switchover(cx, shared, role, faults, request)?,
        SwitchKind::Failover => plan_failover(cx, shared, role, request)?,
        SwitchKind::Resync => plan_resync(cx, shared, role.newest_cut(), request.dry_run)?,
        SwitchKind::Cancel => plan_cancel(cx, shared, role)?,
        SwitchKind::Reopen => plan_reopen(cx, shared)?,
        SwitchKind::Unspecified => {
            let limit = "switchover, failover, resync, cancel or reopen";
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "kind", request.kind, limit));
        }
    };
    if matches!(kind, SwitchKind::Switchover | SwitchKind::Failover) {
        switch.report.warnings.extend(deleted_keys(cx, shared));
    }
    if request.dry_run {
        (switch.report.id, switch.report.has_ended) = (0, true);
    }
    let report = switch.report.clone();
    match kind {
        SwitchKind::Failover if request.dry_run => return dry_runs.begin(cx, id, switch),
        _ if request.dry_run => {}
        SwitchKind::Cancel => shared.switches.end(cx, Some("an operator has cancelled it".to_owned())),
        _ => commit_to(cx, shared, role, switch),
    }
    cx.out.reply(id, Ok(Response::Switch(SwitchLinkResponse { report: Some(report) })));
    Ok(())
}

/// Whether it is too early to say that there is no owner. Calls also fail while a coordinator moves, here or there. And the message that
/// has just ended this cluster's turn may be from before the peer had opened.
fn expects_owner_soon(cx: &Cx, shared: &Shared) -> bool {
    let link = cx.link;
    let is_calling = matches!(link.state, LinkState::Mirroring | LinkState::Fenced) && !link.peer.is_empty();
    let is_opening = |theirs: &Link| matches!(theirs.state, LinkState::TakingOver | LinkState::Stopping);
    let since = match shared.peer.is_present(cx.now) {
        false => Some(shared.peer.heard_at.unwrap_or(shared.began)),
        true => shared.peer.end.as_ref().is_some_and(is_opening).then_some(shared.state_since),
    };
    is_calling && since.is_some_and(|since| cx.now.mono < since + OWNER_PATIENCE_MS)
}

/// Why the peer does not count as the owner. None if it does.
fn missing_owner(cx: &Cx, shared: &Shared) -> Option<String> {
    if !shared.peer.is_present(cx.now) {
        let why = shared.peer.error.as_ref().map_or(String::new(), |error| format!(" ({})", error.message));
        return Some(format!("its owner does not answer{why}"));
    }
    (!shared.peer.is_owner(cx.link)).then(|| match &shared.peer.end {
        Some(theirs) => format!("the other cluster is {} in turn {}", theirs.state.name(), theirs.turn),
        None => "the other cluster has no such link".to_owned(),
    })
}

/// Takes `--keep-all` for a failover that waits for coordinators or for consent. Its rewinds are over, and stay.
fn stop_waiting(cx: &mut Cx, shared: &mut Shared, role: &Role, request: &SwitchLinkRequest) -> Option<SwitchReport> {
    let mirror = role.mirror()?;
    let is_waiting = cx.link.state == LinkState::Stopping && mirror.opening.is_importing;
    let running = shared.switches.running(SwitchKind::Failover).filter(|_| request.keep_all && is_waiting)?;
    let needs_all = mirror.opening.left_behind(cx, shared, &mirror.importer).is_none();
    let loss = mirror.opening.risk(&mirror.importer).filter(|_| needs_all);
    let needs_consent = hand_back::needs_consent(shared);
    let mut switch = (loss.is_some() || needs_consent).then(|| Switch { keeps_all: true, ..running.clone() })?;
    switch.report.warnings.extend(needs_consent.then(|| hand_back::RISK.to_owned()));
    switch.report.is_atomic = false;
    let mut report = switch.report.clone();
    if request.dry_run {
        (report.id, report.has_ended) = (0, true);
        report.warnings.extend(loss);
    } else {
        shared.switches.set(cx, switch);
    }
    Some(report)
}

fn commit_to(cx: &mut Cx, shared: &mut Shared, role: &mut Role, switch: Switch) {
    if switch.report.kind() == SwitchKind::Reopen {
        shared.permitted_turn = cx.link.turn;
    }
    // A cut from before this cluster was the owner says nothing about what it has written since.
    if switch.report.kind() == SwitchKind::Resync && cx.link.state == LinkState::Fenced && shared.cut.take().is_some() {
        cx.store.remove_cut(cx.out, cx.link.id);
    }
    if let Role::Mirror(mirror) = role {
        mirror.copying.moved = None;
    }
    shared.switches.begin(cx, switch);
}

/// Why a mirror cannot take the link over without a long pause or a loss.
fn obstacle(cx: &Cx, shared: &Shared, mirror: &Mirror, faults: &Faults) -> Option<String> {
    let (link, now) = (cx.link, cx.now);
    if link.terms.is_paused {
        return Some("it is paused; resume it".to_owned());
    }
    if let Some(why) = missing_owner(cx, shared) {
        return Some(format!("{why}; if the owner is lost, fail over"));
    }
    if shared.peer.end.as_ref().is_some_and(|theirs| theirs.peer.is_empty()) {
        return Some(
            "the source has no peer for this cluster, so it could not become the mirror; configure one there"
                .to_owned(),
        );
    }
    if let Some(why) = mirror.following.catalog_lane.trouble.lasting(now) {
        return Some(format!("it is incomplete: a change of the source cannot be made here ({why})"));
    }
    if let Some(fault) = faults
        .first()
        .or_else(|| shared.peer.refused_terms(cx.image, link))
        .or_else(|| suspension::notice(cx.image, link))
    {
        return Some(fault);
    }
    if let Some(which) = misnamed(cx.image, link, mirror.following.catalog.as_ref()) {
        return Some(format!("it is incomplete: {which}"));
    }
    let mut refusals = mirror.following.catalog.iter().flat_map(|it| [&it.groups_unchecked, &it.switchover_refusal]);
    if let Some(why) = refusals.find(|why| !why.is_empty()) {
        return Some(why.clone());
    }
    // The owner would hand the link over, and this cluster could not open.
    if let Some(why) = leaderless_coordinator(cx).or(mirror.importer.offsets.trouble.lasting(now).map(str::to_owned)) {
        return Some(format!("its groups or transactional ids cannot be stored here ({why})"));
    }
    let Some(cut) = &shared.cut else { return Some("it is incomplete: no cut has been stored yet".to_owned()) };
    if let Some(topic) = topics_left_out(mirror.following.catalog.as_ref(), cx.image, cut).first() {
        return Some(format!("it is incomplete: topic {topic} has not caught up"));
    }
    if let Some(topic) = cut.head.unmarked_topics.first() {
        return Some(format!(
            "a transaction was committed after its topic {topic} had been deleted, and only the owner can complete it; restore \
                 the topic there, with --as if its name is taken"
        ));
    }
    let rpo_ms = shared.confirmed.map_or(u64::MAX, |asked| asked.age(now));
    (rpo_ms > SWITCHOVER_RPO_MS_MAX).then(|| {
        format!("it is far behind: the RPO is {}, and may be {}", seconds(rpo_ms), seconds(SWITCHOVER_RPO_MS_MAX))
    })
}

/// Says what a switch does with the changes of configs that wait for `delete.grace.ms`.
fn delayed_changes(cx: &Cx, role: &Role, are_kept: bool) -> Vec<String> {
    let changes = match role.mirror() {
        Some(mirror) => inventory::describe_waits(cx.image, &mirror.following.follower.waits),
        None => inventory::describe_waits(cx.image, &inventory::load(cx).waits),
    };
    let fate = if are_kept {
        "is made after delete.grace.ms, unless you set it on the topic, or it is only the peer's default"
    } else {
        "is dropped"
    };
    changes.iter().map(|change| format!("this delayed change {fate}: {change}")).collect()
}

/// The offsets that stay behind, because their group is in this link and their topic in another. The newest cut may know of more than
/// the stored one, or of fewer if it is partial.
fn known_split_offsets<'a>(shared: &'a Shared, role: &'a Role) -> Option<&'a SplitOffsets> {
    let heads = [shared.cut.as_ref().map(|cut| &cut.head), role.newest_cut().map(|cut| &cut.head)];
    heads.into_iter().flatten().filter_map(|head| head.split_offsets.as_ref()).max_by_key(|split| split.count)
}

fn plan_switchover(
    cx: &mut Cx,
    shared: &Shared,
    role: &Role,
    faults: &Faults,
    request: &SwitchLinkRequest,
) -> Result<Switch, ApiError> {
    let link = cx.link;
    let refuse = |why: &str| Err(wrong_state(format!("link {} cannot switch over, because {why}", link.name)));
    let mirror = match (role, link.state) {
        (Role::Mirror(mirror), LinkState::Mirroring) => mirror,
        (Role::Owner(_), LinkState::Owning) => {
            return refuse("this cluster owns it already; give the command at the mirror");
        }
        (Role::Fenced(_), _) => return refuse("it is fenced; resync it first"),
        (_, state) => return refuse(&format!("it is {}", state.name())),
    };
    if shared.switches.running(SwitchKind::Failover).is_some() {
        return refuse("it is failing over");
    }
    if let Some(why) = obstacle(cx, shared, mirror, faults) {
        return refuse(&why);
    }
    let split = known_split_offsets(shared, role);
    if let Some(split) = split.filter(|_| !request.allow_split_offsets) {
        return refuse(&split_offsets::refusal(split));
    }
    let mut switch = new_switch(cx, SwitchKind::Switchover, link.turn + 1);
    if let Some(cut) = shared.cut.as_ref().filter(|_| request.dry_run) {
        add_ends(cx, &mut switch.report, cut);
    }
    let warnings = &mut switch.report.warnings;
    warnings.extend(delayed_changes(cx, role, cx.image.cluster.allows(Feature::LinkInventory)));
    warnings.extend(deleted_copies::warning(cx, role.catalog(), SwitchKind::Switchover));
    split_offsets::warn(warnings, split);
    if is_kafka(link) {
        warnings.push("Kafka cannot be closed: its producers and consumers must be stopped, and stay so".to_owned());
        warnings.extend(role.catalog().map(|catalog| &catalog.switchover_warning).filter(|it| !it.is_empty()).cloned());
        warnings.extend(unshown_groups::warnings(shared, role.newest_cut(), link, cx.now));
    }
    Ok(switch)
}

/// Refuses a failover back to a fenced owner that may not have finished its commits, or returns the warning for `--keep-all`.
/// It does not wait for them, because it would then take the link by surprise from an owner that has come back.
fn check_own_commits(cx: &Cx, shared: &Shared, role: &Role, keeps_all: bool) -> Result<Option<String>, ApiError> {
    let risk = "a transaction that this cluster was committing may be aborted in some of its partitions";
    if !may_be_committing(shared, cx.link) {
        return Ok(None);
    }
    if keeps_all {
        return Ok(Some(risk.to_owned()));
    }
    let why = role.importer().and_then(|importer| importer.transactional_ids.trouble.latest());
    let text = format!(
        "link {} cannot fail over until this cluster's own commits are known to be complete ({}); bring its partitions back, or use \
         --keep-all, with which {risk}",
        cx.link.name,
        why.unwrap_or("a transaction coordinator does not answer")
    );
    // Brokers ask again after `NotCoordinator`, which gives the coordinators time to answer.
    let is_early = cx.now.mono < shared.state_since + OWNER_PATIENCE_MS;
    Err(if is_early { ApiError::new(ErrorCode::NotCoordinator, text) } else { wrong_state(text) })
}

fn plan_failover(cx: &mut Cx, shared: &Shared, role: &Role, request: &SwitchLinkRequest) -> Result<Switch, ApiError> {
    let link = cx.link;
    if claims(link.state)
        || shared.switches.running(SwitchKind::Failover).is_some_and(|switch| !has_options_of(switch, request))
    {
        let why = if link.state.owns() { "this cluster owns it" } else { "this cluster is taking it over already" };
        return Err(wrong_state(format!("link {} cannot fail over, because {why}", link.name)));
    }
    let highest = hand_back::next_turn(shared, link).or(shared.peer.end.as_ref().map(|theirs| theirs.turn));
    let turn = highest.unwrap_or(0).max(link.turn) + 1;
    let mut switch = Switch { keeps_all: request.keep_all, ..new_switch(cx, SwitchKind::Failover, turn) };
    switch.report.is_at_cut = request.at_cut;
    // An older coordinator could take the switch over, and would keep the records.
    if request.at_cut && !cx.image.cluster.allows(Feature::CutOrder) {
        let limit = format!("{} or more for --at-cut: run `seawall cluster upgrade`", Feature::CutOrder.since());
        let version = cx.image.cluster.metadata_version;
        return Err(ApiError::bad(ErrorCode::UnsupportedVersion, "metadata.version", version, limit));
    }
    if request.at_cut && (!switch.uses_cut || shared.cut.is_none()) {
        return Err(wrong_state(format!("link {} has no cut to go back to; leave out --at-cut", link.name)));
    }
    // Some logs may be rewound and others not, and the markers of this cluster's last commits are no longer written.
    // Under a bound, a cut does not wait for the topics that have diverged.
    let is_covered = shared.cut.as_ref().is_some_and(|cut| topics_of(cx.image, link.id).all(|topic| cut.covers(topic)));
    if shared.switches.is_resyncing_former_owner() && !is_covered && !request.keep_all {
        return Err(wrong_state(format!(
            "link {} cannot fail over in the middle of its resync; if the owner is lost, use --keep-all, which may tear \
             transactions of either cluster",
            link.name
        )));
    }
    switch.report.warnings.extend(check_own_commits(cx, shared, role, request.keep_all)?);
    switch.report.warnings.extend(delayed_changes(cx, role, false));
    split_offsets::warn(&mut switch.report.warnings, known_split_offsets(shared, role));
    if is_kafka(link) {
        switch.report.warnings.extend(unshown_groups::warnings(shared, role.newest_cut(), link, cx.now));
    }
    if role.catalog().is_some_and(|catalog| !catalog.groups_unchecked.is_empty()) {
        let warning = "the offsets of some groups may be older than the cut, because the link's login could not see whether all of \
                       Kafka's __consumer_offsets was online";
        switch.report.warnings.push(warning.to_owned());
    }
    switch.report.warnings.extend(shared.cut.iter().flat_map(|cut| &cut.head.unmarked_topics).map(|topic| {
            format!("a transaction was committed after topic {topic} had been deleted; if you restore that here, it is aborted in it")
        }));
    switch
        .report
        .warnings
        .extend(suspension::notice(cx.image, link).map(|notice| format!("also after the failover, {notice}")));
    if let Some(at) = shared.peer.heard_at.filter(|_| shared.peer.is_present(cx.now) && shared.peer.is_owner(link)) {
        let ago = seconds(cx.now.mono.saturating_sub(at));
        let warning =
            format!("the owner last answered {ago} ago; if it is still running, a switchover would lose nothing");
        switch.report.warnings.push(warning);
    }
    Ok(switch)
}

fn plan_resync(cx: &mut Cx, shared: &Shared, newest: Option<&Pending>, is_dry_run: bool) -> Result<Switch, ApiError> {
    let (image, link) = (cx.image, cx.link);
    let diverged = topics_of(image, link.id).flat_map(|topic| numbered(topic).map(move |(at, _)| (topic, at)));
    let outcomes: Vec<_> =
        diverged.filter_map(|(topic, at)| Some(resync_of(cx, shared, newest, topic, at)?.1)).collect();
    let obstacle = match link.state {
        _ if shared.switches.running(SwitchKind::Failover).is_some() => Some("it is failing over".to_owned()),
        LinkState::Mirroring if outcomes.is_empty() => Some("no partition has diverged".to_owned()),
        LinkState::Mirroring | LinkState::Fenced if link.peer.is_empty() => {
            Some(format!("no configured peer is cluster {}; add `peer.NAME.bootstrap`", link.peer_cluster))
        }
        LinkState::Mirroring | LinkState::Fenced if link.terms.is_paused => Some("it is paused; resume it".to_owned()),
        LinkState::Mirroring | LinkState::Fenced => missing_owner(cx, shared),
        state => Some(format!("it is {}, and neither fenced nor a mirror that has diverged", state.name())),
    };
    if let Some(obstacle) = obstacle {
        return Err(wrong_state(format!("link {} cannot resync, because {obstacle}", link.name)));
    }
    let mut switch = new_switch(cx, SwitchKind::Resync, link.turn);
    if is_dry_run {
        add_outcomes(&mut switch.report, outcomes);
        let all: Vec<_> = partitions_of(image, link.id).map(|(at, _)| at).collect();
        switch.report.warnings.extend(resync_warnings(cx, shared, &all));
        switch.report.warnings.extend(orphans::warnings(cx, shared));
        let is_compared = |at| shared.surveys.seen.get(at).is_some_and(|log| log.state != CopyState::Unspecified);
        let unknown = partitions_of(image, link.id).filter(|(at, _)| !is_compared(*at)).count();
        if unknown > 0 {
            switch.report.warnings.push(format!("{unknown} partitions have not been compared with the owner's yet"));
        }
    }
    Ok(switch)
}

fn plan_cancel(cx: &mut Cx, shared: &Shared, role: &Role) -> Result<Switch, ApiError> {
    let link = cx.link;
    if shared.switches.running(SwitchKind::Switchover).is_none() {
        return Err(wrong_state(format!(
            "link {} is {}, and no switchover is under way",
            link.name,
            link.state.name()
        )));
    }
    if shared.switches.has_handed_over(link) || shared.handed_turn(link).is_some() || link.state == LinkState::Stopping
    {
        return Err(wrong_state(format!("link {} has been handed over; switch over again to go back", link.name)));
    }
    let mut switch = new_switch(cx, SwitchKind::Cancel, link.turn);
    switch.report.has_ended = true;
    if link.state.copies() && role.mirror().is_some_and(|mirror| mirror.following.has_everything(shared)) {
        let warning =
            "the last cut is confirmed; if the owner has handed the link over already, this cluster still opens";
        switch.report.warnings.push(warning.to_owned());
    }
    Ok(switch)
}

fn plan_reopen(cx: &mut Cx, shared: &Shared) -> Result<Switch, ApiError> {
    let link = cx.link;
    let obstacle = if link.state != LinkState::Owning || shared.switches.is_giving() {
        Some(format!("it is {}", link.state.name()))
    } else if shared.peer.outranking(cx.image, link).is_some() {
        Some("the other cluster has taken it over".to_owned())
    } else {
        (!link.is_mirrored || shared.may_write(cx.image, link)).then(|| "it is not waiting for its peer".to_owned())
    };
    if let Some(obstacle) = obstacle {
        return Err(wrong_state(format!("link {} cannot be reopened, because {obstacle}", link.name)));
    }
    let mut switch = new_switch(cx, SwitchKind::Reopen, link.turn);
    switch.report.has_ended = true;
    let warnings = &mut switch.report.warnings;
    warnings.push("if the mirror has failed over, both clusters take writes until they hear of each other".to_owned());
    if link.terms.max_lag_ms.is_some() {
        warnings
            .push("the bound still stops writes until the mirror confirms a cut; --max-lag off lifts it".to_owned());
    }
    Ok(switch)
}
