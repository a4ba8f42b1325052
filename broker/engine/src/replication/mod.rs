//! Replication streams between brokers (docs/design.md, "Replication"). Each shard of a follower opens one stream to
//! every broker that it follows; the leader pushes batches as far as the follower has granted credit, and one push
//! more. A stream belongs to one registration of either broker.

pub(crate) mod arrival;
pub(crate) mod catch_up;
pub(crate) mod copy_throttle;
pub(crate) mod follower;
pub mod leader;
pub mod memory;
pub(crate) mod outbox;
pub mod wire;
