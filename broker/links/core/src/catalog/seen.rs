//! Remembers which users, ACLs, quotas and group configs have come from the source, so that a mirror can tell them from its own.
//!
//! Each is known by a fingerprint. These are stored in the link's inventory, so they must be the same in every release.

use super::acls::{Fit, narrow};
use crate::limits::FORMER_PASSWORDS_MAX;
use access::quotas::{Entity, QuotaKind};
use access::scram::{Credential, ScramMechanism};
use access::{Acl, Acls, Effect};
use bytes::Bytes;
use prost::Message;
use protocol::metadata::batch::chain;
use protocol::metadata::configs::groups::GROUP_SCHEMA;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Terms;
use protocol::rpc::access::quota_wire;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

pub(crate) type Fingerprints = BTreeSet<u64>;

/// What the source has listed, as long as it or this cluster has it. It holds no secrets.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(super) acls: Fingerprints,
    /// The ACLs that the last comparison has found missing or surplus here.
    pub(super) unsettled: Acls,
    pub(super) passwords: Fingerprints,
    /// The passwords that the link has removed or replaced here, and that a recovery or a restore can bring back.
    former_passwords: Fingerprints,
    pub(super) quotas: Fingerprints,
    pub(super) group_configs: Fingerprints,
}

impl Seen {
    pub(super) fn has_acls(&self) -> bool {
        !self.acls.is_empty()
    }

    pub(super) fn is_former_password(&self, user: &str, credential: &Credential) -> bool {
        self.former_passwords.contains(&salted_fingerprint(user, credential))
    }

    /// At the limit, the one with the next fingerprint is forgotten, which is as good as a random one.
    pub(super) fn add_former_password(&mut self, user: &str, credential: &Credential) {
        let (all, new) = (&mut self.former_passwords, salted_fingerprint(user, credential));
        if all.len() >= FORMER_PASSWORDS_MAX
            && let Some(next) = all.range(new..).next().or(all.first()).copied()
        {
            all.remove(&next);
        }
        all.insert(new);
    }

    /// Everything that a cluster has.
    pub(crate) fn of_image(image: &MetadataImage) -> Self {
        let access = &image.access;
        let passwords = access
            .credentials
            .iter()
            .flat_map(|(user, all)| all.iter().map(move |one| (user.to_owned(), one.mechanism()).fingerprint()));
        let group_configs = image.group_configs.groups().flat_map(|group| {
            let own = GROUP_SCHEMA.iter().filter(move |known| image.group_configs.get(group, known.key).is_some());
            own.map(move |known| (group.to_owned(), known.key).fingerprint())
        });
        Self {
            acls: access.authorizer.acls.iter().map(|acl| acl.fingerprint()).collect(),
            passwords: passwords.collect(),
            quotas: access.quotas.iter().map(|(kind, entity, _)| (entity.clone(), kind).fingerprint()).collect(),
            group_configs: group_configs.collect(),
            ..Self::default()
        }
    }

    /// The name of each right in the inventory.
    pub(crate) fn names(&mut self) -> BTreeSet<Bytes> {
        let mut names = BTreeSet::new();
        for (letter, seen) in self.kinds() {
            names.extend(seen.iter().map(|right| Bytes::from([&[letter][..], &right.to_be_bytes()[..]].concat())));
        }
        names
    }

    pub(crate) fn add_named(&mut self, names: &[Bytes]) {
        for (letter, seen) in self.kinds() {
            let named = names.iter().filter_map(|name| name.strip_prefix(&[letter])?.try_into().ok());
            seen.extend(named.map(u64::from_be_bytes));
        }
    }

    /// Adds what the owner had copied from this cluster, and has removed since.
    pub(crate) fn add_removed(&mut self, names: &[Bytes], image: &MetadataImage, terms: &Terms) {
        let own = own_wide_denials(&self.acls, image, terms);
        self.add_named(names);
        self.acls.retain(|right| !own.contains(right));
    }

    /// Each kind with the letter under which it is stored.
    fn kinds(&mut self) -> [(u8, &mut Fingerprints); 5] {
        [
            (b'a', &mut self.acls),
            (b'u', &mut self.passwords),
            (b'p', &mut self.former_passwords),
            (b'q', &mut self.quotas),
            (b'g', &mut self.group_configs),
        ]
    }
}

pub(super) trait Right: Ord {
    fn fingerprint(&self) -> u64;
}

impl Right for Acl {
    fn fingerprint(&self) -> u64 {
        chain(0, &wire::Acl::from(self).encode_to_vec())
    }
}

/// A user's password.
impl Right for (String, ScramMechanism) {
    fn fingerprint(&self) -> u64 {
        chain(chain(0, self.0.as_bytes()), self.1.name().as_bytes())
    }
}

/// Tells a user's passwords apart by their salts, which are no secret. One that an operator sets again has a new salt.
fn salted_fingerprint(user: &str, credential: &Credential) -> u64 {
    chain((user.to_owned(), credential.mechanism()).fingerprint(), credential.salt())
}

impl Right for (Entity, QuotaKind) {
    fn fingerprint(&self) -> u64 {
        chain(0, &quota_wire(&self.0, self.1, 0.0).encode_to_vec())
    }
}

/// A group's config.
impl Right for (String, &'static str) {
    fn fingerprint(&self) -> u64 {
        chain(chain(0, self.0.as_bytes()), self.1.as_bytes())
    }
}

/// The denials that also hold for topics outside the link, and that the link has not added. They must never count as seen: their
/// removal at the source would then open those topics here.
pub(super) fn own_wide_denials(seen: &Fingerprints, image: &MetadataImage, terms: &Terms) -> Fingerprints {
    let all = image.access.authorizer.acls.iter();
    let wide = all.filter(|acl| acl.effect == Effect::Deny && narrow(terms, acl).0 == Fit::Inexact);
    wide.map(|acl| acl.fingerprint()).filter(|right| !seen.contains(right)).collect()
}

/// Returns what has to be removed of `local`, and remembers `listed`. `local` also says of each item whether its absence is enough.
pub(super) fn surplus<K: Right>(
    seen: &mut Fingerprints,
    listed: &BTreeSet<K>,
    local: impl Iterator<Item = (K, bool)>,
    is_complete: bool,
) -> Vec<K> {
    let trusts_absence = is_complete && !listed.is_empty();
    let gone = local.filter(|(key, is_enough)| {
        !listed.contains(key) && (seen.contains(&key.fingerprint()) || (trusts_absence && *is_enough))
    });
    let gone: Vec<K> = gone.map(|(key, _)| key).collect();
    *seen = listed.iter().chain(&gone).map(Right::fingerprint).collect();
    if is_complete { gone } else { Vec::new() }
}
