//! Reads the clocks for the deciding code, which takes the time as an argument.

use crate::decide::command::Now;
use protocol::ids::Millis;

/// Wall clock, milliseconds since 1970.
pub(crate) fn wall() -> Millis {
    u64::try_from(transport::clock::wall_ms()).unwrap_or(0)
}

/// The monotonic and the wall-clock time.
pub(crate) fn now() -> Now {
    Now { mono: transport::clock::now(), wall: wall() }
}
