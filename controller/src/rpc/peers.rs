//! Logs once when another controller stops answering, and once when it answers again. The Raft library would log every attempt, several
//! times a second.

use crate::limits::PEER_LOST_MISSES;
use crate::quorum::VoterId;
use crate::quorum::transport::ConnectionError;
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// What an attempt has changed about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Lost,
    Back,
}

/// Failed attempts in a row, by peer.
#[derive(Debug, Default)]
pub(crate) struct Peers(Mutex<BTreeMap<VoterId, u32>>);

impl Peers {
    fn count(&self, peer: VoterId, answered: bool) -> Option<Change> {
        let mut peers = self.0.lock();
        let misses = peers.entry(peer).or_default();
        let before = std::mem::replace(misses, if answered { 0 } else { misses.saturating_add(1) });
        match (answered, before) {
            (true, PEER_LOST_MISSES..) => Some(Change::Back),
            (false, before) if before == PEER_LOST_MISSES - 1 => Some(Change::Lost),
            _ => None,
        }
    }

    /// Records the outcome of a heartbeat or vote request.
    pub(crate) fn tried<T, E: Borrow<ConnectionError>>(&self, peer: VoterId, outcome: &Result<T, E>) {
        match (self.count(peer, outcome.is_ok()), outcome) {
            (Some(Change::Lost), Err(error)) => {
                tracing::warn!(controller = peer.id, error = %error.borrow(), "a controller does not answer");
            }
            (Some(Change::Back), _) => tracing::info!(controller = peer.id, "the controller answers again"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_lost_peer_is_reported_once_and_so_is_its_return() {
        let peers = Peers::default();
        let peer = VoterId { id: 2, directory: Uuid::nil() };
        let reported =
            |answered, times| -> Vec<Change> { (0..times).filter_map(|_| peers.count(peer, answered)).collect() };
        assert_eq!(reported(true, 3), [], "it was never lost");
        assert_eq!(reported(false, PEER_LOST_MISSES - 1), [], "a few missing answers are not reported");
        assert_eq!(reported(true, 1), []);
        assert_eq!(reported(false, 1_000), [Change::Lost]);
        assert_eq!(reported(true, 1_000), [Change::Back]);
        assert_eq!(reported(false, 1_000), [Change::Lost]);
    }
}
