//! Limits and timers of stores, with their reasons.

use std::time::Duration;

/// Stores of a broker. The files of each one in use are read at every check.
pub const STORES_MAX: usize = 64;

/// Bytes of a store's name, as for peers and listeners.
pub const STORE_NAME_BYTES_MAX: usize = 32;

/// Bytes of a file with credentials, keys or CAs. A system's CAs have about 200 KiB.
pub const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Time between two checks of the configuration file and the files that it names, as for certificates.
pub const RELOAD: Duration = Duration::from_secs(2);

/// Time to read those files. After it, the stores in use go on working while the disk hangs.
pub const READ_FILES: Duration = Duration::from_secs(5);

/// Time for a connection, with its name lookup and TLS. It allows for a few lost packets.
pub const CONNECT: Duration = Duration::from_secs(8);

/// Time for a store to begin an answer or to go on with it, and for a directory to do anything small. Object stores usually take under
/// a second, and some seconds for one request in many thousand.
pub const ANSWER: Duration = Duration::from_secs(20);

/// The slowest transfer that is waited for. At this rate a pack of 32 MiB takes about four minutes.
pub const BYTES_PER_SECOND_MIN: u64 = 128 * 1024;

/// Time to list a folder. It is enough for some hundred pages of 1,000 objects.
pub const LIST: Duration = Duration::from_secs(300);

/// Bytes of an answer that is not an object. A page of a listing has about 400 KiB.
pub const DOCUMENT_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Characters of a store's own explanation that an error repeats.
pub const EXPLANATION_CHARS_MAX: usize = 300;

/// Connections that are kept for further requests: twice as many as a restore has downloads in flight.
pub const IDLE_CONNECTIONS_MAX: usize = 32;

/// Time after which an unused connection is not used again. S3 closes it after about 20 s, and an upload must not meet that moment.
pub const IDLE: Duration = Duration::from_secs(15);

/// Threads that work on one directory. A file system that hangs holds up no more than these.
pub const DIRECTORY_THREADS: usize = 16;

/// Age at which a half-written file in a directory is taken for the remains of a crash. No write takes nearly as long.
pub const PARTIAL_FILE_AGE: Duration = Duration::from_secs(24 * 3600);

/// Objects whose first version is remembered, so that not every read of a pack has to list its versions.
pub const FIRST_VERSIONS_REMEMBERED: usize = 10_000;

/// The time for a transfer of this size.
pub(crate) fn time_for(bytes: u64) -> Duration {
    ANSWER + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}
