//! Quotas: how much of a broker a user or a client may use.
//!
//! `entities` finds the quota that counts for a client, as Kafka does. `usage` measures what clients use and says for how long to delay
//! them. Each broker measures by itself.

mod bucket;
mod entities;
mod rate;
mod usage;

pub use entities::{Entity, EntityFilter, Name, NameFilter, Quota, QuotaError, QuotaKey, QuotaKind, Quotas};
pub use rate::Rate;
pub use usage::{Usage, thread_percent};
