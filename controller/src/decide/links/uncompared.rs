//! Suspends the rights that a command adds at a mirror, in the batch that adds them.
//!
//! Only the coordinator of links knows the owner's rights. It lifts the suspension once it has found that the owner gives them, too.

use access::{Acl, Authorizer, Change, Effect, Operation, Pattern, Principal, ResourceType};
use protocol::error::{ApiError, ErrorCode};
use protocol::limits::LINK_WIDER_ACLS_MAX;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Terms, is_exempt};
use protocol::metadata::record::Fact;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::links::link_id;
use std::collections::BTreeSet;

/// A draft before a command is decided on it.
pub(in crate::decide) struct Before {
    facts: usize,
    allows_without_acl: bool,
}

impl Before {
    pub(in crate::decide) fn of(draft: &Draft<MetadataImage>) -> Self {
        Self { facts: draft.facts().len(), allows_without_acl: draft.state().access.authorizer.allows_without_acl }
    }

    /// Suspends whatever has been allowed since. Refuses so much of it that a link would have to suspend all ACLs.
    ///
    /// A link has compared its own changes, but a denial that it removes may have reached another link. It is never refused, since that
    /// would hold up its revocations.
    pub(in crate::decide) fn suspend_new_rights(
        &self,
        draft: &mut Draft<MetadataImage>,
        command: &AdminCommand,
    ) -> Result<(), ApiError> {
        let by_link = match command {
            AdminCommand::ChangeLink(change) => Some(link_id(&change.link_id)?),
            _ => None,
        };
        let (image, facts) = (draft.state(), &draft.facts()[self.facts..]);
        // A link suspends `is_open` whenever its source may refuse somebody.
        let guarded = image.links.iter().filter(|link| link.state.copies() && link.access.suspended.is_open);
        let mut changed = Vec::new();
        for link in guarded.filter(|link| link.access.is_guarded && Some(link.id) != by_link) {
            let Some(mut next) = self.restrict(link, &image.access.authorizer, facts) else { continue };
            if by_link.is_none() && next.access.suspended.has_all_acls() && !link.access.suspended.has_all_acls() {
                let limit = format!(
                    "fewer than {LINK_WIDER_ACLS_MAX} for link {} to suspend; change them at its owner",
                    link.name
                );
                return Err(ApiError::bad(
                    ErrorCode::RefusedBySafetyRule,
                    "acls",
                    next.access.suspended.acls.len(),
                    limit,
                ));
            }
            next.access.suspended.acls.truncate(LINK_WIDER_ACLS_MAX);
            changed.push(next);
        }
        changed.into_iter().for_each(|link| draft.push(Fact::LinkSet(link)));
        Ok(())
    }

    /// The link's next record, if `facts` allow more on its resources. The new step also voids a comparison that has not seen them.
    fn restrict(&self, link: &Link, here: &Authorizer, facts: &[Fact]) -> Option<Link> {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for fact in facts {
            match fact {
                Fact::AccessChanged(Change::AclAdded(acl)) => added.push(acl.clone()),
                Fact::AccessChanged(Change::AclRemoved(acl)) if reaches(&link.terms, &acl.pattern) => removed.push(acl),
                _ => {}
            }
        }
        let accepted = &link.access.accepted;
        // Under that setting, any ACL may have been all that closed a resource.
        let opens_by_default = here.allows_without_acl
            && !accepted.allows_without_acl
            && (!self.allows_without_acl || !removed.is_empty());
        removed.retain(|acl| acl.effect == Effect::Deny);
        if !removed.is_empty() {
            // Beyond that many, comparing each pair would hold up the controller.
            let is_many = removed.len() >= LINK_WIDER_ACLS_MAX;
            added.extend(here.acls.iter().filter(|acl| is_many || removed.iter().any(|denial| may_limit(denial, acl))));
        }
        added.retain(|acl| acl.effect == Effect::Allow && reaches(&link.terms, &acl.pattern) && !accepted.has_acl(acl));
        added.retain(|acl| !here.super_users.contains(&acl.principal) && !is_exempt(here, &acl.principal));
        if added.is_empty() && !opens_by_default {
            return None;
        }
        let mut next = Link { step: link.step + 1, ..link.clone() };
        let suspended = &mut next.access.suspended;
        let acls: BTreeSet<Acl> = suspended.acls.drain(..).chain(added).collect();
        suspended.acls = acls.into_iter().collect();
        suspended.allows_without_acl |= opens_by_default;
        Some(next)
    }
}

/// Whether a pattern may stand for a topic, group or transactional id of the link.
fn reaches(terms: &Terms, pattern: &Pattern) -> bool {
    let Some(prefix) = pattern.prefix() else { return terms.selects(pattern.resource, &pattern.name) };
    match pattern.resource {
        ResourceType::Topic => terms.topics.match_some_with(prefix) && !terms.excluded_topics.match_all_with(prefix),
        ResourceType::Group => terms.groups.match_some_with(prefix),
        ResourceType::TransactionalId => terms.transactional_ids.match_some_with(prefix),
        _ => false,
    }
}

/// Whether two ACLs have a user, a resource and an operation in common. Most permissions include describing.
fn may_limit(denial: &Acl, acl: &Acl) -> bool {
    let covers = |wide: &Pattern, narrow: &Pattern| {
        wide.prefix().map_or(wide.name == narrow.name, |prefix| narrow.name.starts_with(prefix))
    };
    let is_general = matches!(denial.operation, Operation::All | Operation::Describe | Operation::DescribeConfigs);
    denial.pattern.resource == acl.pattern.resource
        && (is_general || [denial.operation, Operation::All].contains(&acl.operation))
        && (covers(&denial.pattern, &acl.pattern) || covers(&acl.pattern, &denial.pattern))
        && (denial.principal == acl.principal || [&denial.principal, &acl.principal].contains(&&Principal::everyone()))
}
