//! Prints to stdout and stderr. Unlike `println!` and its siblings it never panics: the reader may be gone, as in `seawall dev | head`,
//! and a process must still run its node, stop its children and exit with its own code.
//!
//! Output that nobody reads is dropped. Any other failure of stdout, such as a full disk, is kept for [`stdout_failure`].
//! So these macros never end a loop. One that prints records asks [`is_stdout_lost`], or writes to stdout itself and stops at the first
//! error, as `consume` has to: it must not commit what it could not print.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

static STDOUT_FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints to stdout.
#[macro_export]
macro_rules! out {
    ($($text:tt)+) => {{ $crate::stdio::to_stdout(format_args!($($text)+), ""); }};
}

/// Prints a line to stdout.
#[macro_export]
macro_rules! outln {
    ($($text:tt)+) => {{ $crate::stdio::to_stdout(format_args!($($text)+), "\n"); }};
}

/// Prints to stderr.
#[macro_export]
macro_rules! err {
    ($($text:tt)+) => {{ $crate::stdio::to_stderr(format_args!($($text)+), ""); }};
}

/// Prints a line to stderr.
#[macro_export]
macro_rules! errln {
    ($($text:tt)+) => {{ $crate::stdio::to_stderr(format_args!($($text)+), "\n"); }};
}

pub fn to_stdout(text: Arguments<'_>, end: &str) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = write!(stdout, "{text}{end}").and_then(|()| stdout.flush()) {
        STDOUT_FAILURE.get_or_init(|| error);
    }
}

pub fn to_stderr(text: Arguments<'_>, end: &str) {
    // There is no other place to report that this has failed.
    let _ = write!(io::stderr(), "{text}{end}");
}

/// Whether printing to stdout has failed, for any reason.
pub fn is_stdout_lost() -> bool {
    STDOUT_FAILURE.get().is_some()
}

/// Why output that somebody wanted was lost. The process must not exit with success then.
pub fn stdout_failure() -> Option<&'static io::Error> {
    STDOUT_FAILURE.get().filter(|error| error.kind() != ErrorKind::BrokenPipe)
}
