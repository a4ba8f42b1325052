//! Checks a link before it is created: the source says what it would give, and the mirror judges what it could take. Neither changes
//! anything.

use crate::catalog::findings::{Findings, Kind, NAME_CLASH, shown};
use crate::catalog::rights::Comparison;
use crate::catalog::seen::Seen;
use crate::catalog::{self, Reader, topics};
use crate::limits::{FINDINGS_LISTED_MAX, MIRROR_PARTITIONS_MAX, PEER_GAPS_MAX};
use crate::prefixes;
use crate::state_topics::{self, Concern};
use protocol::error::{ApiError, ErrorCode};
use protocol::limits::{KNOWN_PREFIXES_MAX, LINKS_MAX, PEER_CLUSTER_BYTES_MAX};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, PeerKind, Terms};
use protocol::metadata::record::{ConfigResource, KnownPrefix};
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1::{LinkTerms, MirrorAccess};
use protocol::rpc::pb::link::v1::{Catalog, Gap, Identity, InspectRequest, InspectResponse};
use protocol::rpc::pb::links::v1::{CreateLinkRequest, CreateLinkResponse};

/// Who this cluster is.
pub fn identity(image: &MetadataImage) -> Identity {
    Identity {
        cluster_id: catalog::cluster_id(image),
        is_kafka: false,
        producer_prefix: image.cluster.producer_prefix().into(),
        known_prefixes: image.cluster.other_prefixes().iter().map(Into::into).collect(),
        life: Some(image.cluster.life),
    }
}

fn read_terms(terms: Option<&LinkTerms>) -> Result<Terms, ApiError> {
    let terms = terms.filter(|terms| !terms.topics.is_empty());
    links::terms(
        terms.ok_or_else(|| ApiError::bad(ErrorCode::InvalidRequest, "topics", "empty", "at least one pattern"))?,
    )
}

fn warning(kind: &str, subject: &str, message: String) -> Gap {
    Gap { kind: kind.to_owned(), subject: shown(subject), message, is_blocking: false }
}

fn blocking(kind: &str, subject: &str, message: String) -> Gap {
    Gap { is_blocking: true, ..warning(kind, subject, message) }
}

/// What keeps a new link from existing beside those of this cluster, which the messages call `cluster`.
fn beside_others(image: &MetadataImage, name: &str, terms: &Terms, cluster: &str) -> Vec<Gap> {
    let mut gaps = Vec::new();
    if image.links.by_name(name).is_some() {
        let message = format!("{cluster} has a link of that name. Choose another, or delete that link");
        gaps.push(blocking(NAME_CLASH, &format!("link {name}"), message));
    }
    gaps.extend(overlaps(image, name, terms, cluster));
    if image.links.iter().count() >= LINKS_MAX {
        gaps.push(blocking("limit", "links", format!("{cluster} has {LINKS_MAX} links, and cannot have more")));
    }
    gaps
}

/// Where `terms` share a name with a link of this cluster other than `name`.
fn overlaps(image: &MetadataImage, name: &str, terms: &Terms, cluster: &str) -> Vec<Gap> {
    let overlap = |other: &Link| {
        let (list, ours, theirs) = terms.overlap(&other.terms)?;
        let message =
            format!("they overlap with {theirs} of link {} in {cluster}. A name can be in one link only", other.name);
        Some(blocking(NAME_CLASH, &format!("{list} {ours}"), message))
    };
    image.links.iter().filter(|other| other.name != name).filter_map(overlap).collect()
}

/// Those of a source's gaps that also keep the existing link `name` from getting the terms. The source judges it like a new one.
pub(crate) fn reported_overlaps(gaps: &[Gap], name: &str) -> Vec<Gap> {
    let itself = shown(&format!("link {name}"));
    reported(gaps).filter(|gap| gap.kind == NAME_CLASH && gap.subject != itself).collect()
}

/// Answers a cluster that is about to link to this one, or to make its link select more. Errors: `InvalidName` and `InvalidRequest` with the field, and
/// `UnsupportedVersion` if this cluster has not been upgraded.
pub fn answer(
    image: &MetadataImage,
    request: &InspectRequest,
    reader: &Reader<'_>,
) -> Result<InspectResponse, ApiError> {
    let response = InspectResponse { identity: Some(identity(image)), ..InspectResponse::default() };
    if request.name.is_empty() {
        return Ok(response);
    }
    if !image.cluster.allows(Feature::ClusterLinks) {
        let limit =
            format!("{} or more for links: run `seawall cluster upgrade` in the source", Feature::ClusterLinks.since());
        return Err(ApiError::bad(
            ErrorCode::UnsupportedVersion,
            "metadata.version",
            image.cluster.metadata_version,
            limit,
        ));
    }
    links::check_name(&request.name)?;
    let terms = read_terms(request.terms.as_ref())?;
    if let Some(offer) = &request.offer {
        // Without its end of the link, this cluster copies nothing.
        let link = image.links.by_name(&request.name);
        let gaps = link.map_or_else(Vec::new, |link| {
            [overlaps(image, &link.name, &terms, "the mirror"), added_access(image, link, &terms, offer)].concat()
        });
        return Ok(InspectResponse { gaps, has_judged_offer: true, ..response });
    }
    let gaps = beside_others(image, &request.name, &terms, "the source");
    Ok(InspectResponse { catalog: Some(catalog::of_image(image, &terms, None, reader)), gaps, ..response })
}

/// Where this mirror's ACLs would allow more than the owner's `catalog`, among the resources that `new` selects and `link` does not.
pub(crate) fn added_access(image: &MetadataImage, link: &Link, new: &Terms, catalog: &Catalog) -> Vec<Gap> {
    let (terms, mut findings) = (catalog::without_own_topics(image, new), Findings::default());
    Comparison::new(image, &terms, catalog, &mut findings).note_excess_beyond(&link.terms);
    let accepted = &link.access.accepted;
    let is_accepted = if image.access.authorizer.is_open {
        accepted.is_open
    } else {
        accepted.allows_without_acl && catalog.acls_missing.is_empty()
    };
    if is_accepted || !link.access.is_guarded {
        findings.remove(Kind::Uncompared);
    }
    findings.gaps(false).into_iter().filter(|gap| gap.is_blocking).collect()
}

/// Judges a new link by the source's answer. Errors: those for bad fields; and, unless it is a dry run, the first blocking gap, as
/// `LinkClash` if two things have one name and otherwise as `InvalidRequest`.
pub fn judge(
    image: &MetadataImage,
    request: &CreateLinkRequest,
    inspected: &InspectResponse,
) -> Result<CreateLinkResponse, ApiError> {
    links::check_name(&request.name)?;
    let terms = read_terms(request.terms.as_ref())?;
    let lacks = |what: &str| {
        ApiError::new(ErrorCode::PeerRefused, format!("the answer of peer {} lacks {what}", shown(&request.peer)))
    };
    let peer = inspected.identity.as_ref().filter(|peer| (1..=PEER_CLUSTER_BYTES_MAX).contains(&peer.cluster_id.len()));
    let peer = peer.ok_or_else(|| lacks("a cluster id"))?;
    let mut response = CreateLinkResponse { peer: Some(peer.clone()), ..CreateLinkResponse::default() };
    if peer.cluster_id == catalog::cluster_id(image) {
        let message =
            "it is this cluster itself, which cannot be its own mirror. Check its `bootstrap` setting".to_owned();
        response.gaps.push(blocking("peer", &format!("peer {}", request.peer), message));
    } else {
        let catalog = inspected.catalog.as_ref().ok_or_else(|| lacks("its topics"))?;
        response.gaps = beside_others(image, &request.name, &terms, "this cluster");
        response.gaps.extend(of_peer(image, &terms, peer, request.allow_same_producer_ids));
        response.gaps.extend(reported(&inspected.gaps));
        response.groups = inspected.groups.iter().filter(|group| terms.groups.matches(group)).cloned().collect();
        judge_catalog(image, &terms, catalog, request.allow_wider_access, &mut response);
    }
    response.gaps.sort_by_key(|gap| !gap.is_blocking);
    match response.gaps.first().filter(|gap| gap.is_blocking && !request.dry_run) {
        Some(first) => Err(refusal(first, response.gaps.iter().filter(|gap| gap.is_blocking).count() - 1)),
        None => Ok(response),
    }
}

pub(crate) fn refusal(gap: &Gap, others: usize) -> ApiError {
    let code = if gap.kind == NAME_CLASH { ErrorCode::LinkClash } else { ErrorCode::InvalidRequest };
    let more = if others > 0 { format!(" ({others} more: `seawall link check` lists them)") } else { String::new() };
    ApiError {
        message: format!("{}: {}{more}", gap.subject, gap.message),
        ..ApiError::bad(code, &gap.kind, &gap.subject, &gap.message)
    }
}

/// The gaps that the source has found itself. If they are too many, the blocking ones are kept.
pub(crate) fn reported(gaps: &[Gap]) -> impl Iterator<Item = Gap> {
    let ordered = gaps.iter().filter(|gap| gap.is_blocking).chain(gaps.iter().filter(|gap| !gap.is_blocking));
    let kept = ordered.take(PEER_GAPS_MAX).map(|gap| Gap {
        is_blocking: gap.is_blocking,
        ..warning(&shown(&gap.kind), &gap.subject, shown(&gap.message))
    });
    let unlisted = gaps.len().saturating_sub(PEER_GAPS_MAX);
    kept.chain(
        (unlisted > 0)
            .then(|| warning("limit", &format!("{unlisted} more"), "the source has found further gaps".to_owned())),
    )
}

fn of_peer(image: &MetadataImage, terms: &Terms, peer: &Identity, allows_same_ids: bool) -> Option<Gap> {
    if peer.is_kafka {
        let message =
            "Apache Kafka cannot be made to stop its producers, so the bound could not be enforced. Leave it out";
        return terms.max_lag_ms.map(|_| blocking("max-lag", "--max-lag", message.to_owned()));
    }
    let (subject, message) = match prefixes::clash(image, peer) {
        Some((ours, theirs)) => (
            format!("prefix {}", ours.prefix),
            format!(
                "the link can bring together producers of the clusters {} and {}{}, which may both have given out ids with this prefix. {}, with new transactional ids",
                shown(&ours.cluster),
                shown(&theirs.cluster),
                ours.caveat(&theirs),
                remedy(&ours, &theirs)
            ),
        ),
        None if prefixes::may_be_incomplete(image, peer) => (
            "prefixes".to_owned(),
            format!(
                "one of the clusters knows {KNOWN_PREFIXES_MAX} prefixes of producer ids and ignores further ones, so producers of both may have the same id. Before they use the link's topics, restart them with new transactional ids"
            ),
        ),
        None => return None,
    };
    // Brokers give ids out without storing anything, and a producer can have one before there is any topic.
    if !allows_same_ids {
        let cost = "or their records can pass for retries and be lost. Accept that with --allow-same-producer-ids";
        return Some(blocking("producer-ids", &subject, format!("{message}, {cost}")));
    }
    Some(warning("producer-ids", &subject, message))
}

fn remedy(ours: &KnownPrefix, theirs: &KnownPrefix) -> &'static str {
    if ours.is_of_namesake(theirs) {
        "That is harmless if no producer has started in the rebuilt one by the time the link copies. Otherwise restart those that have, before they use its topics"
    } else {
        "Before they use its topics, restart the producers of one"
    }
}

fn judge_catalog(
    image: &MetadataImage,
    terms: &Terms,
    catalog: &Catalog,
    allows_wider_access: bool,
    response: &mut CreateLinkResponse,
) {
    let mut findings = Findings::default();
    let usable = topics::usable(terms, catalog, &mut findings);
    topics::judge(image, terms, &usable, &mut findings);
    let mut comparison = Comparison::new(image, terms, catalog, &mut findings);
    // What Kafka does not reveal is among the gaps of its answer.
    if response.peer.as_ref().is_some_and(|peer| !peer.is_kafka) {
        comparison.note_incomplete(PeerKind::Seawall);
    }
    let access = comparison.changes(&mut Seen::default());
    let partitions: usize = usable.iter().map(|(_, topic)| topic.leader_epochs.len()).sum();
    response.topics = usable.iter().map(|(_, topic)| topic.name.clone()).collect();
    response.topics.sort();
    response.partitions = partitions as u64;
    let gaps = &mut response.gaps;
    gaps.extend(findings.gaps(allows_wider_access));
    gaps.extend(access.iter().flat_map(|change| overwritten(image, change).into_iter().take(FINDINGS_LISTED_MAX)));
    let peer_cluster = response.peer.as_ref().map_or("", |peer| peer.cluster_id.as_str());
    for Concern { topic, what, cure } in state_topics::concerns(image, terms, peer_cluster, catalog) {
        gaps.push(warning("state-topic", &format!("topic {topic}"), format!("it {what}; {cure}")));
    }
    let room = MIRROR_PARTITIONS_MAX.saturating_sub(image.topics.partition_count());
    if partitions > room {
        let message = format!("this cluster has room for {room} more, of {MIRROR_PARTITIONS_MAX}. Link fewer topics");
        gaps.push(blocking("limit", &format!("{partitions} partitions"), message));
    }
    if catalog.topics.is_empty() {
        let message = "no topic of the source matches yet, or the link's login may not describe any".to_owned();
        gaps.push(warning("topic", &format!("topics {}", terms.topics.0.join(",")), message));
    }
    let factor: usize = image.config_number(ConfigResource::Cluster, "default.replication.factor").unwrap_or(1);
    let brokers = image.brokers.iter().count();
    if brokers < factor {
        let message = format!(
            "it is {factor}, and this cluster has {brokers} brokers, so no mirror topic can be created. Add brokers, or lower it"
        );
        gaps.push(warning("replication", "default.replication.factor", message));
    }
}

/// What this cluster has set up itself and would lose to the link.
fn overwritten(image: &MetadataImage, change: &MirrorAccess) -> Vec<Gap> {
    let gap = |kind: &str, subject: String, fate: &str| {
        warning(
            kind,
            &subject,
            format!("this cluster has it, and the link will {fate}. Narrow the link's patterns to keep it"),
        )
    };
    let (removal, mut gaps) = ("remove it, because the source lacks it", Vec::new());
    if let Some(users) = &change.users {
        let known = users.set.iter().filter(|set| !image.access.credentials.of(&set.user).is_empty());
        gaps.extend(
            known.map(|set| gap("user", format!("the password of {}", set.user), "replace it with the source's")),
        );
        gaps.extend(users.remove.iter().map(|old| gap("user", format!("the password of {}", old.user), removal)));
    }
    for old in change.acls.iter().flat_map(|acls| &acls.remove) {
        let subject = format!("{} {} {} on {} {}", old.effect, old.principal, old.operation, old.resource, old.name);
        gaps.push(gap("acl", subject, removal));
    }
    for old in change.quotas.iter().flat_map(|quotas| &quotas.remove) {
        let user = old.entity.as_ref().and_then(|entity| entity.user.as_deref()).unwrap_or_default();
        gaps.push(gap("quota", format!("{} of user {user}", old.kind), removal));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::*;
    use protocol::metadata::links::LinkState;
    use protocol::rpc::pb::admin::v1::{Acl, Quota, QuotaEntity};
    use protocol::rpc::pb::link::v1::CatalogTopic;

    fn request(name: &str, dry_run: bool) -> CreateLinkRequest {
        CreateLinkRequest {
            name: name.to_owned(),
            peer: "east".to_owned(),
            terms: Some((&terms()).into()),
            dry_run,
            ..Default::default()
        }
    }

    fn inspected(source: &Cluster, name: &str) -> InspectResponse {
        let asked = InspectRequest { from: None, terms: Some((&terms()).into()), name: name.to_owned(), offer: None };
        answer(&source.image, &asked, &OVER_TLS).expect("the request is sound")
    }

    fn gaps(mirror: &Cluster, inspected: &InspectResponse) -> Vec<(String, bool)> {
        let judged = judge(&mirror.image, &request("new", true), inspected).expect("a dry run lists its gaps");
        judged.gaps.into_iter().map(|gap| (gap.kind, gap.is_blocking)).collect()
    }

    fn source() -> Cluster {
        let mut source = Cluster::new(1);
        source.create(id(1), "shop.orders");
        source.create(id(2), "stock");
        source
    }

    #[test]
    fn a_link_without_obstacles_lists_its_topics_and_no_gaps() {
        let judged = judge(&Cluster::new(2).image, &request("new", false), &inspected(&source(), "new"))
            .expect("it can be created");
        assert_eq!((judged.topics, judged.partitions, judged.gaps), (vec!["shop.orders".to_owned()], 1, Vec::new()));
        assert_eq!(inspected(&source(), "").catalog, None, "only the identity was wanted");
    }

    #[test]
    fn a_cluster_whose_producers_may_have_ids_of_the_source_is_not_linked_unless_that_is_accepted() {
        let (source, mut mirror) = (source(), Cluster::new(2));
        mirror.image.cluster.chosen_prefix = Some(source.image.cluster.producer_prefix());
        let inspected = inspected(&source, "new");
        assert_eq!(gaps(&mirror, &inspected), [("producer-ids".to_owned(), true)], "although it has no topic");
        let refusal = judge(&mirror.image, &request("new", false), &inspected).expect_err("it may have producers");
        assert!(refusal.message.contains("--allow-same-producer-ids"), "{refusal}");
        let accepting = CreateLinkRequest { allow_same_producer_ids: true, ..request("new", false) };
        judge(&mirror.image, &accepting, &inspected).expect("it is accepted");
    }

    #[test]
    fn a_refusal_says_that_a_restored_prefix_of_unknown_origin_may_be_the_peers_own() {
        let (source, mut mirror) = (source(), Cluster::new(2));
        let prefix = source.image.cluster.producer_prefix();
        mirror.image.cluster.known_prefixes =
            vec![KnownPrefix { cluster: KnownPrefix::unknown_cluster("east"), prefix }];
        let refusal =
            judge(&mirror.image, &request("new", false), &inspected(&source, "new")).expect_err("it may be another's");
        for text in ["an unknown one in the backup of east", "(unless they are the same)"] {
            assert!(refusal.message.contains(text), "{refusal}");
        }
    }

    #[test]
    fn a_refusal_tells_a_rebuilt_cluster_when_the_flag_is_safe() {
        let (mut source, mut mirror) = (source(), Cluster::new(2));
        source.image.cluster.known_prefixes = vec![mirror.image.cluster.present_prefix()];
        mirror.image.cluster.life = 1;
        let refusal =
            judge(&mirror.image, &request("new", false), &inspected(&source, "new")).expect_err("it is a namesake");
        for text in ["was rebuilt", "harmless if no producer", "--allow-same-producer-ids"] {
            assert!(refusal.message.contains(text), "{refusal}");
        }
    }

    #[test]
    fn a_cluster_that_has_no_room_for_more_prefixes_is_not_linked_unless_that_is_accepted() {
        for full in [0, 1] {
            let mut clusters = [source(), Cluster::new(2)];
            let known = (1..).map(|prefix| KnownPrefix { cluster: "far".to_owned(), prefix });
            clusters[full].image.cluster.known_prefixes = known.take(KNOWN_PREFIXES_MAX).collect();
            assert_eq!(gaps(&clusters[1], &inspected(&clusters[0], "new")), [("producer-ids".to_owned(), true)]);
        }
    }

    #[test]
    fn an_acl_that_would_give_the_copies_more_readers_blocks_a_link_unless_it_is_accepted() {
        let (mut source, mut mirror) = (source(), Cluster::new(2));
        for cluster in [&mut source, &mut mirror] {
            cluster.set(ConfigResource::Cluster, "super.users", "User:root");
            cluster.set(ConfigResource::Cluster, "authorization.enable", "true");
        }
        mirror.add_acls(&["allow eve read topic *"]);
        let inspected = inspected(&source, "new");
        let refusal = judge(&mirror.image, &request("new", false), &inspected).expect_err("eve could read");
        assert!(refusal.message.contains("User:eve") && refusal.message.contains("--allow-wider-access"), "{refusal}");
        let accepting = CreateLinkRequest { allow_wider_access: true, ..request("new", false) };
        let judged = judge(&mirror.image, &accepting, &inspected).expect("it is accepted");
        assert!(judged.gaps.iter().any(|gap| gap.kind == "access"));
    }

    #[test]
    fn a_mirror_without_authorization_does_not_copy_closed_topics_unless_that_is_accepted() {
        let (mut source, mirror) = (source(), Cluster::new(2));
        source.set(ConfigResource::Cluster, "super.users", "User:root");
        source.set(ConfigResource::Cluster, "authorization.enable", "true");
        let inspected = inspected(&source, "new");
        let refusal = judge(&mirror.image, &request("new", false), &inspected).expect_err("everybody could read");
        assert!(
            ["authorization.enable", "--allow-wider-access"].iter().all(|part| refusal.message.contains(part)),
            "{refusal}"
        );
        let accepting = CreateLinkRequest { allow_wider_access: true, ..request("new", false) };
        judge(&mirror.image, &accepting, &inspected).expect("it is accepted");
    }

    #[test]
    fn a_source_whose_rights_cannot_be_compared_blocks_a_link() {
        use protocol::rpc::pb::link::v1::Authorization::{UnknownDefault, Unspecified};
        for (authorization, missing, enforces, allows) in [
            (Unspecified, "", "false", "false"),
            (UnknownDefault, "refused", "true", "false"),
            (UnknownDefault, "", "true", "true"),
        ] {
            let (mut mirror, mut inspected) = (Cluster::new(2), inspected(&source(), "new"));
            mirror.set(ConfigResource::Cluster, "super.users", "User:root");
            mirror.set(ConfigResource::Cluster, "authorization.enable", enforces);
            mirror.set(ConfigResource::Cluster, "allow.everyone.if.no.acl.found", allows);
            let catalog = inspected.catalog.as_mut().expect("it was asked for");
            (catalog.authorization, catalog.acls_missing) = (authorization.into(), missing.to_owned());
            assert_eq!(gaps(&mirror, &inspected)[0], ("access".to_owned(), true));
        }
    }

    #[test]
    fn a_link_to_the_cluster_itself_and_every_clash_block() {
        let refusal = |mirror: &Cluster, source: &Cluster| {
            let inspected = inspected(source, "new");
            assert!(gaps(mirror, &inspected)[0].1);
            judge(&mirror.image, &request("new", false), &inspected).expect_err("it is blocked")
        };
        assert!(refusal(&source(), &source()).message.contains("this cluster itself"));
        let (mut with_topic, mut with_link, mut linked_source) = (Cluster::new(2), Cluster::new(2), source());
        with_topic.create(id(3), "shop.orders");
        with_link.set_link(LinkState::Owning, terms());
        linked_source.set_link(LinkState::Mirroring, terms());
        for (mirror, source) in [(with_topic, source()), (with_link, source()), (Cluster::new(2), linked_source)] {
            let error = refusal(&mirror, &source);
            assert!(error.code == ErrorCode::LinkClash && error.value.contains("shop."), "{error}");
        }
    }

    #[test]
    fn whatever_kafka_has_and_seawall_lacks_is_a_gap() {
        let entity = Some(QuotaEntity { client_id: Some("app".to_owned()), ..QuotaEntity::default() });
        let catalog = Catalog {
            topics: vec![
                listed(1, "shop.tiered", &[("remote.storage.enable", "true"), ("min.insync.replicas", "1")]),
                CatalogTopic { leader_epochs: vec![0; 10_001], ..listed(2, "shop.wide", &[]) },
            ],
            acls: vec![Acl { principal: "Group:ops".to_owned(), ..(&acl("allow ann read topic shop.*")).into() }],
            quotas: vec![Quota { entity, kind: "producer_byte_rate".to_owned(), value: 1.0 }],
            credentials_missing: "Kafka reveals no passwords".to_owned(),
            ..Catalog::default()
        };
        let kafka = InspectResponse {
            has_judged_offer: false,
            identity: Some(Identity { cluster_id: "kafka".to_owned(), is_kafka: true, ..Identity::default() }),
            catalog: Some(catalog),
            groups: Vec::new(),
            gaps: vec![warning("share-group", "group shop.queue", "it is not copied".to_owned())],
        };
        let expected = ["topic", "access", "share-group", "topic-config", "acl", "quota"];
        assert_eq!(
            gaps(&Cluster::new(2), &kafka),
            expected.map(|kind| (kind.to_owned(), matches!(kind, "topic" | "access")))
        );
    }

    #[test]
    fn a_check_names_the_passwords_and_acls_that_the_link_would_overwrite() {
        let (mut source, mut mirror) = (source(), Cluster::new(2));
        source.set_password("shop", 1);
        mirror.set_password("shop", 2);
        source.add_acls(&["allow ann read topic shop.*"]);
        mirror.add_acls(&["allow bob read topic shop.*"]);
        assert_eq!(gaps(&mirror, &inspected(&source, "new")), ["user", "acl"].map(|kind| (kind.to_owned(), false)));
    }
}
