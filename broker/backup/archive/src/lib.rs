//! The format of a backup, and how to read, verify, expire and copy one. `docs/backup-format.md` describes the objects.
//!
//! An [`Archive`] is one history in a [`store::Store`]. Its objects never change. Packs hold batches, cuts say which of them count, and
//! [`State`] is what the cuts add up to. Everything that is read comes from outside, so it is checked and bounded before it is used.
//!
//! Time, randomness and I/O come only through [`Host`] and the store, so a simulator can run all of it.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod absence;
mod calls;
mod chain;
mod choose;
mod completion;
mod copy;
mod envelope;
mod error;
mod expire;
mod history;
mod keys;
pub mod limits;
mod listing;
mod map;
mod mapping;
mod mend;
mod messages;
mod names;
mod notes;
mod pack;
mod pins;
mod records;
mod replacement;
mod rivals;
mod route;
mod rows;
mod spare;
mod stand_ins;
mod state;
pub mod store;
mod summary;
mod tails;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod verify;
mod walk;
mod witnesses;

pub use calls::{Host, check_conditional_writes};
pub use chain::{CutHash, CutOutcome, EncodedCut, StoredCut};
pub use choose::{Chosen, Moment, Topics, Wanted};
pub use completion::{Completion, Lack, Verdict};
pub use copy::{Copied, Copier};
pub use error::ArchiveError;
pub use expire::{Expired, Expiry};
pub use history::{Archive, first_object_for, histories};
pub use keys::Keys;
pub use listing::ShortName;
pub use mapping::Mapped;
pub use notes::Note;
pub use pack::{PackWriter, begins_pack, records_from};
pub use pins::{Pinned, check_pin_name};
pub use records::{Part, Piece, Unreadable};
pub use rivals::Rival;
pub use rows::{LackCause, label, stored_offset, tail_base, time_text};
pub use state::State;
pub use summary::{CutSummary, Summary, TopicSummary};
pub use verify::{Damage, LostRecords, Verified};
pub use walk::{Amount, OnProgress, Progress};

use protocol::rpc::pb::archive::v1 as pb;
