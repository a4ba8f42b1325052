//! The types that Raft is used with. A voter is a controller id plus the uuid of its data directory, so a controller whose disk was
//! wiped is another voter. An entry carries one encoded `MetadataBatch`, which Raft does not look into.

use super::stored::{StoredVoterId, StoredVoterNode, StoredVoterSpec};
use alias::{SnapshotMeta, Vote};
use bytes::Bytes;
use protocol::ids::BatchNo;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use uuid::Uuid;

openraft::declare_raft_types!(
    /// openraft's type parameters. `leader_id_std`: one leader per term, as in the Raft paper.
    pub(crate) TypeConfig:
        D = BatchBytes,
        R = Verdict,
        NodeId = VoterId,
        Node = VoterNode,
        AsyncRuntime = super::runtime::Runtime,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

/// Identity of a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(from = "StoredVoterId", into = "StoredVoterId")]
pub struct VoterId {
    /// Controller id, 1 or more.
    pub id: u32,
    /// Uuid of its data directory.
    pub directory: Uuid,
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.directory.simple().to_string();
        write!(f, "{}#{}", self.id, &text[..8])
    }
}

#[cfg(test)]
impl From<u64> for VoterId {
    fn from(id: u64) -> Self {
        Self { id: u32::try_from(id).expect("test ids are small"), directory: Uuid::from_u128(u128::from(id) + 1) }
    }
}

/// Address and locality of a voter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "StoredVoterNode", into = "StoredVoterNode")]
pub struct VoterNode {
    /// Advertised host.
    pub host: String,
    /// Advertised port of the controller listener.
    pub port: u16,
    /// `region/dc/rack`.
    pub locality: String,
}

impl fmt::Display for VoterNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} in {}", self.host, self.port, self.locality)
    }
}

/// A voter with its address, as in `format` and in changes of the voters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredVoterSpec", into = "StoredVoterSpec")]
pub struct VoterSpec {
    pub voter: VoterId,
    /// Address and locality.
    pub node: VoterNode,
}

/// An encoded `MetadataBatch`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct BatchBytes(pub(crate) Bytes);

impl fmt::Debug for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Display for BatchBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for BatchBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for BatchBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(Bytes::copy_from_slice(bytes)))
    }
}

/// The result of applying an entry. It is the same on every controller, and every reply about a write comes from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The entry was not a batch: it held a membership, or was a new leader's empty entry.
    NoBatch,
    /// The batch was applied.
    Applied { batch_no: BatchNo },
    /// The batch was dropped, because it was decided on a different image than the committed one.
    Dropped {
        /// Number of the last batch in the image that it was decided on.
        base: BatchNo,
        /// Number of the last batch in the committed image.
        at: BatchNo,
    },
}

/// Who leads the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lead {
    /// This node.
    Me { term: u64 },
    /// Another member.
    Other { term: u64, voter: VoterId, node: VoterNode },
    /// No leader is known.
    Nobody,
}

/// What a leader sends with a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

/// A message between controllers as bytes.
pub(super) fn encode<T: Serialize>(message: &T) -> Bytes {
    Bytes::from(postcard::to_vec(message).expect("Raft messages hold only types that postcard can always write"))
}

/// openraft's types with our parameters.
pub(crate) mod alias {
    use super::TypeConfig;

    pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
    pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
    pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
    pub(crate) type Payload = openraft::type_config::alias::EntryPayloadOf<TypeConfig>;
    pub(crate) type CommittedLeaderId = openraft::type_config::alias::CommittedLeaderIdOf<TypeConfig>;
    pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
    pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
    pub(crate) type IOFlushed = openraft::storage::IOFlushed<TypeConfig>;
    pub(crate) type RPCError = openraft::errors::RPCError<TypeConfig>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_bytes_survive_postcard() {
        let bytes = BatchBytes(Bytes::from_static(b"facts"));
        let stored = postcard::to_vec(&bytes).expect("bytes can be written");
        let back: BatchBytes = postcard::from_bytes(&stored).expect("bytes can be read");
        assert_eq!(back, bytes);
    }

    #[test]
    fn a_voter_is_displayed_with_the_first_digits_of_its_directory() {
        let voter = VoterId { id: 3, directory: Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef) };
        assert_eq!(voter.to_string(), "3#01234567");
    }
}
