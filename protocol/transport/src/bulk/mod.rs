//! Zero-copy gRPC messages for record batches. The wire format is that of the gRPC library, which would copy each
//! message into a single buffer on both sides.
//!
//! Frames are slices of a connection's read buffer, which may be twice as large as the largest frame. Only payloads of
//! at least `limits::BULK_SHARED_BYTES_MIN` stay in that buffer, so that a received message pins little more memory
//! than it is charged for.

mod call;
mod incoming;
mod message;
mod method;
mod outgoing;
mod rope;

pub use call::call;
pub use incoming::Messages;
pub use message::{Bulk, Payloads, Readable, SplitLeaderMessage};
pub(crate) use method::no_other_methods;
pub use method::{Method, NoOtherMethods, WithBulkMethod};

/// Applications write.
pub const PRODUCE: &str = "/seawall.data.v1.Data/Produce";

/// Applications read.
pub const FETCH: &str = "/seawall.data.v1.Data/Fetch";

/// Followers copy from their leader.
pub const REPLICATE: &str = "/seawall.replication.v1.Replication/Replicate";

#[cfg(test)]
mod tests;
