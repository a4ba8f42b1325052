//! Checks with `strace` that an acknowledgement is sent only after every sync that it depends on, on every node involved.
//!
//! [`run`]: a whole run. [`probe`]: the traced cluster. [`mod@line`], [`trace`]: what `strace` wrote. [`http2`]: the
//! messages that nodes sent. [`proof`]: the judgement.
//!
//! The system calls show when data was written, synced and sent, and the files show where each record is. Times are
//! chosen so that imprecision can only make the test fail, never pass: a call counts as ended at the latest possible
//! time, and an answer counts as sent when the call with its first byte begins. All times come from one clock, which
//! must not be set back during the test.

pub mod http2;
pub mod line;
pub mod probe;
pub mod proof;
pub mod run;
pub mod trace;

pub(crate) use run::DETECTOR;

/// Nanoseconds of the machine's clock.
pub type Moment = u64;
