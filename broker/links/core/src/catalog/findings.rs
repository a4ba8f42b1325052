//! What a mirror cannot take from a catalog. The same findings are the gaps of `seawall link check` and the problems of a running link.
//!
//! They quote another cluster, so their number and length are bounded here.

use crate::limits::{FINDING_CHARS_MAX, FINDINGS_LISTED_MAX, FINDINGS_NAMED_MAX};
use protocol::rpc::pb::admin::v1::LinkProblem;
use protocol::rpc::pb::link::v1::Gap;
use std::collections::BTreeMap;

/// The kind of a [`Gap`] for two things with one name.
pub(crate) const NAME_CLASH: &str = "name-clash";

/// The kind of a [`LinkProblem`] for a mirror that allows more than its source.
pub(crate) const ACCESS_WIDER: &str = "link-access-wider";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// Kafka has none of the topics that were copied from it.
    SourceLost,
    Clash,
    UnusableTopic,
    MissingTopic,
    TopicConfig,
    GroupConfig,
    /// An ACL of this cluster allows what the source refuses.
    WiderAcl,
    /// Its settings do, as when it has no authorization at all.
    WiderSettings,
    /// That may be so, and only the operator can tell.
    Uncompared,
    /// Clients of the link would have other rights here.
    Acl,
    /// A right on something outside the link, which is no loss to the link.
    OutsideAcl,
    User,
    Quota,
    /// A quota that is for more than the link's users.
    OutsideQuota,
    /// The source could not list its ACLs, passwords or quotas, or may have left out groups.
    Incomplete,
}

impl Kind {
    fn gap(self) -> &'static str {
        match self {
            Self::Clash => NAME_CLASH,
            Self::SourceLost | Self::UnusableTopic | Self::MissingTopic => "topic",
            Self::TopicConfig => "topic-config",
            Self::GroupConfig => "group-config",
            Self::Acl | Self::OutsideAcl => "acl",
            Self::User => "user",
            Self::Quota | Self::OutsideQuota => "quota",
            Self::WiderAcl | Self::WiderSettings | Self::Uncompared | Self::Incomplete => "access",
        }
    }

    /// None: a running link has no problem with it.
    fn problem(self) -> Option<&'static str> {
        match self {
            Self::SourceLost => Some("link-source-lost"),
            Self::WiderAcl | Self::WiderSettings => Some(ACCESS_WIDER),
            Self::Clash => Some("link-name-clash"),
            Self::UnusableTopic => Some("link-topic-unusable"),
            Self::MissingTopic => Some("link-topic-missing"),
            Self::TopicConfig => Some("link-topic-config-skipped"),
            Self::GroupConfig => Some("link-group-config-skipped"),
            Self::Acl => Some("link-acl-skipped"),
            Self::User => Some("link-user-skipped"),
            Self::Quota => Some("link-quota-skipped"),
            Self::Incomplete => Some("link-access-incomplete"),
            Self::OutsideAcl | Self::OutsideQuota | Self::Uncompared => None,
        }
    }

    fn cure(self) -> &'static str {
        match self {
            Self::SourceLost => {
                "If Kafka has lost its data, `seawall link failover` makes the copies writable. If the link's login has lost its rights, give them back. If the topics were deleted on purpose, exclude them from the link"
            }
            Self::WiderAcl => "Give both clusters the same ACLs for the link's resources",
            Self::WiderSettings => "Give both clusters the same authorization settings",
            Self::Uncompared => {
                "Let the link's login describe the source's ACLs, and give this cluster authorization that denies by default"
            }
            Self::Clash => {
                "Delete the topic in this cluster, or exclude it from the link. To replace an old copy, exclude it, delete it here, and include it again"
            }
            Self::UnusableTopic => "Remove the cause, or exclude the topic from the link",
            Self::MissingTopic => {
                "If the source still has it, give the link's login its rights back. Otherwise exclude the topic from the link; the copy stays. A mirror of Kafka deletes such copies under link.follow.kafka.deletions=true"
            }
            Self::TopicConfig | Self::GroupConfig => "Change the config at the source, or go on without it",
            Self::Acl | Self::OutsideAcl => "If it is needed here, add it with `seawall acl`",
            Self::User => "Give the user a password here with `seawall user`",
            Self::Quota | Self::OutsideQuota => "If it is needed here, set it with `seawall quota`",
            Self::Incomplete => "Remove the cause, or manage them in this cluster yourself",
        }
    }

    /// Whether records are not being copied because of it.
    fn is_grave(self) -> bool {
        matches!(self, Self::SourceLost | Self::Clash | Self::UnusableTopic)
    }
}

#[derive(Debug, Default)]
struct OfKind {
    count: usize,
    /// Subject and message of the first ones.
    listed: Vec<(String, String)>,
}

#[derive(Debug, Default)]
pub(crate) struct Findings(BTreeMap<Kind, OfKind>);

/// A text from the other cluster, truncated to a bounded length and without control characters.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(FINDING_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Findings {
    /// `message` says what will happen to `subject`, without naming it.
    pub(crate) fn add(&mut self, kind: Kind, subject: &str, message: &str) {
        let of_kind = self.0.entry(kind).or_default();
        of_kind.count += 1;
        if of_kind.listed.len() < FINDINGS_LISTED_MAX {
            of_kind.listed.push((shown(subject), shown(message)));
        }
    }

    pub(crate) fn remove(&mut self, kind: Kind) {
        self.0.remove(&kind);
    }

    /// One problem for each kind.
    pub(crate) fn problems(&self) -> Vec<LinkProblem> {
        let problem = |(kind, found): (&Kind, &OfKind)| {
            let named =
                found.listed.iter().take(FINDINGS_NAMED_MAX).map(|(subject, what)| format!("{subject}: {what}"));
            let rest =
                (found.count > FINDINGS_NAMED_MAX).then(|| format!("and {} more", found.count - FINDINGS_NAMED_MAX));
            Some(LinkProblem {
                kind: kind.problem()?.to_owned(),
                is_critical: kind.is_grave(),
                message: named.chain(rest).collect::<Vec<_>>().join("; "),
                cure: kind.cure().to_owned(),
            })
        };
        self.0.iter().filter_map(problem).collect()
    }

    pub(crate) fn gaps(&self, allows_wider_access: bool) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for (kind, found) in &self.0 {
            let exposes =
                matches!(kind, Kind::WiderAcl | Kind::WiderSettings | Kind::Uncompared) && !allows_wider_access;
            let way_out = if exposes { ", or accept that with --allow-wider-access" } else { "" };
            let unlisted = found.count - found.listed.len();
            let rest = (unlisted > 0).then(|| (format!("{unlisted} more"), "they are not listed".to_owned()));
            gaps.extend(found.listed.iter().cloned().chain(rest).map(|(subject, what)| Gap {
                kind: kind.gap().to_owned(),
                subject,
                message: format!("{what}. {}{way_out}", kind.cure()),
                is_blocking: kind.is_grave() || exposes,
            }));
        }
        gaps
    }
}
