//! Limits of cuts, with their reasons.

/// A hold ends by itself after this time, ms. A cut usually takes a hundredth of it, so this is for a busy cluster. It is also the longest
/// that commits wait if the broker that takes the cut dies.
pub const HOLD_MS: u32 = 2_000;
