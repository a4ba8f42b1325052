//! One ACL: a user may do something with some resources, or may not. Names and numbers are Kafka's.

use crate::limits::ACL_NAME_BYTES_MAX;
use crate::principal::Principal;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// An enumeration with the numbers of Kafka's messages and the names of its tools.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $code:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[repr(i8)]
        pub enum $name {
            $($(#[$about])* $variant = $code,)*
        }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Its number in Kafka's messages.
            pub fn code(self) -> i8 {
                self as i8
            }

            /// The one with this number. None for the numbers that stand for any, and for unknown ones.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.code() == code)
            }

            /// Its name for people.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.name() == name)
            }
        }
    };
}

numbered! {
    /// What an ACL protects.
    ResourceType {
        Topic = 2, "topic";
        Group = 3, "group";
        /// The cluster as a whole. Its only name is [`CLUSTER`].
        Cluster = 4, "cluster";
        /// Producers that keep their identity.
        TransactionalId = 5, "transactional-id";
        DelegationToken = 6, "delegation-token";
        /// Users for whom others act.
        User = 7, "user";
    }
}

numbered! {
    /// What somebody does with a resource.
    Operation {
        All = 2, "all";
        /// Read records, or be a member of a group.
        Read = 3, "read";
        /// Write records.
        Write = 4, "write";
        Create = 5, "create";
        /// Delete it, or its records.
        Delete = 6, "delete";
        /// Change it, apart from its configs.
        Alter = 7, "alter";
        /// See that it exists and how it is.
        Describe = 8, "describe";
        /// What only nodes of the cluster do.
        ClusterAction = 9, "cluster-action";
        /// Read its configs.
        DescribeConfigs = 10, "describe-configs";
        /// Change its configs.
        AlterConfigs = 11, "alter-configs";
        /// Write as an idempotent producer.
        IdempotentWrite = 12, "idempotent-write";
        /// Create delegation tokens for others.
        CreateTokens = 13, "create-tokens";
        /// See the delegation tokens of others.
        DescribeTokens = 14, "describe-tokens";
        /// Prepare transactions that something else decides on.
        TwoPhaseCommit = 15, "two-phase-commit";
    }
}

numbered! {
    /// Whether an ACL permits or forbids.
    Effect {
        /// It forbids, whatever others permit.
        Deny = 2, "deny";
        Allow = 3, "allow";
    }
}

numbered! {
    /// How a pattern's name stands for names of resources.
    PatternType {
        /// For itself, or [`WILDCARD`] for every name.
        Literal = 3, "literal";
        /// For every name that begins with it.
        Prefixed = 4, "prefixed";
    }
}

/// In a literal pattern: every name.
pub const WILDCARD: &str = "*";

/// The name of the cluster as a resource.
pub const CLUSTER: &str = "kafka-cluster";

/// Which resources an ACL is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pattern {
    pub resource: ResourceType,
    /// How to read the name.
    pub kind: PatternType,
    /// The name, or how it begins.
    pub name: String,
}

impl Pattern {
    /// The prefix of the names that it stands for. None: it stands for one name.
    pub fn prefix(&self) -> Option<&str> {
        match self.kind {
            PatternType::Prefixed => Some(&self.name),
            PatternType::Literal => (self.name == WILDCARD).then_some(""),
        }
    }
}

/// From where a client may connect for an ACL to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Host {
    /// From everywhere.
    Any,
    /// From this address.
    Address(IpAddr),
}

impl Host {
    /// Whether a client at this address is meant. None: the address is not known.
    pub(crate) fn includes(self, address: Option<IpAddr>) -> bool {
        match self {
            Self::Any => true,
            Self::Address(host) => address.is_some_and(|address| address.to_canonical() == host),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str(WILDCARD),
            Self::Address(address) => write!(f, "{address}"),
        }
    }
}

/// Why something is no ACL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// Names of hosts are never looked up.
    #[error("host {value:?} is neither an IP address nor *")]
    Host { value: String },
    #[error("an ACL needs the name of a resource, or * for all")]
    Unnamed,
    #[error("the name of a resource has {bytes} bytes, at most {ACL_NAME_BYTES_MAX} are allowed")]
    Length { bytes: usize },
    /// There is one cluster.
    #[error("the cluster as a resource is called {CLUSTER}, not {value:?}")]
    Cluster { value: String },
}

impl FromStr for Host {
    type Err = AclError;

    fn from_str(text: &str) -> Result<Self, AclError> {
        if text == WILDCARD {
            return Ok(Self::Any);
        }
        let address = text.parse::<IpAddr>().map_err(|_| AclError::Host { value: text.to_owned() })?;
        Ok(Self::Address(address.to_canonical()))
    }
}

/// A rule about a user and some resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    pub pattern: Pattern,
    /// The user, or [`Principal::everyone`].
    pub principal: Principal,
    pub host: Host,
    /// What it is about.
    pub operation: Operation,
    /// Whether that is permitted.
    pub effect: Effect,
}

impl Acl {
    /// Rejects an ACL that could never match a request.
    pub fn check(&self) -> Result<(), AclError> {
        let Pattern { resource, kind, name } = &self.pattern;
        if name.is_empty() {
            return Err(AclError::Unnamed);
        }
        if name.len() > ACL_NAME_BYTES_MAX {
            return Err(AclError::Length { bytes: name.len() });
        }
        let is_cluster = name == CLUSTER || (name == WILDCARD && *kind == PatternType::Literal);
        if *resource == ResourceType::Cluster && !is_cluster {
            return Err(AclError::Cluster { value: name.clone() });
        }
        Ok(())
    }
}

/// A set of operations, one bit for each by its number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Operations(u16);

impl Operations {
    pub(crate) fn of(operations: &[Operation]) -> Self {
        Self(operations.iter().fold(0, |set, operation| set | 1 << operation.code()))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn meets(self, others: Self) -> bool {
        self.0 & others.0 != 0
    }

    /// Adds or removes one. False: nothing was changed.
    pub(crate) fn set(&mut self, operation: Operation, present: bool) -> bool {
        let (before, one) = (self.0, Self::of(&[operation]).0);
        self.0 = if present { before | one } else { before & !one };
        self.0 != before
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Operation> {
        Operation::ALL.iter().copied().filter(move |operation| self.meets(Self::of(&[*operation])))
    }

    /// The operations that imply this one when they are allowed.
    pub(crate) fn implying(operation: Operation) -> Self {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        match operation {
            Describe => Self::of(&[All, Describe, Read, Write, Delete, Alter]),
            DescribeConfigs => Self::of(&[All, DescribeConfigs, AlterConfigs]),
            other => Self::of(&[All, other]),
        }
    }
}
