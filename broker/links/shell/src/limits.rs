//! Limits and timers of a broker's part in cluster links, with their reasons.

use protocol::ids::Millis;

/// Longest wait for the answer of the links' coordinator, ms: a dry run of a failover reads the tail of every partition.
pub const COORDINATOR_PATIENCE_MS: Millis = 30_000;
/// How long a request looks for the coordinator, ms: a new one is elected and has read its log by then.
pub const COORDINATOR_SEARCH_MS: Millis = 10_000;
/// Pause between two such attempts, ms.
pub const COORDINATOR_RETRY_MS: Millis = 50;
/// Longest wait for another broker's answer to the coordinator, ms: a silent broker has been fenced by then.
pub const BROKER_PATIENCE_MS: Millis = 3_000;
/// The same for requests that read or write logs.
pub const LOG_WORK_PATIENCE_MS: Millis = 25_000;
/// Longest wait for the controller to change a link, ms. The coordinator then decides again.
pub const COMMAND_PATIENCE_MS: Millis = 10_000;
/// How long a broker waits for the image that the coordinator has, ms: the metadata feed is hardly ever further behind.
pub const IMAGE_PATIENCE_MS: Millis = 2_000;
/// How long the answer to a grant waits until a new link is on disk, ms: two syncs, and well within [`BROKER_PATIENCE_MS`].
pub const STORING_PATIENCE_MS: Millis = 1_000;
/// Time between two reports for health and metrics, ms: links make one round in that time.
pub const REPORT_INTERVAL_MS: Millis = 1_000;

/// How long a client's request is held while its link has no open owner, ms. A switchover is over by then, and clients
/// wait at least 10 s for a response.
pub const HOLD_MS: Millis = 4_000;
/// How long a broker believes that the owner is open without hearing it again, ms: five rounds of the coordinator.
pub const OWNER_BELIEVED_MS: Millis = 5_000;
/// How long a client's reads and lookups follow one of its writes to the owner, ms: it has moved all its connections by then.
pub const FOLLOWING_MS: Millis = 10_000;
/// Clients that a broker remembers as following: as many as it can have connections.
pub const FOLLOWING_MAX: usize = transport::limits::CLIENT_CONNECTIONS_MAX;
/// Bytes of a client id by which such clients are told apart. Those of Kafka Streams, which are long, have about 150.
pub const FOLLOWING_ID_BYTES_MAX: usize = 512;
/// Pause after a broker has told the others of such clients, ms: about as long as clients wait before they retry.
pub const SHARING_INTERVAL_MS: Millis = 100;
/// Clients in one such message, which then has less than 1 MiB.
pub const SHARED_WRITERS_MAX: usize = 1_000;
