//! One partition on one broker, as a pure state machine: `step(input, now, &mut effects)`. It contains every
//! replication rule that a broker enforces. Invariants: the high watermark never falls, except after an unclean
//! election, in a rewind, or when the log is copied anew; committed state comes only from an applied image; no member of the
//! ISR or ELR truncates below its high watermark unless the image orders a rewind.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
// What is public here is used only by the layers above, and most of it is clear from its name.
#![allow(missing_docs)]

pub mod effect;
pub mod foreign;
pub mod input;
pub mod lease;
pub mod limits;
pub mod producers;
pub mod small_map;
mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod view;

pub use effect::Effect;
pub use input::{Checkpoint, Input, RecoveredLog};
pub use lease::{Guard, Lease, Now};
pub use producers::{aborted, transactions};
pub use state::{Admission, CommittedEnd, Identity, LogShape, Orphan, Replica, RoleName, describe, read};
pub use view::PartitionView;
