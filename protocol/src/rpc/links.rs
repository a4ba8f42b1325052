//! Links and their terms in gRPC messages. They come from operators and from other clusters, so reading one checks every field.

use super::convert;
use super::pb::admin::v1 as wire;
use crate::error::{ApiError, ErrorCode};
use crate::ids::LinkId;
use crate::limits::{
    KNOWN_PREFIXES_MAX, LINK_LAG_MS_MAX, LINK_LAG_MS_MIN, LINK_NAME_BYTES_MAX, LINK_PATTERN_BYTES_MAX,
    LINK_PATTERNS_MAX, LINK_WIDER_ACLS_MAX, PEER_CLUSTER_BYTES_MAX, PRODUCER_PREFIX_MAX,
};
use crate::metadata::links::{
    AwaitedCoordinators, Link, LinkAccess, LinkState, Patterns, PeerKind, Terms, WiderRights,
};
use crate::metadata::record::KnownPrefix;
use bytes::Bytes;
use std::fmt::Display;

impl From<&KnownPrefix> for wire::KnownPrefix {
    fn from(known: &KnownPrefix) -> Self {
        Self { cluster_id: known.cluster.clone(), prefix: known.prefix.into() }
    }
}

/// None unless it names a cluster and a prefix. Kafka has none, and names 0.
pub fn known_prefix(named: &wire::KnownPrefix) -> Option<KnownPrefix> {
    let prefix = u16::try_from(named.prefix).ok().filter(|prefix| (1..=PRODUCER_PREFIX_MAX).contains(prefix))?;
    let is_cluster = (1..=PEER_CLUSTER_BYTES_MAX).contains(&named.cluster_id.len());
    is_cluster.then(|| KnownPrefix { cluster: named.cluster_id.clone(), prefix })
}

/// The prefixes that the producers of a peer or a backed-up cluster may have. Release 0.3 names no `others`, even if it has left some.
pub fn named_prefixes(present: &wire::KnownPrefix, others: &[wire::KnownPrefix]) -> Vec<KnownPrefix> {
    let present = known_prefix(present);
    let unnamed = present.iter().filter(|_| others.is_empty()).flat_map(KnownPrefix::earlier_ones);
    let rest = unnamed.chain(others.iter().filter_map(known_prefix)).take(KNOWN_PREFIXES_MAX);
    present.iter().cloned().chain(rest).collect()
}

impl From<&Terms> for wire::LinkTerms {
    fn from(terms: &Terms) -> Self {
        Self {
            revision: terms.revision,
            topics: terms.topics.0.clone(),
            excluded_topics: terms.excluded_topics.0.clone(),
            groups: terms.groups.0.clone(),
            transactional_ids: terms.transactional_ids.0.clone(),
            users: terms.users.0.clone(),
            max_lag_ms: terms.max_lag_ms.unwrap_or(0),
            throttle: terms.throttle.unwrap_or(0),
            redirects: terms.redirects,
            is_paused: terms.is_paused,
        }
    }
}

impl From<&Link> for wire::LinkRecord {
    fn from(link: &Link) -> Self {
        Self {
            id: link_id_bytes(link.id),
            name: link.name.clone(),
            peer: link.peer.clone(),
            peer_cluster: link.peer_cluster.clone(),
            is_peer_kafka: link.peer_kind == PeerKind::Kafka,
            terms: Some((&link.terms).into()),
            state: link.state.name().to_owned(),
            turn: link.turn,
            step: link.step,
            is_mirrored: link.is_mirrored,
            is_unchecked: link.is_unchecked,
            awaited: (!link.awaited.is_empty()).then(|| link.awaited.clone().into()),
            holds_back: link.holds_back,
            access: Some(wire::LinkAccess {
                is_guarded: link.access.is_guarded,
                accepted: Some((&link.access.accepted).into()),
                suspended: Some((&link.access.suspended).into()),
                awaits_acls: link.access.awaits_acls,
            }),
        }
    }
}

impl From<AwaitedCoordinators> for wire::AwaitedCoordinators {
    fn from(awaited: AwaitedCoordinators) -> Self {
        Self { groups: awaited.groups, transactions: awaited.transactions }
    }
}

impl From<wire::AwaitedCoordinators> for AwaitedCoordinators {
    fn from(awaited: wire::AwaitedCoordinators) -> Self {
        Self { groups: awaited.groups, transactions: awaited.transactions }
    }
}

impl From<&WiderRights> for wire::WiderRights {
    fn from(rights: &WiderRights) -> Self {
        let acls = rights.acls.iter().map(wire::Acl::from).collect();
        Self { is_open: rights.is_open, allows_without_acl: rights.allows_without_acl, acls }
    }
}

/// A link's id on the wire.
pub fn link_id_bytes(link: LinkId) -> Bytes {
    convert::uuid_bytes(link.0)
}

/// Reads the field `link_id`. Errors: `InvalidRequest`.
pub fn link_id(bytes: &[u8]) -> Result<LinkId, ApiError> {
    convert::uuid("link_id", bytes).map(LinkId)
}

fn invalid(field: &str, value: impl Display, limit: impl Display) -> ApiError {
    ApiError::bad(ErrorCode::InvalidRequest, field, value, limit)
}

fn check_length(field: &str, text: &str, max: usize) -> Result<(), ApiError> {
    if text.len() <= max {
        return Ok(());
    }
    Err(invalid(field, format!("{} bytes", text.len()), format!("at most {max} bytes")))
}

pub(super) fn has_name_characters(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Checks the name of a link. Errors: `InvalidName`.
pub fn check_name(name: &str) -> Result<(), ApiError> {
    if (1..=LINK_NAME_BYTES_MAX).contains(&name.len()) && has_name_characters(name) {
        return Ok(());
    }
    let shown: String = name.chars().take(LINK_NAME_BYTES_MAX).collect();
    let limit = format!("1 to {LINK_NAME_BYTES_MAX} characters out of a-z A-Z 0-9 . _ -");
    Err(ApiError::bad(ErrorCode::InvalidName, "name", shown, limit))
}

/// Refuses a number that could overflow when it is raised.
fn counter(field: &str, number: u64) -> Result<u64, ApiError> {
    i64::try_from(number).map(|_| number).map_err(|_| invalid(field, number, format!("at most {}", i64::MAX)))
}

pub(super) fn patterns(field: &str, list: &[String], are_topics: bool) -> Result<Patterns, ApiError> {
    if list.len() > LINK_PATTERNS_MAX {
        return Err(invalid(field, format!("{} patterns", list.len()), format!("at most {LINK_PATTERNS_MAX}")));
    }
    for pattern in list {
        check_length(field, pattern, LINK_PATTERN_BYTES_MAX)?;
        let stem = pattern.strip_suffix('*').unwrap_or(pattern);
        if pattern.is_empty() || stem.contains('*') {
            return Err(invalid(field, format!("{pattern:?}"), "a name, or a prefix with one * at its end"));
        }
        if are_topics && !has_name_characters(stem) {
            return Err(invalid(
                field,
                format!("{pattern:?}"),
                "characters out of a-z A-Z 0-9 . _ -, and a * at the end",
            ));
        }
    }
    Ok(Patterns(list.to_vec()))
}

/// Reads the terms of a link. Errors: `InvalidRequest`, with the field.
pub fn terms(terms: &wire::LinkTerms) -> Result<Terms, ApiError> {
    let max_lag_ms = Some(terms.max_lag_ms).filter(|ms| *ms > 0);
    if max_lag_ms.is_some_and(|ms| !(LINK_LAG_MS_MIN..=LINK_LAG_MS_MAX).contains(&ms)) {
        let limit = format!("{LINK_LAG_MS_MIN} to {LINK_LAG_MS_MAX}, or 0 for no bound");
        return Err(invalid("max_lag_ms", terms.max_lag_ms, limit));
    }
    Ok(Terms {
        revision: counter("revision", terms.revision)?,
        topics: patterns("topics", &terms.topics, true)?,
        excluded_topics: patterns("excluded_topics", &terms.excluded_topics, true)?,
        groups: patterns("groups", &terms.groups, false)?,
        transactional_ids: patterns("transactional_ids", &terms.transactional_ids, false)?,
        users: patterns("users", &terms.users, false)?,
        max_lag_ms,
        throttle: Some(counter("throttle", terms.throttle)?).filter(|rate| *rate > 0),
        redirects: terms.redirects,
        is_paused: terms.is_paused,
    })
}

fn wider_rights(field: &str, given: Option<&wire::WiderRights>) -> Result<WiderRights, ApiError> {
    let Some(given) = given else { return Ok(WiderRights::default()) };
    if given.acls.len() > LINK_WIDER_ACLS_MAX {
        return Err(invalid(field, format!("{} ACLs", given.acls.len()), format!("at most {LINK_WIDER_ACLS_MAX}")));
    }
    let acls = given.acls.iter().map(super::access::acl).collect::<Result<_, _>>()?;
    Ok(WiderRights { is_open: given.is_open, allows_without_acl: given.allows_without_acl, acls })
}

fn link_access(given: &wire::LinkAccess) -> Result<LinkAccess, ApiError> {
    Ok(LinkAccess {
        is_guarded: given.is_guarded,
        accepted: wider_rights("accepted", given.accepted.as_ref())?,
        suspended: wider_rights("suspended", given.suspended.as_ref())?,
        awaits_acls: given.awaits_acls,
    })
}

/// Reads one end of a link. Errors: `InvalidName`, and `InvalidRequest` with the field.
pub fn link(record: &wire::LinkRecord) -> Result<Link, ApiError> {
    check_name(&record.name)?;
    check_length("peer", &record.peer, LINK_NAME_BYTES_MAX)?;
    check_length("peer_cluster", &record.peer_cluster, PEER_CLUSTER_BYTES_MAX)?;
    check_length("state", &record.state, LINK_NAME_BYTES_MAX)?;
    let state = LinkState::ALL.into_iter().find(|state| state.name() == record.state);
    Ok(Link {
        id: link_id(&record.id)?,
        name: record.name.clone(),
        peer: record.peer.clone(),
        peer_cluster: record.peer_cluster.clone(),
        peer_kind: if record.is_peer_kafka { PeerKind::Kafka } else { PeerKind::Seawall },
        terms: terms(record.terms.as_ref().ok_or_else(|| invalid("terms", "absent", "the terms of the link"))?)?,
        state: state.ok_or_else(|| invalid("state", &record.state, LinkState::ALL.map(LinkState::name).join(", ")))?,
        turn: counter("turn", record.turn)?,
        step: counter("step", record.step)?,
        is_mirrored: record.is_mirrored,
        is_unchecked: record.is_unchecked,
        awaited: record.awaited.clone().unwrap_or_default().into(),
        holds_back: record.holds_back,
        access: record.access.as_ref().map(link_access).transpose()?.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Link {
        let list = |pattern: &str| Patterns(vec![pattern.to_owned()]);
        let terms = Terms {
            revision: 3,
            topics: list("shop.*"),
            excluded_topics: list("shop.tmp"),
            groups: list("a group*"),
            transactional_ids: list("*"),
            users: list("CN=ann"),
            max_lag_ms: Some(30_000),
            throttle: Some(1),
            redirects: true,
            is_paused: true,
        };
        Link { name: "dr".to_owned(), peer_kind: PeerKind::Kafka, terms, turn: 2, step: 5, ..Link::default() }
    }

    #[test]
    fn a_link_in_any_state_is_read_as_it_was_written() {
        for state in LinkState::ALL {
            let written = Link { state, ..example() };
            assert_eq!(link(&(&written).into()), Ok(written));
        }
    }

    #[test]
    fn a_bad_field_is_named() {
        let refused = |change: fn(&mut Link)| {
            let mut bad = example();
            change(&mut bad);
            link(&(&bad).into()).expect_err("it is bad").field
        };
        assert_eq!(refused(|link| link.name = "a b".to_owned()), "name");
        assert_eq!(refused(|link| link.turn = u64::MAX), "turn");
        assert_eq!(refused(|link| link.terms.max_lag_ms = Some(LINK_LAG_MS_MIN - 1)), "max_lag_ms");
        assert_eq!(refused(|link| link.terms.topics.0.push("shop.(eu|us)".to_owned())), "topics");
        assert_eq!(refused(|link| link.terms.groups.0.push("*.eu".to_owned())), "groups");
        assert_eq!(refused(|link| link.terms.users.0.push(String::new())), "users");
        assert_eq!(refused(|link| link.terms.users.0 = vec!["u".to_owned(); LINK_PATTERNS_MAX + 1]), "users");
    }
}
