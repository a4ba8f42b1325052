//! Which quota counts for whom. Names are Kafka's.

use crate::limits::PRINCIPAL_BYTES_MAX;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes a second that are produced.
    BytesIn,
    /// Bytes a second that are fetched.
    BytesOut,
    /// Time that requests take, in percent of one thread.
    RequestTime,
    /// New connections a second from one address.
    Connections,
    /// Partitions a second that are created or deleted.
    Mutations,
}

impl QuotaKind {
    pub const ALL: [Self; 5] = [Self::BytesIn, Self::BytesOut, Self::RequestTime, Self::Connections, Self::Mutations];

    /// Its name in Kafka's messages and tools.
    pub fn name(self) -> &'static str {
        match self {
            Self::BytesIn => "producer_byte_rate",
            Self::BytesOut => "consumer_byte_rate",
            Self::RequestTime => "request_percentage",
            Self::Connections => "connection_creation_rate",
            Self::Mutations => "controller_mutation_rate",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    fn holders(self) -> &'static str {
        if self == Self::Connections { "addresses" } else { "users and client ids" }
    }

    fn takes_fractions(self) -> bool {
        matches!(self, Self::RequestTime | Self::Mutations)
    }

    fn values(self) -> &'static str {
        if self.takes_fractions() { "numbers above 0" } else { "whole numbers above 0" }
    }
}

/// A name for which a quota is set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Name {
    /// For every name that has no quota of its own.
    Default,
    /// For this one.
    Only(String),
}

impl Name {
    /// An address in its shortest spelling, in which quotas are set and found.
    pub fn address(text: &str) -> Result<Self, QuotaError> {
        let address = text.parse::<IpAddr>().map_err(|_| QuotaError::Address { value: text.to_owned() })?;
        Ok(Self::Only(address.to_canonical().to_string()))
    }
}

/// For whom a quota is set: a user, a client id, a client id of a user, or an address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entity {
    pub user: Option<Name>,
    /// What the client calls itself.
    pub client_id: Option<Name>,
    /// The address that a client connects from: see [`Name::address`].
    pub address: Option<Name>,
}

/// Why a quota cannot be set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    /// The quota is for nobody, or for something that does not exist.
    #[error("a quota is for a user, a client id, a client id of a user, or an address")]
    Entity,
    /// This kind of quota does not apply to this type of entity.
    #[error("{} can only be set for {}", kind.name(), kind.holders())]
    Kind { kind: QuotaKind },
    #[error("{value:?} is not an IP address in canonical form")]
    Address { value: String },
    /// The name is empty or too long.
    #[error("a name of {bytes} bytes, allowed are 1 to {PRINCIPAL_BYTES_MAX}")]
    Name { bytes: usize },
    #[error("{} is {value}, allowed are {}", kind.name(), kind.values())]
    Value { kind: QuotaKind, value: String },
}

impl Entity {
    /// Checks whether a quota of this kind and size can be set.
    pub fn check(&self, kind: QuotaKind, value: f64) -> Result<(), QuotaError> {
        match (&self.address, &self.user, &self.client_id) {
            (None, None, None) | (Some(_), Some(_), _) | (Some(_), _, Some(_)) => return Err(QuotaError::Entity),
            (address, ..) if address.is_some() != (kind == QuotaKind::Connections) => {
                return Err(QuotaError::Kind { kind });
            }
            (Some(name @ Name::Only(address)), ..) if Name::address(address)? != *name => {
                return Err(QuotaError::Address { value: address.clone() });
            }
            _ => {}
        }
        let wrong = |name: &&Name| matches!(name, Name::Only(name) if !(1..=PRINCIPAL_BYTES_MAX).contains(&name.len()));
        if let Some(Name::Only(name)) = self.user.iter().chain(&self.client_id).find(wrong) {
            return Err(QuotaError::Name { bytes: name.len() });
        }
        let is_whole = kind.takes_fractions() || value.fract() == 0.0;
        if value.is_finite() && value > 0.0 && is_whole {
            return Ok(());
        }
        Err(QuotaError::Value { kind, value: value.to_string() })
    }
}

/// The quotas of a cluster. A clone costs little.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Quotas(BTreeMap<QuotaKind, RedBlackTreeMapSync<Entity, f64>>);

/// Every value has passed [`Entity::check`], so none is NaN.
impl Eq for Quotas {}

/// Identifies the clients that share one quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaKey {
    pub(super) user: Option<String>,
    pub(super) client_id: Option<String>,
    pub(super) address: Option<IpAddr>,
}

/// The quota that counts for a client.
#[derive(Debug, Clone, PartialEq)]
pub struct Quota {
    pub(super) kind: QuotaKind,
    pub(super) key: QuotaKey,
    /// How much a second.
    pub(super) bound: f64,
}

impl Quota {
    /// How much of it may be used in a second.
    pub fn per_second(&self) -> f64 {
        self.bound
    }
}

impl Quotas {
    /// Sets a quota that has passed [`Entity::check`], or removes it.
    pub fn set(&mut self, entity: Entity, kind: QuotaKind, value: Option<f64>) {
        let quotas = self.0.entry(kind).or_default();
        match value {
            Some(value) => quotas.insert_mut(entity, value),
            None => _ = quotas.remove_mut(&entity),
        }
        if quotas.is_empty() {
            self.0.remove(&kind);
        }
    }

    /// The quota of this kind that is set for somebody, if one is.
    pub fn get(&self, entity: &Entity, kind: QuotaKind) -> Option<f64> {
        self.0.get(&kind)?.get(entity).copied()
    }

    /// Whether there is any of this kind.
    pub fn has(&self, kind: QuotaKind) -> bool {
        self.0.contains_key(&kind)
    }

    pub fn iter(&self) -> impl Iterator<Item = (QuotaKind, &Entity, f64)> {
        self.0.iter().flat_map(|(kind, quotas)| quotas.iter().map(|(entity, value)| (*kind, entity, *value)))
    }

    pub fn len(&self) -> usize {
        self.0.values().map(RedBlackTreeMapSync::size).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The quota that applies to a client: the most specific one that is set. Look it up once per connection, and again
    /// when quotas change.
    pub fn of_client(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Quota> {
        let quotas = self.0.get(&kind)?;
        let (only_user, only_client) = (Name::Only(user.to_owned()), Name::Only(client_id.to_owned()));
        let users = [Some(only_user), Some(Name::Default), None];
        let clients = [Some(only_client), Some(Name::Default), None];
        let mut levels =
            users.into_iter().flat_map(|user| clients.iter().map(move |client| (user.clone(), client.clone())));
        levels.find_map(|(of_user, of_client)| {
            let key = QuotaKey {
                user: of_user.as_ref().map(|_| user.to_owned()),
                client_id: of_client.as_ref().map(|_| client_id.to_owned()),
                address: None,
            };
            let bound = *quotas.get(&Entity { user: of_user, client_id: of_client, address: None })?;
            Some(Quota { kind, key, bound })
        })
    }

    /// The quota for new connections from an address.
    pub fn of_address(&self, address: IpAddr) -> Option<Quota> {
        let (kind, quotas) = (QuotaKind::Connections, self.0.get(&QuotaKind::Connections)?);
        let names = [Name::Only(address.to_canonical().to_string()), Name::Default];
        let entities = names.map(|name| Entity { address: Some(name), ..Entity::default() });
        let bound = *entities.iter().find_map(|entity| quotas.get(entity))?;
        Some(Quota { kind, key: QuotaKey { address: Some(address.to_canonical()), ..QuotaKey::default() }, bound })
    }

    /// The quotas of everybody whom the filter means, in order.
    pub fn find(&self, filter: &EntityFilter) -> BTreeMap<Entity, Vec<(QuotaKind, f64)>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for (kind, quotas) in &self.0 {
            for (entity, value) in quotas.iter().filter(|(entity, _)| filter.matches(entity)) {
                found.entry(entity.clone()).or_default().push((*kind, *value));
            }
        }
        found
    }
}

/// How a filter compares a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameFilter {
    /// It is this one, or the default.
    Exactly(Name),
    /// There is one, whatever it is.
    Any,
}

/// Selects quota entities. A component that is `None` is not filtered on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntityFilter {
    pub user: Option<NameFilter>,
    pub client_id: Option<NameFilter>,
    pub address: Option<NameFilter>,
    /// Whether an entity must lack the components that the filter leaves unspecified.
    pub strict: bool,
}

impl EntityFilter {
    fn matches(&self, entity: &Entity) -> bool {
        let parts =
            [(&self.user, &entity.user), (&self.client_id, &entity.client_id), (&self.address, &entity.address)];
        parts.into_iter().all(|(filter, name)| match (filter, name) {
            (None, name) => name.is_none() || !self.strict,
            (Some(_), None) => false,
            (Some(NameFilter::Any), Some(_)) => true,
            (Some(NameFilter::Exactly(wanted)), Some(name)) => wanted == name,
        })
    }
}
