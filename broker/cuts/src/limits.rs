//! Limits of cuts, with their reasons.

/// A hold ends by itself after this time, ms. A cut usually takes a hundredth of it, so this is for a busy cluster. It is also the longest
/// that commits wait if the broker that takes the cut dies.
pub const HOLD_MS: u32 = 2_000;

/// How long a cut waits for metadata that another broker already has, ms. A working feed brings it within a round trip or two.
pub const IMAGE_WAIT_MS: u64 = 1_000;

/// Pairs of a group and another link's topic that a cut names. The others are counted, since a mirror stores the list with every cut.
pub const SPLIT_OFFSETS_NAMED_MAX: usize = 20;
