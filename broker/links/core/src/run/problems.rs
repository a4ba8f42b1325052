//! Finds what needs an operator. A healthy link has no problem, and one that does not copy has one within seconds.

use protocol::ids::TopicId;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::admin::v1::LinkProblem;
use protocol::rpc::pb::links::v1::{CopyState, SwitchKind};
use std::collections::{BTreeMap, BTreeSet};

use super::adoptions::rereading;
use super::describe::{cut_age_ms, lag};
use super::following::topics_left_out;
use super::late_imports;
use super::lost_creation;
use super::mirror::Mirror;
use super::reports::is_shown;
use super::role::Role;
use super::shared::Shared;
use super::skips::begins_above_zero;
use super::switch_progress::awaited;
use super::tombstones::{is_unmended, text_of};
use super::unshown_groups;
use super::{claims, deleted_copies, hand_back, is_kafka, lost_cut, partial_cuts, recovery_losses, short_copies};
use crate::catalog::findings::ACCESS_WIDER;
use crate::catalog::suspension;
use crate::context::{Cx, Trouble, is_refusal, name_of, numbered, seconds, topics_of};
use crate::effects::Now;
use crate::limits::{FINDINGS_LISTED_MAX, PROBLEM_AFTER_MS, RPO_PROBLEM_MS, UNANSWERED_MS};
use crate::state_topics;
use crate::state_topics::Concern;

/// What the last survey has shown, summed up so that describing a link costs little.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Of the topics in which it is known for every partition.
    pub(super) lags: BTreeMap<TopicId, u64>,
    /// The topics with a copy that begins above offset 0. That is no problem, since any old topic with retention has one.
    pub(super) above_zero: BTreeSet<TopicId>,
    diverged: Trouble,
    missing: Trouble,
    failed: Trouble,
    /// At an owner: topics that the mirror's cuts leave out.
    unconfirmed: Trouble,
    /// Topics of which the mirror has lost records of its cut.
    short: Trouble,
    /// At an owner: the mirror goes by older terms.
    old_terms: Trouble,
    state_topics: Vec<Concern>,
}

impl Faults {
    /// Why some partition is not being copied.
    pub(super) fn first(&self) -> Option<String> {
        self.diverged.latest().or(self.missing.latest()).or(self.failed.latest()).map(str::to_owned)
    }

    pub(super) fn sum_up(&mut self, cx: &Cx, shared: &Shared, role: &Role) {
        let (image, link, now) = (cx.image, cx.link, cx.now);
        let mut lags = BTreeMap::new();
        let mut found: [Option<(String, usize)>; 4] = Default::default();
        let mut note = |kind: usize, text: &dyn Fn() -> String| found[kind].get_or_insert_with(|| (text(), 0)).1 += 1;
        for topic in topics_of(image, link.id) {
            let lag = numbered(topic)
                .try_fold(0_u64, |sum, (at, _)| Some(sum.saturating_add(lag(shared, role.newest_cut(), link, at)?)));
            lags.extend(lag.map(|lag| (topic.id, lag)));
            if link.is_mirrored && shared.confirmed.is_some() && !shared.grants.keep().contains_key(&topic.id) {
                note(3, &|| format!("topic {}", topic.name));
            }
            if !shared.surveys.seen.faulty.contains(&topic.id) {
                continue;
            }
            for (at, log) in numbered(topic).filter_map(|(at, _)| Some((at, shared.surveys.seen.get(at)?))) {
                let name = || name_of(image, at);
                match log.state {
                    CopyState::Diverged => match log.copy.diverges_at.filter(|_| !log.copy.is_fork_unknown) {
                        Some(from) => note(0, &|| format!("{} has diverged from the source at offset {from}", name())),
                        None if !log.copy.detail.is_empty() => {
                            note(0, &|| format!("{} has diverged from the source: {}", name(), log.copy.detail));
                        }
                        None => note(0, &|| format!("{} has diverged from the source at an unknown offset", name())),
                    },
                    CopyState::Missing => match shared.surplus(at) {
                        None => note(1, &|| format!("the source does not have {}, or hides it", name())),
                        // It contradicts nothing, and the other cluster is asked to add it.
                        Some(_) if log.end.high_watermark == 0 => {}
                        Some(_) => {
                            note(0, &|| format!("{} has diverged from the source, which does not have it", name()))
                        }
                    },
                    CopyState::Failed => note(2, &|| format!("{} cannot be copied: {}", name(), log.copy.detail)),
                    _ => {}
                }
            }
        }
        if let Some((broker, error)) = &shared.surveys.seen.copy_error {
            found[2] = Some((format!("broker {broker} cannot copy: {}", error.message), 1));
        }
        let Faults { diverged, missing, failed, unconfirmed, .. } = self;
        for (trouble, found) in [diverged, missing, failed, unconfirmed].into_iter().zip(found) {
            match found {
                Some((first, count)) => trouble.note(now, first_of(&first, count)),
                None => trouble.clear(),
            }
        }
        match mirror_has_old_terms(shared, link, now) {
            true => self.old_terms.note(now, "the mirror has not taken the last change of the link".to_owned()),
            false => self.old_terms.clear(),
        }
        let short = short_copies::topics(shared, role, image, link);
        match short.first().map(|id| image.topics.get(*id).map_or_else(|| id.to_string(), |topic| topic.name.clone())) {
            Some(first) => self.short.note(now, first_of(&first, short.len())),
            None => self.short.clear(),
        }
        self.lags = lags;
        let is_above_zero = |at| begins_above_zero(shared, image, link, at);
        let above_zero = topics_of(image, link.id).filter(|topic| numbered(topic).any(|(at, _)| is_above_zero(at)));
        self.above_zero = above_zero.map(|topic| topic.id).collect();
        self.state_topics = state_topic_concerns(image, link, role);
    }
}

fn state_topic_concerns(image: &MetadataImage, link: &Link, role: &Role) -> Vec<Concern> {
    let Link { terms, peer_cluster, .. } = link;
    match role.catalog() {
        _ if link.state.owns() && link.is_mirrored => {
            state_topics::left_out(image, terms, peer_cluster).iter().map(|name| Concern::left_out(name)).collect()
        }
        Some(catalog) if link.state.copies() => state_topics::concerns(image, terms, peer_cluster, catalog),
        _ => Vec::new(),
    }
}

fn mirror_has_old_terms(shared: &Shared, link: &Link, now: Now) -> bool {
    let theirs = shared.peer.end.as_ref().map(|theirs| &theirs.terms);
    let is_older = theirs.is_some_and(|theirs| *theirs != link.terms && theirs.revision <= link.terms.revision);
    is_older && link.state.owns() && shared.peer.is_mirror(link) && shared.peer.is_present(now)
}

/// The problems of one link.
struct List<'a> {
    link: &'a Link,
    problems: Vec<LinkProblem>,
}

impl List<'_> {
    /// `{}` in the cure stands for the link's name.
    fn add(&mut self, kind: &str, is_critical: bool, message: impl Into<String>, cure: &str) {
        let cure = cure.replace("{}", &self.link.name);
        self.problems.push(LinkProblem { kind: kind.to_owned(), is_critical, message: message.into(), cure });
    }
}

/// The first of some things, and how many more there are.
pub(super) fn first_of(first: &str, count: usize) -> String {
    if count > 1 { format!("{first} (and {} more)", count - 1) } else { first.to_owned() }
}

pub(super) fn problems(
    shared: &Shared,
    role: &Role,
    faults: &Faults,
    image: &MetadataImage,
    link: &Link,
    now: Now,
) -> Vec<LinkProblem> {
    let mut list = List { link, problems: Vec::new() };
    // After a move off Kafka, the other cluster no longer matters.
    let has_peer = !is_kafka(link) || link.state.copies();
    if has_peer {
        of_peer(shared, &mut list, now);
        of_lag(shared, role, faults, &mut list, image, now);
        of_unlinked_topics(&mut list, image);
    }
    of_state(shared, role, &mut list, image, now);
    if let Some(mirror) = role.mirror().filter(|_| link.state.copies()) {
        of_copies(shared, mirror, faults, &mut list, image, now);
    }
    if let Some(message) = late_imports::summary(&link.awaited) {
        list.add("link-partitions-waiting", true, message, &lost_cut::cure(shared, role, image, link));
    }
    if role.owner().is_some_and(|owner| owner.has_discarded_copy) {
        let message = "the mirror has discarded its copy of a deleted topic that can be restored here";
        list.add("link-incomplete", false, message, "`seawall link describe {}` at the mirror names it");
    }
    if let Some(names) = faults.short.lasting(now) {
        let message = format!("the mirror may have lost records of any age of topic {names}, so no RPO holds for it");
        list.add("link-incomplete", false, message, "wait with a failover until they have been copied again");
    }
    of_losses(shared, &mut list, image);
    for alike in faults.state_topics.chunk_by(|one, other| one.what == other.what) {
        let Concern { topic, what, cure } = &alike[0];
        list.add("link-state-topic", false, format!("topic {} {what}", first_of(topic, alike.len())), cure);
    }
    of_access(shared, &mut list, image, now);
    of_passwords(role, &mut list, now);
    if let Some(why) = shared.peer.refused_terms(image, link) {
        let cure = match shared.peer.newer_terms(link).and_then(|terms| suspension::keeps_from(image, link, terms)) {
            Some(_) => "remove or accept the suspended rights here, or undo the change in the other cluster",
            None => "`seawall link alter {}` here, with the lists that you want, gives both clusters this one's terms",
        };
        list.add("link-change-refused", false, why, cure);
    }
    if let Some(why) = faults.old_terms.lasting(now).filter(|_| mirror_has_old_terms(shared, link, now)) {
        let cure = "`seawall link describe {}` at the mirror says why, and shows what it still copies";
        list.add("link-change-refused", false, why, cure);
    }
    let catalog_lane = role.mirror().map(|mirror| &mirror.following.catalog_lane);
    let catalog_lane = catalog_lane.or(role.owner().map(|owner| &owner.inheriting.lane));
    let lanes =
        [&shared.record_lane, &shared.partition_lane].into_iter().chain(catalog_lane).chain([&shared.peer.prefix_lane]);
    let imports = role.importer().into_iter().flat_map(|of| [&of.offsets.trouble, &of.transactional_ids.trouble]);
    for why in lanes.map(|lane| &lane.trouble).chain(imports).filter_map(|trouble| trouble.lasting(now)) {
        let cure = "remove the cause, or change the link with `seawall link alter {}`; it is tried again every second";
        list.add("link-change-refused", false, format!("a change that the link needs has failed: {why}"), cure);
    }
    list.problems
}

/// A topic joins an owner's link in the batch that creates it, opens it or selects it, so one that is outside stays there. It is not taken
/// in unasked: it may be a former mirror's own topic, whose records were never meant for the other cluster.
fn of_unlinked_topics(list: &mut List, image: &MetadataImage) {
    // The image may be newer than the list's record.
    let Some(link) = image.links.get(list.link.id).filter(|link| link.state.owns()) else { return };
    let open = image.topics.iter().filter(|topic| topic.is_live() && !image.backup.is_restoring(topic.id));
    let unlinked = open.filter(|topic| image.links.of_topic(topic.id).is_none());
    let mut names: Vec<_> =
        unlinked.map(|topic| topic.name.as_str()).filter(|name| link.terms.selects_topic(name)).collect();
    if names.is_empty() {
        return;
    }
    names.sort_unstable();
    let more = names.len().saturating_sub(FINDINGS_LISTED_MAX);
    names.truncate(FINDINGS_LISTED_MAX);
    let names = first_of(&names.join(", "), 1 + more);
    let message = format!("these topics match its patterns but are not copied, and no RPO holds for them: {names}");
    let cure = "add them to the list of `seawall link alter {} --exclude-topics` here. To have them copied, save and delete the mirror's topics of those names, and take them off the list again";
    list.add("link-topic-unlinked", false, message, cure);
}

/// Of the wider rights that a guarded link has found, only the accepted ones are in force.
fn of_access(shared: &Shared, list: &mut List, image: &MetadataImage, now: Now) {
    let link = list.link;
    let is_wider = |problem: &LinkProblem| problem.kind == ACCESS_WIDER;
    let (accepted, suspended) = (suspension::summary(image, &link.access.accepted), suspension::finding(image, link));
    if link.access.is_guarded
        && (accepted.is_some() || suspended.is_some())
        && let Some(first) = list.problems.iter().find(|problem| is_wider(problem)).cloned()
    {
        list.problems.retain(|problem| !is_wider(problem));
        let message = accepted.map(|rights| format!("rights beyond the source's are accepted: {rights}"));
        list.problems.extend(message.map(|message| LinkProblem { message, ..first }));
    }
    if let Some(finding) = suspended {
        let skipped = list.problems.iter().find(|problem| problem.kind == "link-acl-skipped");
        let missing =
            skipped.map(|problem| format!("; clients may also need these ACLs of the source ({})", problem.message));
        list.add("link-access-suspended", false, finding, &(suspension::cure(link) + &missing.unwrap_or_default()));
    }
    if link.access.awaits_acls && link.state.copies() && now.mono >= shared.state_since + PROBLEM_AFTER_MS {
        let cure =
            "remove the link's other problems, or copy without them: `seawall link alter {} --allow-wider-access`";
        list.add("link-access-incomplete", true, "no records are copied until the owner's ACLs have arrived", cure);
    }
}

fn of_passwords(role: &Role, list: &mut List, now: Now) {
    let mirror = role.mirror().filter(|_| list.link.state.copies());
    if let Some(names) = mirror.and_then(|mirror| mirror.following.extra_passwords.lasting(now)) {
        let message = format!("users of the link have passwords here that the owner does not list: {names}");
        let cure = "set a password at the owner if the user needs one. If it is an administrator or the other cluster's login, allow it `alter` or `cluster-action` on the cluster by name. Otherwise remove it here with `seawall user remove`";
        list.add("link-password-extra", false, message, cure);
    }
}

fn of_peer(shared: &Shared, list: &mut List, now: Now) {
    let (link, silent_ms) = (list.link, now.mono.saturating_sub(shared.peer.reached_at.unwrap_or(shared.began)));
    let is_needed = link.state.copies() || link.is_mirrored;
    let patience_ms = if link.state.copies() { UNANSWERED_MS } else { PROBLEM_AFTER_MS };
    if let Some(error) = shared.peer.error.as_ref().filter(|error| is_refusal(error)) {
        let cure = format!("check `peer.{}.*` on the brokers here, and the link's user and its ACLs there", link.peer);
        list.add("link-refused", is_needed, format!("peer {} cannot be used: {}", link.peer, error.message), &cure);
    } else if silent_ms >= patience_ms {
        let why = shared.peer.error.as_ref().map_or(String::new(), |error| format!(": {}", error.message));
        let cure = match link.state.copies() {
            true => "check the network and the other cluster; if that is lost, `seawall link failover {}`",
            false => {
                "check the network and the other cluster; if that is lost for good, `seawall link delete {} --force`"
            }
        };
        let what =
            if shared.peer.is_present(now) { "calls this one, but has not answered" } else { "has not been heard" };
        let message = format!("the other cluster {what} for {}{why}", seconds(silent_ms));
        list.add("link-unreachable", is_needed, message, cure);
    } else if shared.peer.is_gone {
        let cure = match link.state.copies() {
            true => "`seawall link failover {}` makes the copies writable; then `seawall link delete {}`",
            false => "`seawall link delete {} --force`",
        };
        list.add(
            "link-refused",
            is_needed,
            "the other cluster has deleted its end of the link, or lost its metadata",
            cure,
        );
    }
    let has_met = shared.peer.first_heard_at.is_some_and(|at| now.mono >= at + PROBLEM_AFTER_MS);
    let there = has_met && shared.peer.end.as_ref().is_some_and(|theirs| theirs.peer.is_empty());
    if there || (link.peer.is_empty() && shared.peer.has_searched && shared.peer.name.is_none()) {
        let (who, whom) = if there { ("the other cluster", "this one") } else { ("this cluster", "the other one") };
        let message = format!("{who} has no peer for {whom}, so it cannot become the mirror");
        list.add("link-no-way-back", false, message, &format!("set `peer.NAME.bootstrap` on the brokers of {who}"));
    }
}

fn of_lag(shared: &Shared, role: &Role, faults: &Faults, list: &mut List, image: &MetadataImage, now: Now) {
    let link = list.link;
    if link.terms.is_paused {
        list.add("link-paused", false, "the link is paused, so its RPO grows", "`seawall link resume {}`");
    }
    let (no_cut, behind) = match role {
        Role::Owner(owner) => (owner.no_cut.lasting(now), None),
        Role::Mirror(mirror) => (mirror.copying.no_cut.lasting(now), mirror.copying.behind.as_ref()),
        Role::Fenced(_) => (None, None),
    };
    let partly = partial_cuts::summary(shared, link, now).map_or(String::new(), |summary| format!("; {summary}"));
    if let Some(why) = no_cut.filter(|_| shared.peer.is_present(now) && !link.terms.is_paused) {
        let cure = "see `seawall cluster health` at the source; a topic that stays offline can be excluded with `seawall link alter {}`";
        list.add("link-no-cut", true, format!("the source gives no cut of all topics: {why}{partly}"), cure);
    }
    // An owner's new coordinator knows the RPO only once the mirror has had the time to call.
    let is_known = shared.confirmed.is_some() || now.mono >= shared.began + PROBLEM_AFTER_MS;
    let why = behind.map_or(String::new(), |why| format!(": {why}"));
    if let Some(rpo_ms) = cut_age_ms(shared, image, link, now).filter(|rpo_ms| is_known && *rpo_ms > RPO_PROBLEM_MS) {
        let cure = "remove the link's other problems; if there are none, raise its throttle or the network's bandwidth";
        let least = if faults.short.latest().is_some() { "at least " } else { "" };
        list.add(
            "link-rpo",
            false,
            format!("a failover would lose {least}the last {}{why}{partly}", seconds(rpo_ms)),
            cure,
        );
    }
    if let Some(why) = lost_creation::doubt_of_bound(&shared.memo).filter(|_| link.state.copies()) {
        list.add(
            "link-bound-unsure",
            false,
            why,
            "start that broker, make room on its disk, or remove it if it stays off",
        );
    }
    let is_bound = link.is_mirrored || (link.state.copies() && shared.memo.is_fence_sure);
    if let Some(bound) = link.terms.max_lag_ms.filter(|_| is_bound && is_known) {
        let age = shared.unconfirmed_ms(link, now).unwrap_or(0);
        let is_partial = !partly.is_empty() || shared.grants.partial_cut.is_some();
        let whose = if is_partial { " of the topics that are held back" } else { "" };
        let repair = match shared.peer.is_present(now) && (is_partial || no_cut.is_some()) {
            true => "repair what holds the cuts back",
            false => "bring the mirror back",
        };
        let cure = &format!("{repair}, or lift the bound at the owner with `seawall link alter {{}} --max-lag off`");
        let lag = format!("the last confirmed cut{whose} is {} old, and the bound is {}", seconds(age), seconds(bound));
        if age >= bound {
            list.add("link-bound-reached", true, format!("the owner refuses writes: {lag}"), cure);
        } else if age > bound / 2 {
            list.add("link-throttling", false, format!("the owner slows its producers down: {lag}"), cure);
        }
    }
    if !link.holds_back {
        let cure = "give the brokers room and let the mirror catch up; the link then holds back again by itself";
        let message =
            "retention and compaction no longer wait for the mirror: a disk was short of room, or a day had no cut";
        list.add("link-not-holding-back", false, message, cure);
    }
    if let Some(topic) = faults.unconfirmed.lasting(now) {
        let cure = "wait for the first copy; `seawall link describe {}` at the mirror shows how far it has come";
        list.add("link-incomplete", false, format!("the mirror has not caught up with {topic}"), cure);
    }
}

fn of_state(shared: &Shared, role: &Role, list: &mut List, image: &MetadataImage, now: Now) {
    let link = list.link;
    let has_lasted = now.mono >= shared.state_since + PROBLEM_AFTER_MS;
    if shared.memo.disputed_turn != 0 {
        let cure = "the cluster with the smaller id is fenced; `seawall link resync {}` there sets its writes aside";
        list.add(
            "link-two-owners",
            true,
            format!("both clusters have been the owner in turn {}", shared.memo.disputed_turn),
            cure,
        );
    }
    match link.state {
        LinkState::Fenced => {
            let message = format!(
                "the other cluster has taken the link over in turn {}; nothing is written or copied here",
                link.turn
            );
            list.add("link-fenced", true, message, "`seawall link resync {}` makes this cluster the mirror");
        }
        LinkState::Owning if link.is_mirrored && has_lasted && !shared.may_write(image, link) => {
            let message =
                "this cluster has restarted, and takes no writes until it knows that the mirror has not taken over";
            let cure = "bring the mirror back; if it has certainly not failed over, `seawall link reopen {}`";
            list.add("link-waiting-for-peer", true, message, cure);
        }
        LinkState::Owning if !link.is_mirrored && has_lasted && !is_kafka(link) => {
            let cure = "`seawall link resync {}` in the other cluster makes it the mirror";
            list.add("link-not-mirrored", false, "no cluster copies what is written here", cure);
        }
        LinkState::Closed | LinkState::Stopping if has_lasted => {
            let message = format!(
                "no cluster takes writes, while a switch waits for {}",
                awaited(shared, role, image, link, now)
            );
            let mut cure = "remove the cause; the switch then goes on by itself".to_owned();
            if hand_back::needs_consent(shared) {
                let risk = hand_back::RISK;
                cure = format!("fail over in the other cluster, or open this one with --keep-all, after which {risk}");
            } else if let Role::Mirror(mirror) = role
                && mirror.opening.is_importing
                && (!image.cluster.allows(Feature::LateImports) || mirror.importer.silent().is_none())
                && shared.switches.running(SwitchKind::Failover).is_some()
                && let Some(loss) = mirror.opening.risk(&mirror.importer)
            {
                cure = format!("{cure}. `seawall link failover {{}} --keep-all` opens at once, but {loss}");
            }
            list.add("link-closed", true, message, &cure);
        }
        _ => {}
    }
    let is_ownerless = !claims(link.state) && shared.peer.end.as_ref().is_some_and(|theirs| !claims(theirs.state));
    if is_ownerless && shared.handed_turn(link).is_none() && has_lasted && shared.peer.is_present(now) {
        let cure = "`seawall link failover {}` in the cluster that is to take writes";
        list.add("link-no-owner", true, "neither cluster is the owner", cure);
    }
    if let Some((count, first)) = role.waiting() {
        let message =
            format!("{} was offline in the failover, and serves nobody", first_of(&name_of(image, first), count));
        list.add("link-partitions-waiting", true, message, &lost_cut::cure(shared, role, image, link));
    }
}

/// Records that were set aside stay so, whichever cluster owns the link.
fn of_losses(shared: &Shared, list: &mut List, image: &MetadataImage) {
    if let Some(lost) = recovery_losses::summary(shared.memo.own_recovery.as_ref()) {
        let cure = "check the terms with `seawall link describe {}`; this is shown for at least a day";
        list.add("link-recovered", false, format!("a recovery of the controllers has lost {lost}"), cure);
    }
    if let Some(lost) = recovery_losses::summary(shared.memo.owner_recovery.as_ref()) {
        let cure = "set or revoke them again at the owner, unless they were changed on purpose; this is shown for at least a day, and `seawall link describe {} --partitions` lists them all";
        list.add(
            "link-owner-recovered",
            false,
            format!("since its controllers were recovered, the owner lacks {lost}"),
            cure,
        );
    }
    let will_mend = list.link.state.copies() && !is_kafka(list.link);
    let losses =
        shared.memo.losses.iter().filter(|loss| is_shown(loss.wall) || (will_mend && is_unmended(image, loss)));
    if let Some(loss) = losses.clone().next_back() {
        let cure = "the old logs are in strays/ on the brokers here; keep records for longer at the source, or the lag shorter";
        let message = first_of(&text_of(image, loss), losses.count()) + &rereading(shared, image).unwrap_or_default();
        list.add("link-overtaken", false, message, cure);
    }
}

fn of_copies(shared: &Shared, mirror: &Mirror, faults: &Faults, list: &mut List, image: &MetadataImage, now: Now) {
    let link = list.link;
    if let Some(why) = faults.diverged.latest().filter(|_| link.state != LinkState::Resyncing) {
        let cure = "the records here may be the only copy; `seawall link resync {}` sets them aside and copies on";
        list.add("link-diverged", true, why, cure);
    }
    if let Some(why) = faults.missing.lasting(now) {
        let cure = "let the link's user read the topic at the source, or exclude it with `seawall link alter {}`";
        list.add("link-missing", false, why, cure);
    }
    if let Some(message) = unshown_groups::denied(shared, link, now) {
        let cure = "allow the login Describe on the group, even if that was deleted, or take it out with `seawall link alter {} --groups`";
        list.add("link-group-hidden", false, message, cure);
    }
    if let Some(why) = faults.failed.lasting(now).filter(|_| shared.peer.is_present(now)) {
        list.add("link-copy-failed", true, why, "remove the cause; copying is tried again by itself");
    }
    let left_out = shared.cut.as_ref().map(|cut| topics_left_out(mirror.following.catalog.as_ref(), image, cut));
    let message =
        match left_out {
            Some(topics) => {
                topics.first().map(|topic| format!("the cuts leave out topic {}", first_of(topic, topics.len())))
            }
            None => {
                Some(mirror.copying.behind.as_ref().map_or("no cut has been stored yet".to_owned(), |why| {
                    format!("no cut has been stored yet: {why}")
                }))
            }
        };
    if let Some(message) = message.filter(|_| now.mono >= shared.state_since + PROBLEM_AFTER_MS) {
        let cure =
            "wait until the copy has caught up; until then a failover is not atomic, and may lose records of any age";
        list.add("link-incomplete", false, message, cure);
    }
    if let Some(message) = deleted_copies::discarded(image, link, mirror.following.catalog.as_ref()) {
        let cure =
            "if you restore it, wait with a failover until it has been copied anew; this ends when the owner purges it";
        list.add("link-incomplete", false, message, cure);
    }
    list.problems.extend(mirror.following.problems.iter().cloned());
}
