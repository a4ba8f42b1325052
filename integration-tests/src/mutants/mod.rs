//! Tests the tests: plants each bug of the crate `planted`, and looks for a check that notices it.
//!
//! Only a law or check with a name counts. A panic does not: it may come from an assertion in the very code that has
//! the bug.

mod backup_sim;
mod core_sim;
mod hunt;
mod link_sim;
mod service_sim;
mod table;

pub use hunt::{Found, hunt};
pub use table::main;

use planted::Bug;

/// What a run with a planted bug showed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// No failure.
    Nothing,
    /// A failure of the law or check of this name.
    By(String),
    /// A failure without such a name. It does not count.
    Unnamed(String),
    /// This machine cannot make the run, and why.
    NotPermitted(String),
}

/// A kind of test that should notice some of the bugs.
#[derive(Debug, Clone, Copy)]
pub struct Detector {
    /// Its name in the table and for `--detector`.
    pub name: &'static str,
    /// The bugs that it should notice. If several detectors have a bug, the first one in [`DETECTORS`] is tried first.
    pub bugs: &'static [Bug],
    /// Plants the bug and makes the run of this number. The same number always has the same result.
    pub attempt: fn(Bug, u64) -> Seen,
    /// Whether runs may be made in several threads at once.
    pub parallel: bool,
    /// No more runs than this are made.
    pub runs_max: u64,
}

/// All detectors, in the order in which they are tried.
pub const DETECTORS: &[Detector] = &[
    core_sim::DETECTOR,
    link_sim::DETECTOR,
    backup_sim::DETECTOR,
    service_sim::DETECTOR,
    service_sim::OLD_DISK,
    crate::torture::DETECTOR,
    crate::syscalls::DETECTOR,
];
