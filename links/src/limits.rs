//! Limits and timers of cluster links, with their reasons.

/// Cuts of one link whose time a broker remembers. A mirror waits for a few at a time; the others failed or got lost on the way.
pub const CUTS_REMEMBERED: usize = 4_096;
