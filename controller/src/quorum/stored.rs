//! The stored form of voters, as encoded in the Raft log, snapshots, the `bootstrap` file and messages between
//! controllers.
//!
//! Postcard encodes fields by position, and these places have no room for a version, so the stored types are frozen. The conversions name
//! every field: a field that is added in memory does not compile until it is stored somewhere else, for example in a fact.

use super::types::{VoterId, VoterNode, VoterSpec};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredVoterId {
    id: u32,
    directory: Uuid,
}

impl From<VoterId> for StoredVoterId {
    fn from(VoterId { id, directory }: VoterId) -> Self {
        Self { id, directory }
    }
}

impl From<StoredVoterId> for VoterId {
    fn from(StoredVoterId { id, directory }: StoredVoterId) -> Self {
        Self { id, directory }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredVoterNode {
    host: String,
    port: u16,
    locality: String,
}

impl From<VoterNode> for StoredVoterNode {
    fn from(VoterNode { host, port, locality }: VoterNode) -> Self {
        Self { host, port, locality }
    }
}

impl From<StoredVoterNode> for VoterNode {
    fn from(StoredVoterNode { host, port, locality }: StoredVoterNode) -> Self {
        Self { host, port, locality }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredVoterSpec {
    voter: StoredVoterId,
    node: StoredVoterNode,
}

impl From<VoterSpec> for StoredVoterSpec {
    fn from(VoterSpec { voter, node }: VoterSpec) -> Self {
        Self { voter: voter.into(), node: node.into() }
    }
}

impl From<StoredVoterSpec> for VoterSpec {
    fn from(StoredVoterSpec { voter, node }: StoredVoterSpec) -> Self {
        Self { voter: voter.into(), node: node.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_keeps_its_bytes() {
        let voter = VoterId { id: 3, directory: Uuid::from_bytes([7; 16]) };
        let node = VoterNode { host: "c3".to_owned(), port: 300, locality: "a/b/c".to_owned() };
        let bytes = [&[3, 16][..], &[7; 16], b"\x02c3", &[0xac, 2], b"\x05a/b/c"].concat();
        assert_eq!(postcard::to_vec(&(voter, &node)).as_ref(), Ok(&bytes));
        let spec = VoterSpec { voter, node };
        assert_eq!(postcard::to_vec(&spec).as_ref(), Ok(&bytes));
        assert_eq!(postcard::from_bytes(&bytes), Ok(spec));
    }
}
