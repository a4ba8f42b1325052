//! Pauses between attempts to reach another node.

use std::time::Duration;

/// A random duration between half and all of `pause`, so that brokers that lost the same node do not reconnect at the
/// same moment.
pub fn jittered(pause: Duration) -> Duration {
    let part = u32::try_from(transport::machine::random() % 1_000).unwrap_or(0);
    pause / 2 + pause.mul_f64(f64::from(part) / 2_000.0)
}
