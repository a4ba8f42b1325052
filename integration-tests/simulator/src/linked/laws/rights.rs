//! A link gives nobody a right that the owner refuses. Each image of the controllers is asked what it allows, as a broker asks it.

use super::link_in;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::linked::plan::LATE;
use crate::plan::{INPUT, LEDGER};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use access::{Operation, Principal, Requester, ResourceType};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// No ACL names the last one.
pub(in crate::linked) const USERS: [&str; 3] = ["ann", "bob", "guest"];

const USES: [(Operation, ResourceType, &str); 7] = [
    (Operation::Read, ResourceType::Topic, INPUT),
    (Operation::Read, ResourceType::Topic, LEDGER),
    (Operation::Write, ResourceType::Topic, LEDGER),
    (Operation::Describe, ResourceType::Topic, LEDGER),
    (Operation::Read, ResourceType::Topic, LATE),
    (Operation::Read, ResourceType::Group, "pipeline-0"),
    (Operation::Write, ResourceType::TransactionalId, "pipeline-0"),
];

/// How much older than its RPO the rights of a healthy mirror may be. A command to its controllers may be lost, and time out.
const REVOKED_IN_MS: Millis = broker_links::limits::BROKER_PATIENCE_MS + 2 * links::limits::ROUND_MS;

/// A user, and a place in [`USES`].
type Right = (&'static str, usize);

#[derive(Debug, Default)]
pub(in crate::linked) struct Rights {
    /// What each cluster allows by its own authority, and as a mirror.
    own: [BTreeSet<Right>; 2],
    copied: [BTreeSet<Right>; 2],
    /// When a cluster has last allowed each by its own authority.
    given_at: BTreeMap<Right, Millis>,
    /// The start of the latest RPO that each cluster has stated while it was healthy.
    heard_at: [Millis; 2],
}

fn allowed(image: &MetadataImage) -> BTreeSet<Right> {
    let is_allowed = |(user, place): &Right| {
        let ((operation, resource, name), principal) = (USES[*place], Principal::user(user));
        let who = Requester { principal: &principal, address: None };
        image.authorizer_for(Some(&principal), resource, name).decide(who, operation, resource, name).is_allowed()
    };
    USERS.into_iter().flat_map(|user| (0..USES.len()).map(move |place| (user, place))).filter(is_allowed).collect()
}

impl Rights {
    /// The controllers of a cluster have a new image.
    pub(in crate::linked) fn committed(
        &mut self,
        side: Side,
        [former, image]: [&MetadataImage; 2],
        now: Millis,
        tally: &mut Tally,
    ) -> Result<(), String> {
        self.given_at.extend(std::mem::take(&mut self.own[side]).into_iter().map(|right| (right, now)));
        let (before, mut rights) = (std::mem::take(&mut self.copied[side]), allowed(image));
        if link_in(former).zip(link_in(image)).is_some_and(|(was, is)| !was.state.copies() && is.state.copies()) {
            // The batch that hands the link over may begin with the owner's last change of its ACLs.
            let mut last = former.clone();
            last.access = image.access.clone();
            self.given_at.extend(allowed(&last).into_iter().map(|right| (right, now)));
        }
        if link_in(image).is_none_or(|link| !link.state.copies()) {
            // The link is created once authorization is on.
            let is_early = image.links.is_empty() && image.access.authorizer.is_open;
            self.own[side] = if is_early { BTreeSet::new() } else { rights };
            return Ok(());
        }
        let is_copy = |name| image.topics.by_name(name).is_some_and(|topic| image.links.of_topic(topic.id).is_some());
        rights.retain(|(_, place)| USES[*place].1 != ResourceType::Topic || is_copy(USES[*place].2));
        tally.saw_if(!rights.is_subset(&before), Sometimes::RightCopied);
        tally.saw_if(!before.is_subset(&rights), Sometimes::RightRevoked);
        self.copied[side] = rights;
        self.judge(side, 0)
            .map_err(|text| format!("{text}; its link has {:?}", link_in(image).map(|link| &link.access)))
    }

    /// An owner's coordinator has an older image than its controllers, and tells the mirror the rights of that.
    pub(in crate::linked) fn coordinator_lags(&mut self, image: &MetadataImage, now: Millis) {
        self.given_at.extend(allowed(image).into_iter().map(|right| (right, now)));
    }

    /// Checks that a mirror has followed the owner's rights up to about this time.
    pub(in crate::linked) fn judge(&mut self, side: Side, heard_at: Millis) -> Result<(), String> {
        self.heard_at[side] = self.heard_at[side].max(heard_at);
        let wider = self.wider(side, self.heard_at[side].saturating_sub(REVOKED_IN_MS));
        holds(Law::MirrorGivesNoRight, wider.is_none(), || wider.clone().unwrap_or_default())
    }

    /// Describes a right that a mirror gives, and that no owner has given since this time.
    pub(in crate::linked) fn wider(&self, side: Side, since: Millis) -> Option<String> {
        let mut wider = self.copied[side].difference(&self.own[side.other()]);
        let right = wider.find(|right| self.given_at.get(*right).is_none_or(|at| *at < since))?;
        Some(format!(
            "{side} allows {} {:?}; an owner last did at {:?}",
            right.0,
            USES[right.1],
            self.given_at.get(right)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_may_give_only_what_an_owner_gives_or_has_just_revoked() {
        let (mut rights, right) = (Rights::default(), (USERS[0], 0));
        rights.copied[Side::West].insert(right);
        assert!(rights.judge(Side::West, 0).is_err());
        rights.given_at.insert(right, 1_000);
        assert_eq!(rights.judge(Side::West, 1_000 + REVOKED_IN_MS), Ok(()));
        assert!(rights.judge(Side::West, 1_001 + REVOKED_IN_MS).is_err());
        rights.own[Side::East].insert(right);
        assert_eq!(rights.judge(Side::West, Millis::MAX), Ok(()));
    }
}
