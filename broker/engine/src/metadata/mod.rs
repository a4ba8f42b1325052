//! How a broker follows the metadata log: `follower` keeps its image current, `feed` (pure) applies what arrives, and
//! `reconcile` (pure) says what an image asks of this broker's replicas. `lost` knows which leaders may be dead before the
//! image does.

pub mod feed;
pub(crate) mod follower;
pub(crate) mod images;
pub(crate) mod lost;
pub mod reconcile;
