//! What a cluster keeps of users, ACLs and quotas, and how it changes. The metadata log has each change as a fact, and snapshots have the
//! changes that make the present state.

use crate::acl::Acl;
use crate::authorizer::Authorizer;
use crate::credentials::{Credentials, Secret};
use crate::limits::PRINCIPAL_BYTES_MAX;
use crate::quotas::{Entity, QuotaKind, Quotas};
use crate::scram::{Credential, ScramMechanism};
use serde::{Deserialize, Serialize};

/// Users, ACLs and quotas of a cluster. A clone costs little.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// Who may do what.
    pub authorizer: Authorizer,
    /// By which users log in.
    pub credentials: Credentials,
    /// How much they may use.
    pub quotas: Quotas,
}

/// Until somebody switches authorisation on, everybody may do everything.
impl Default for Access {
    fn default() -> Self {
        let authorizer = Authorizer { is_open: true, ..Authorizer::default() };
        Self { authorizer, credentials: Credentials::default(), quotas: Quotas::default() }
    }
}

/// One change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Change {
    AclAdded(Acl),
    AclRemoved(Acl),
    /// A user has a new password, for one mechanism.
    CredentialSet {
        user: String,
        /// What is stored of the password.
        credential: Credential,
    },
    /// A user cannot log in by this mechanism any more.
    CredentialRemoved {
        user: String,
        mechanism: ScramMechanism,
    },
    QuotaSet {
        entity: Entity,
        /// What it limits.
        kind: QuotaKind,
        /// How much a second.
        value: f64,
    },
    QuotaRemoved {
        entity: Entity,
        /// What it limited.
        kind: QuotaKind,
    },
    /// The secret was chosen from which decoy credentials for unknown users are derived. This comes before the first user.
    SecretChosen(Secret),
}

/// Quota values have passed [`Entity::check`], so they are never NaN.
impl Eq for Change {}

fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Access {
    /// Whether a change is possible, or why not.
    pub fn check(&self, change: &Change) -> Result<(), String> {
        let needed = |is_there: bool, what: &str| if is_there { Ok(()) } else { Err(what.to_owned()) };
        match change {
            Change::AclAdded(acl) => {
                acl.check().map_err(text)?;
                needed(!self.authorizer.acls.contains(acl), "the ACL exists")
            }
            Change::AclRemoved(acl) => needed(self.authorizer.acls.contains(acl), "there is no such ACL"),
            Change::CredentialSet { user, credential } => {
                needed((1..=PRINCIPAL_BYTES_MAX).contains(&user.len()), "the user's name is empty or too long")?;
                needed(!self.credentials.secret().0.is_empty(), "the secret for unknown users was not chosen")?;
                credential.check().map_err(text)
            }
            Change::CredentialRemoved { user, mechanism } => {
                let has = self.credentials.of(user).iter().any(|credential| credential.mechanism() == *mechanism);
                needed(has, "the user has no such credential")
            }
            Change::QuotaSet { entity, kind, value } => entity.check(*kind, *value).map_err(text),
            Change::QuotaRemoved { entity, kind } => {
                needed(self.quotas.get(entity, *kind).is_some(), "there is no such quota")
            }
            Change::SecretChosen(secret) => {
                let is_first = self.credentials.secret().0.is_empty();
                needed(is_first && !secret.0.is_empty(), "the secret is empty, or was chosen before")
            }
        }
    }

    /// Makes a change that has passed [`Self::check`].
    pub fn change(&mut self, change: &Change) {
        match change {
            Change::AclAdded(acl) => _ = self.authorizer.acls.insert(acl),
            Change::AclRemoved(acl) => _ = self.authorizer.acls.remove(acl),
            Change::CredentialSet { user, credential } => self.credentials.set(user, credential.clone()),
            Change::CredentialRemoved { user, mechanism } => _ = self.credentials.remove(user, *mechanism),
            Change::QuotaSet { entity, kind, value } => self.quotas.set(entity.clone(), *kind, Some(*value)),
            Change::QuotaRemoved { entity, kind } => self.quotas.set(entity.clone(), *kind, None),
            Change::SecretChosen(secret) => self.credentials.choose_secret(secret.clone()),
        }
    }

    /// The changes that rebuild this state from an empty one, always in the same order.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let secret = Some(self.credentials.secret()).filter(|secret| !secret.0.is_empty());
        let users = self.credentials.iter().flat_map(|(user, credentials)| {
            let set = |credential: &Credential| Change::CredentialSet {
                user: user.to_owned(),
                credential: credential.clone(),
            };
            credentials.iter().map(set)
        });
        let quota =
            |(kind, entity, value): (QuotaKind, &Entity, f64)| Change::QuotaSet { entity: entity.clone(), kind, value };
        let secret = secret.cloned().map(Change::SecretChosen).into_iter();
        secret
            .chain(users)
            .chain(self.authorizer.acls.iter().map(Change::AclAdded))
            .chain(self.quotas.iter().map(quota))
    }
}
