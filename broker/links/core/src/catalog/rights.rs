//! The difference between the users, ACLs, quotas and group configs of a catalog and those of the mirror.
//!
//! The other cluster must not be able to take this one over, or to lock itself out. So nothing is changed for a super user, or for a user
//! who may alter this cluster or act as its peer. Nothing is removed for being absent from an incomplete list. An empty list removes only
//! what the source was seen to have, because a source without authorization has no ACLs and the mirror may need its own. But a
//! permission on what the source has closed always goes, so that no revocation depends on that memory.

use super::acls::{self, Fit};
use super::entry;
use super::exposure::{Source, is_closing_acl};
use super::findings::{Findings, Kind};
use super::seen::{Fingerprints, Right, Seen, own_wide_denials, surplus};
use crate::limits::ACCESS_CHANGES_MAX;
use access::limits::PRINCIPAL_BYTES_MAX;
use access::quotas::{Entity, Name};
use access::{Acl, AclFilter, Acls, Authorizer, Effect, NameMatch, Operation, Principal, ResourceType};
use protocol::metadata::configs::groups::{
    GROUP_SCHEMA, check_group_bounds, check_group_id, check_group_value, group_definition,
};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{PeerKind, Terms};
use protocol::rpc::access as convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::link::v1::{Authorization, Catalog};
use std::collections::{BTreeMap, BTreeSet};

fn bounded<T>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    items.into_iter().take(ACCESS_CHANGES_MAX).collect()
}

/// One comparison with a catalog.
pub(crate) struct Comparison<'a> {
    image: &'a MetadataImage,
    terms: &'a Terms,
    catalog: &'a Catalog,
    /// The users for whom nothing is changed.
    protected: BTreeSet<Principal>,
    /// The mirror's topics that the source does not list. Its ACLs no longer protect them.
    pub(super) unlisted: Vec<&'a str>,
    /// Those of them that the source's terms leave out. They get no new permission, since release 0.3 sends no denials on them.
    pub(super) left_out: Vec<&'a str>,
    /// Wider access to what these terms select is not reported.
    accepted: Terms,
    /// The ACLs of this cluster that were found to allow more than the source.
    wider: BTreeSet<Acl>,
    findings: &'a mut Findings,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(
        image: &'a MetadataImage,
        terms: &'a Terms,
        catalog: &'a Catalog,
        findings: &'a mut Findings,
    ) -> Self {
        let authorizer = &image.access.authorizer;
        let is_powerful = |acl: &Acl| {
            (acl.pattern.resource, acl.effect) == (ResourceType::Cluster, Effect::Allow)
                && matches!(acl.operation, Operation::All | Operation::Alter | Operation::ClusterAction)
        };
        let powerful = authorizer.acls.iter().filter(is_powerful).map(|acl| acl.principal);
        let protected = powerful.chain(authorizer.super_users.iter().cloned()).collect();
        Self {
            image,
            terms,
            catalog,
            protected,
            unlisted: Vec::new(),
            left_out: Vec::new(),
            accepted: Terms::default(),
            wider: BTreeSet::new(),
            findings,
        }
    }

    /// The next changes. Each kind has a command of its own, so that one that is refused does not hold up the others.
    pub(crate) fn changes(mut self, seen: &mut Seen) -> Vec<wire::MirrorAccess> {
        let (mut changes, none) = (self.rights(seen), wire::MirrorAccess::default);
        let others = [
            wire::MirrorAccess { quotas: self.quotas(&mut seen.quotas), ..none() },
            wire::MirrorAccess { group_configs: self.group_configs(&mut seen.group_configs), ..none() },
        ];
        changes.extend(others.into_iter().filter(|change| *change != none()));
        changes
    }

    /// The part of [`Self::changes`] that decides who may use the copies: passwords and ACLs.
    pub(super) fn rights(&mut self, seen: &mut Seen) -> Vec<wire::MirrorAccess> {
        let none = wire::MirrorAccess::default;
        let changes = [
            wire::MirrorAccess { users: self.users(seen), ..none() },
            wire::MirrorAccess { acls: self.acls(seen), ..none() },
        ];
        changes.into_iter().filter(|change| *change != none()).collect()
    }

    /// Reports the lists that the source could not complete. Kafka never reveals passwords, which only a check has to say.
    pub(crate) fn note_incomplete(&mut self, peer: PeerKind) {
        let (catalog, has_users) = (self.catalog, !self.terms.users.0.is_empty());
        let lists = [
            ("ACLs", &catalog.acls_missing, !self.image.access.authorizer.is_open),
            ("passwords", &catalog.credentials_missing, has_users && peer == PeerKind::Seawall),
            ("quotas", &catalog.quotas_missing, has_users),
        ];
        for (subject, reason, matters) in lists {
            if matters && !reason.is_empty() {
                self.findings.add(Kind::Incomplete, subject, &format!("not all are copied: {reason}"));
            }
        }
        if !catalog.groups_unchecked.is_empty() {
            let message = format!("a switchover is refused, because {}", catalog.groups_unchecked);
            self.findings.add(Kind::Incomplete, "groups", &message);
        }
    }

    fn is_copied(&self, user: &str) -> bool {
        (1..=PRINCIPAL_BYTES_MAX).contains(&user.len())
            && self.terms.users.matches(user)
            && !self.protected.contains(&Principal::user(user))
    }

    fn is_protected(&self, acl: &Acl) -> bool {
        acl.principal != Principal::everyone() && self.protected.contains(&acl.principal)
    }

    /// Whether this is a denial that another link has copied although it reaches too far. That link removes it when its own source does.
    fn is_of_another_link(&self, acl: &Acl) -> bool {
        let is_copy = |terms: &Terms| acls::narrow(terms, acl).1.contains(acl);
        let mut mirrored = self.image.links.iter().filter(|link| !link.state.owns());
        acl.effect == Effect::Deny
            && mirrored.any(|link| acls::reaches_excluded(&link.terms, &acl.pattern) && is_copy(&link.terms))
            && !is_copy(self.terms)
    }

    fn users(&mut self, seen: &mut Seen) -> Option<wire::AlterUsersRequest> {
        let (access, catalog) = (&self.image.access, self.catalog);
        let (mut listed, mut outdated, mut set) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for given in catalog.credentials.iter().filter(|given| self.terms.users.matches(&given.user)) {
            let (user, subject) = (&given.user, format!("user {}", given.user));
            match convert::credential(given) {
                Ok(credential) if self.is_copied(user) => {
                    if listed.insert((user.clone(), credential.mechanism()))
                        && !access.credentials.of(user).contains(&credential)
                    {
                        outdated.insert((user.clone(), credential.mechanism()));
                        set.push(given.clone());
                    }
                }
                Ok(_) if access.credentials.of(user).is_empty() => {
                    self.findings.add(
                        Kind::User,
                        &subject,
                        "a link sets no password for an administrator of this cluster",
                    );
                }
                Ok(_) => {}
                Err(error) => {
                    self.findings.add(Kind::User, &subject, &format!("the password is not copied: {}", error.limit))
                }
            }
        }
        // Unless ACLs single it out, the peer's login here looks like any other user.
        let knows_logins = !access.authorizer.is_open && !self.protected.contains(&Principal::everyone());
        let copied = access.credentials.iter().filter(|(user, _)| self.is_copied(user));
        let local: Vec<_> = copied
            .flat_map(|(user, all)| all.iter().map(move |one| ((user.to_owned(), one.mechanism()), one)))
            .collect();
        for (key, one) in &local {
            if seen.is_former_password(&key.0, one) {
                seen.passwords.insert(key.fingerprint());
            }
        }
        let keys = local.iter().map(|(key, _)| (key.clone(), knows_logins));
        let gone = surplus(&mut seen.passwords, &listed, keys, catalog.credentials_missing.is_empty());
        outdated.extend(gone.iter().cloned());
        for (key, one) in local.iter().filter(|(key, _)| outdated.contains(key)) {
            seen.add_former_password(&key.0, one);
        }
        let remove = gone.into_iter().map(|(user, mechanism)| wire::Credential {
            user,
            mechanism: mechanism.name().to_owned(),
            ..Default::default()
        });
        let request = wire::AlterUsersRequest { set: bounded(set), remove: bounded(remove) };
        (request != wire::AlterUsersRequest::default()).then_some(request)
    }

    /// The passwords of the link's users that this cluster has and the source lacks, in words. Not all of them can be removed: one may
    /// be the peer's login. Empty if the source does not say which it has.
    pub(super) fn extra_passwords(&self) -> Vec<String> {
        let Catalog { credentials, withheld_credentials, credentials_missing, .. } = self.catalog;
        if !credentials_missing.is_empty() && withheld_credentials.is_empty() {
            return Vec::new();
        }
        let theirs = credentials.iter().chain(withheld_credentials);
        let theirs: BTreeSet<(&str, &str)> = theirs.map(|one| (one.user.as_str(), one.mechanism.as_str())).collect();
        let users = self.image.access.credentials.iter().filter(|(user, _)| self.is_copied(user));
        let ours = users.flat_map(|(user, all)| all.iter().map(move |one| (user, one.mechanism().name())));
        ours.filter(|one| !theirs.contains(one)).map(|(user, mechanism)| format!("{user} ({mechanism})")).collect()
    }

    /// The ACLs that this cluster should have.
    fn listed_acls(&mut self) -> BTreeSet<Acl> {
        let (mut listed, catalog, authorizer) = (BTreeSet::new(), self.catalog, &self.image.access.authorizer);
        for given in &catalog.acls {
            let acl = match convert::acl(given) {
                Ok(acl) if is_closing_acl(&acl) => continue,
                Ok(acl) if acls::concerns(self.terms, &acl) && !authorizer.super_users.contains(&acl.principal) => acl,
                Ok(_) => continue,
                Err(_) if !acls::may_concern(self.terms, given) => continue,
                Err(error) => {
                    let subject = format!("an ACL of {} on {} {}", given.principal, given.resource, given.name);
                    self.findings.add(Kind::Acl, &subject, &format!("Seawall has none like it: {}", error.message));
                    continue;
                }
            };
            let ((fit, taken), is_protected) = (acls::narrow(self.terms, &acl), self.is_protected(&acl));
            let finding = match fit {
                Fit::Outside if is_clients_right_on_cluster(&acl) => {
                    Some((Kind::Acl, "a link gives no rights on this cluster"))
                }
                Fit::Outside => Some((Kind::OutsideAcl, "it is not copied, because its resources are not in the link")),
                _ if is_protected => Some((Kind::Acl, "a link changes no rights of an administrator of this cluster")),
                Fit::Inside => None,
                Fit::Narrowed => Some((Kind::OutsideAcl, "it is copied only for the resources that are in the link")),
                Fit::Inexact if acl.effect == Effect::Deny => {
                    Some((Kind::OutsideAcl, "here it also holds for topics that the link leaves out"))
                }
                Fit::Inexact => {
                    Some((Kind::Acl, "it is not copied in full, because it would cover excluded or internal topics"))
                }
            };
            if let Some((kind, what)) = finding.filter(|_| !authorizer.acls.contains(&acl)) {
                self.findings.add(kind, &acls::describe(&acl), what);
            }
            listed.extend(taken.into_iter().filter(|_| !is_protected));
        }
        listed
    }

    fn acls(&mut self, seen: &mut Seen) -> Option<wire::AlterAclsRequest> {
        let (add, remove) = self.acl_difference(&mut seen.acls);
        seen.unsettled = add.iter().chain(&remove).collect();
        next_acl_command(add, remove, self.image.access.authorizer.allows_without_acl)
    }

    /// The next denials to add, which is safe whatever the source has lost.
    pub(super) fn denials(mut self) -> Option<wire::MirrorAccess> {
        let (mut add, _) = self.acl_difference(&mut BTreeSet::new());
        add.retain(|acl| acl.effect == Effect::Deny);
        Some(wire::MirrorAccess { acls: Some(next_acl_command(add, Vec::new(), false)?), ..Default::default() })
    }

    /// Compares only the ACLs, and reports wider access only to resources that `accepted` does not select.
    pub(crate) fn note_excess_beyond(mut self, accepted: &Terms) {
        self.accepted = accepted.clone();
        self.acl_difference(&mut BTreeSet::new());
    }

    /// The ACLs that will still allow more than the source when all changes have been made, and whether those take rights away.
    pub(super) fn wider_acls(mut self) -> (BTreeSet<Acl>, bool) {
        let (add, remove) = self.acl_difference(&mut BTreeSet::new());
        // Under that setting, a permission also closes its resources to everybody else.
        let may_close = self.image.access.authorizer.allows_without_acl && !add.is_empty();
        (self.wider, may_close || takes_rights_away(&add, &remove))
    }

    /// This cluster's permissions on the link's resources that the catalog does not give, except those of administrators.
    pub(super) fn own_permissions(mut self) -> Vec<Acl> {
        let listed = self.listed_acls();
        let is_own = |acl: &Acl| {
            let (fit, taken) = acls::narrow(self.terms, acl);
            (fit == Fit::Inexact || taken.iter().any(|part| !listed.contains(part)))
                && !self.catalog.acls.contains(&wire::Acl::from(acl))
        };
        let permits = |acl: &Acl| acl.effect == Effect::Allow && acl.pattern.resource != ResourceType::User;
        let here = self.image.access.authorizer.acls.iter();
        here.filter(|acl| permits(acl) && !self.is_protected(acl) && is_own(acl)).collect()
    }

    /// The ACLs to add, and those to remove.
    fn acl_difference(&mut self, seen: &mut Fingerprints) -> (Vec<Acl>, Vec<Acl>) {
        let listed = self.listed_acls();
        let (here, source) = (&self.image.access.authorizer, Source::new(self.terms, self.catalog));
        let is_complete =
            self.catalog.acls_missing.is_empty() && self.catalog.authorization() != Authorization::NoAuthorizer;
        let of_other_links: BTreeSet<Acl> = here.acls.iter().filter(|acl| self.is_of_another_link(acl)).collect();
        // A former owner has the wide ACLs whose narrowed forms come back to it. Those would outlive them if they were added.
        let (mut in_effect, mut local, mut closing_acls) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
        for acl in here.acls.iter().filter(|acl| !self.is_protected(acl) && !of_other_links.contains(acl)) {
            let (fit, taken) = acls::narrow(self.terms, &acl);
            // What the source does allow of a suspended ACL needs a copy of its own.
            if !taken.contains(&acl) && self.image.links.iter().any(|link| link.access.suspended.acls.contains(&acl)) {
                continue;
            }
            if taken.contains(&acl) && !is_closing_acl(&acl) {
                seen.extend((acl.effect == Effect::Allow && source.closes(&acl.pattern)).then(|| acl.fingerprint()));
                local.push((acl, fit == Fit::Inside));
            } else if taken.contains(&acl) && is_complete && !acls::reaches_excluded(self.terms, &acl.pattern) {
                closing_acls.insert(acl);
            }
            in_effect.extend(taken);
        }
        let mut add: Vec<Acl> = listed.difference(&in_effect).cloned().collect();
        self.withhold_from_old_copies(&mut add);
        let own = own_wide_denials(seen, self.image, self.terms);
        let mut remove = surplus(seen, &listed, local.into_iter(), is_complete);
        seen.retain(|right| !own.contains(right));
        remove.retain(|acl| !self.protects_unlisted(acl));
        // The operator is told to remove a suspended ACL, so it must not be all that closes a resource.
        let is_suspended = |acl: &Acl| self.image.links.iter().any(|link| link.access.suspended.has_acl(acl));
        let suspended: Vec<Acl> = here
            .acls
            .iter()
            .filter(|acl| acl.effect == Effect::Allow && is_suspended(acl) && !listed.contains(acl))
            .collect();
        let passing = remove.iter().chain(&closing_acls).chain(&suspended).chain(&of_other_links);
        let others = changed(&here.acls, &add, passing);
        let wanted = source.closing_acls(here, &others, &self.unlisted);
        add.extend(wanted.difference(&closing_acls).cloned());
        remove.extend(closing_acls.difference(&wanted).cloned());
        // An administrator can give itself any right.
        let administrators = self.protected.iter().filter(|user| **user != Principal::everyone()).cloned();
        let super_users = administrators.collect::<BTreeSet<_>>().into();
        let after = Authorizer { acls: changed(&here.acls, &add, &remove), super_users, ..here.clone() };
        self.wider = source.note_excess(&after, &listed, &self.accepted, self.findings);
        (add, remove)
    }

    /// ACLs go by name, so a permission on the source's new topic would also open the copy of the one that it has replaced. A wide one
    /// would open a copy that the source has left out.
    fn withhold_from_old_copies(&mut self, add: &mut Vec<Acl>) {
        let unlisted: BTreeSet<&str> = self.unlisted.iter().copied().collect();
        let listed = self.catalog.topics.iter().map(|topic| topic.name.as_str());
        for name in listed.filter(|name| unlisted.contains(name)).chain(self.left_out.iter().copied()) {
            let opens = |acl: &mut Acl| acl.effect == Effect::Allow && acls::is_about(acl, ResourceType::Topic, name);
            for acl in add.extract_if(.., opens) {
                let what = format!("it waits until the old copy of topic {name} has left the link");
                self.findings.add(Kind::Acl, &acls::describe(&acl), &what);
            }
        }
    }

    fn protects_unlisted(&self, acl: &Acl) -> bool {
        acl.effect == Effect::Deny && self.unlisted.iter().any(|name| acls::is_about(acl, ResourceType::Topic, name))
    }

    fn is_of_link(&self, entity: &Entity) -> bool {
        matches!(&entity.user, Some(Name::Only(user)) if self.is_copied(user))
    }

    fn quotas(&mut self, seen: &mut Fingerprints) -> Option<wire::AlterQuotasRequest> {
        let (quotas, catalog) = (&self.image.access.quotas, self.catalog);
        let (mut listed, mut set) = (BTreeSet::new(), Vec::new());
        for given in &catalog.quotas {
            let read = convert::quota_key(given).map_err(|error| error.message).and_then(|(entity, kind)| {
                entity.check(kind, given.value).map(|()| (entity, kind)).map_err(|error| error.to_string())
            });
            match read {
                Ok((entity, kind)) if self.is_of_link(&entity) => {
                    let differs = quotas.get(&entity, kind) != Some(given.value);
                    if listed.insert((entity, kind)) && differs {
                        set.push(given.clone());
                    }
                }
                Ok((entity, kind)) if quotas.get(&entity, kind).is_some() => {}
                Ok(_) => self.findings.add(
                    Kind::OutsideQuota,
                    &describe_quota(given),
                    "only quotas of the link's users are copied",
                ),
                Err(reason) => {
                    let user = given.entity.as_ref().and_then(|entity| entity.user.as_deref());
                    let kind =
                        if user.is_some_and(|user| self.is_copied(user)) { Kind::Quota } else { Kind::OutsideQuota };
                    self.findings.add(kind, &describe_quota(given), &format!("Seawall has none like it: {reason}"));
                }
            }
        }
        let local = quotas
            .iter()
            .filter(|(_, entity, _)| self.is_of_link(entity))
            .map(|(kind, entity, _)| ((entity.clone(), kind), true));
        let remove = surplus(seen, &listed, local, catalog.quotas_missing.is_empty());
        let (set, remove) =
            (bounded(set), bounded(remove.iter().map(|(entity, kind)| convert::quota_wire(entity, *kind, 0.0))));
        (!set.is_empty() || !remove.is_empty()).then_some(wire::AlterQuotasRequest {
            set,
            remove,
            validate_only: false,
        })
    }

    fn group_configs(&mut self, seen: &mut Fingerprints) -> Vec<wire::AlterConfigsRequest> {
        let (image, terms, catalog) = (self.image, self.terms, self.catalog);
        let mut listed = BTreeSet::new();
        let mut requests: BTreeMap<String, wire::AlterConfigsRequest> = BTreeMap::new();
        for given in catalog.group_configs.iter().filter(|given| terms.groups.matches(&given.group)) {
            for wire::ConfigEntry { key, value } in &given.configs {
                match group_value(image, &given.group, key, value) {
                    Ok((key, value)) => {
                        let differs = image.group_configs.get(&given.group, key) != Some(value.as_str());
                        if listed.insert((given.group.clone(), key)) && differs {
                            requests.entry(given.group.clone()).or_default().set.push(entry(key, &value));
                        }
                    }
                    Err(reason) => self.findings.add(Kind::GroupConfig, &format!("group {}", given.group), &reason),
                }
            }
        }
        let local = image.group_configs.groups().filter(|group| terms.groups.matches(group)).flat_map(|group| {
            let own = GROUP_SCHEMA.iter().filter(move |known| image.group_configs.get(group, known.key).is_some());
            own.map(move |known| ((group.to_owned(), known.key), true))
        });
        for (group, key) in surplus(seen, &listed, local, true) {
            requests.entry(group).or_default().unset.push(key.to_owned());
        }
        let kind = i32::from(wire::ResourceKind::ResourceGroup);
        bounded(requests.into_iter().map(|(name, request)| wire::AlterConfigsRequest { kind, name, ..request }))
    }
}

/// What a command removes, in words.
pub(crate) fn removals(image: &MetadataImage, change: &wire::MirrorAccess) -> Vec<String> {
    let users = change.users.iter().flat_map(|users| &users.remove).map(|old| format!("user {}", old.user));
    let filters = change.acls.as_ref().map_or(&[][..], |acls| &acls.remove[..]);
    let is_removed = |acl: &Acl| !is_closing_acl(acl) && filters.contains(&exactly(acl.clone()));
    let removed_acls = image.access.authorizer.acls.iter().filter(is_removed).map(|acl| acls::describe(&acl));
    let quotas = change.quotas.iter().flat_map(|quotas| &quotas.remove).map(describe_quota);
    let configs = change
        .group_configs
        .iter()
        .flat_map(|group| group.unset.iter().map(move |key| format!("{key} of group {}", group.name)));
    users.chain(removed_acls).chain(quotas).chain(configs).collect()
}

/// The revocations that a command would undo if its source had lost them, in words.
pub(crate) fn revivals(image: &MetadataImage, change: &wire::MirrorAccess) -> Vec<String> {
    let of_user = |new: &wire::Credential| match image.access.credentials.of(&new.user).is_empty() {
        true => format!("the removal of user {}", new.user),
        false => format!("the last password of user {}", new.user),
    };
    let users = change.users.iter().flat_map(|users| &users.set).map(of_user);
    let added = change.acls.iter().flat_map(|acls| &acls.add).filter_map(|given| convert::acl(given).ok());
    let permissions = added.filter(|acl| acl.effect == Effect::Allow);
    users.chain(permissions.map(|acl| format!("the revocation of {}", acls::describe(&acl)))).collect()
}

fn takes_rights_away(add: &[Acl], remove: &[Acl]) -> bool {
    add.iter().any(|acl| acl.effect == Effect::Deny) || remove.iter().any(|acl| acl.effect == Effect::Allow)
}

fn changed<'a>(acls: &Acls, add: &[Acl], remove: impl IntoIterator<Item = &'a Acl>) -> Acls {
    let mut acls = acls.clone();
    remove.into_iter().for_each(|acl| _ = acls.remove(acl));
    add.iter().for_each(|acl| _ = acls.insert(acl));
    acls
}

/// If the change takes several commands, nobody may do anything in between that is allowed neither before nor after.
fn next_acl_command(
    mut add: Vec<Acl>,
    mut remove: Vec<Acl>,
    allows_without_acl: bool,
) -> Option<wire::AlterAclsRequest> {
    if add.len().max(remove.len()) > ACCESS_CHANGES_MAX {
        // Removing the last ACL of a resource would open it until the new one has come.
        if allows_without_acl && !add.is_empty() {
            remove.clear();
        }
        if takes_rights_away(&add, &remove) {
            add.retain(|acl| acl.effect == Effect::Deny);
            remove.retain(|acl| acl.effect == Effect::Allow);
        }
    }
    let (add, remove) = (bounded(add.iter().map(wire::Acl::from)), bounded(remove.into_iter().map(exactly)));
    (!add.is_empty() || !remove.is_empty()).then_some(wire::AlterAclsRequest { add, remove, validate_only: false })
}

/// Whether an ACL on the cluster is one that a client would miss. Brokers of Kafka have the other rights, and writing needs no more than
/// the right on a topic.
fn is_clients_right_on_cluster(acl: &Acl) -> bool {
    acl.pattern.resource == ResourceType::Cluster
        && !matches!(acl.operation, Operation::ClusterAction | Operation::IdempotentWrite)
}

/// A config of a group as this cluster would store it, or why it does not accept it.
fn group_value(image: &MetadataImage, group: &str, key: &str, value: &str) -> Result<(&'static str, String), String> {
    let known =
        group_definition(key).map_err(|_| format!("Seawall has no config {key}, which is {value} at the source"))?;
    let value = known.normalized(value);
    let checked = check_group_id(group)
        .and_then(|()| check_group_value(key, &value))
        .and_then(|()| check_group_bounds(image, key, &value));
    checked.map(|()| (known.key, value)).map_err(|error| error.message)
}

/// The filter that selects this ACL and no other.
fn exactly(acl: Acl) -> wire::AclFilter {
    wire::AclFilter::from(&AclFilter {
        resource: Some(acl.pattern.resource),
        matching: NameMatch::SamePatternOf(acl.pattern.kind),
        name: Some(acl.pattern.name),
        principal: Some(acl.principal),
        host: Some(acl.host),
        operation: Some(acl.operation),
        effect: Some(acl.effect),
    })
}

fn describe_quota(quota: &wire::Quota) -> String {
    let wire::QuotaEntity { user, client_id, address } = quota.entity.clone().unwrap_or_default();
    let part = |(what, name): (&str, Option<String>)| {
        name.map(|name| if name.is_empty() { format!("every {what}") } else { format!("{what} {name}") })
    };
    let parts: Vec<String> =
        [("user", user), ("client id", client_id), ("address", address)].into_iter().filter_map(part).collect();
    format!("{} of {}", quota.kind, parts.join(" and "))
}
