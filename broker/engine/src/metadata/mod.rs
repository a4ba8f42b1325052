//! The cluster's metadata as a broker has it. `feed` (pure) applies what arrives from a controller, `images` holds the
//! result, and `reconcile` (pure) says what an image asks of this broker's replicas. `lost` knows which leaders may be dead
//! before the image says so.

pub mod feed;
pub mod images;
pub(crate) mod lost;
pub mod observers;
pub mod reconcile;
