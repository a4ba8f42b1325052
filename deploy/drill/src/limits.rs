//! Limits of a drill's report, with their reasons.

use std::time::Duration;

/// A prediction is too cautious if the pause is shorter than its share of one in this many. Nobody can plan with such a figure.
pub const CAUTIOUS_FACTOR: u32 = 3;

/// By how much lost records may span more time than the cluster's RPO before a drill fails. A busy machine notes acknowledgements late.
pub const RPO_SLACK: Duration = Duration::from_millis(500);

/// Shortest stretch of time that one point of a plot covers: short beside the pause after a kill, and long enough for dozens of records.
pub const STEP_MIN: Duration = Duration::from_millis(100);

/// Points of a plot. More than one for every two pixels cannot be seen.
pub const POINTS_MAX: u32 = 450;

/// Shortest time without an acknowledgement that is drawn as a pause. A busy machine causes shorter ones all the time.
pub const GAP_DRAWN_MIN: Duration = Duration::from_millis(250);

/// Characters of a command's output that a report keeps: a few screens.
pub const OUTPUT_CHARS_MAX: usize = 4_000;

/// Partitions that one sentence names. The others are counted.
pub const NAMES_MAX: usize = 3;
