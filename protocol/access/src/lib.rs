//! Who a client is, what it may do, and how much.
//!
//! * **Logins**: [`login`] for SASL and [`authorization`] for gRPC check passwords against [`Credentials`] and tokens against [`TokenRules`];
//!   [`names`] says whom a TLS certificate stands for; [`guesses`] slows down whoever tries passwords.
//! * **ACLs**: [`permissions`] lists what every method needs, and [`Authorizer`] decides whether a user may do that with a resource.
//! * **Quotas**: [`quotas`] says for how long a client that uses too much is delayed.
//!
//! [`Access`] is what the metadata log has of all three, and [`Change`] is what a fact changes there.
//!
//! All of it is pure: state, input, time and random bytes go in, an answer comes out. Nothing here opens a connection, reads a clock or
//! writes a file. Secrets are never part of a `Debug` text or of an error.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod acl;
mod acl_filter;
mod acls;
pub mod authorization;
mod authorizer;
mod bounded;
mod cluster;
mod credentials;
mod excess;
pub mod guesses;
pub mod limits;
pub mod login;
pub mod names;
pub mod permissions;
mod plain;
mod principal;
pub mod quotas;
pub mod scram;
mod tokens;

pub use acl::{Acl, AclError, CLUSTER, Effect, Host, Operation, Pattern, PatternType, ResourceType, WILDCARD};
pub use acl_filter::{AclFilter, NameMatch};
pub use acls::{Acls, Decision, Requester};
pub use authorizer::{Authorizer, super_users};
pub use cluster::{Access, Change};
pub use credentials::{Credentials, Secret};
pub use excess::Excess;
pub use principal::{Principal, PrincipalError};
pub use tokens::{Keys, KeysError, TokenError, TokenRules};
