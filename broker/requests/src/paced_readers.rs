//! The readers of a broker that are catching up, by their addresses.

use broker_engine::mailbox::paced_readers::Readers;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;

/// Clones share them.
#[derive(Debug, Clone, Default)]
pub struct CatchingUp(pub(crate) Arc<Mutex<Readers<SocketAddr>>>);
