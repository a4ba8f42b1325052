//! The metadata quorum: Raft, wrapped in [`Quorum`]. Only this folder uses openraft. It does not know gRPC, and its
//! callers give it batches of facts as encoded bytes. Votes, log entries and snapshots are durable before they are
//! acknowledged, and damage halts the process. `lifecycle` starts a member, `log_store` and `state_machine` are its
//! storage, `network` sends messages, and `serve` answers them.

mod admission;
#[cfg(feature = "bare-storage")]
pub mod bare;
mod cache;
mod describe;
mod disk;
mod forming;
mod fresh;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod guard;
mod halt;
mod leadership;
mod lifecycle;
mod log_store;
mod member;
mod membership;
mod network;
mod pace;
mod records;
pub(crate) mod recovery;
mod rejoin;
mod runtime;
mod serve;
mod settings;
mod snapshot;
mod stage;
mod state_machine;
mod stored;
pub(crate) mod transport;
mod types;
mod voter_state;
mod wire;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use describe::Member;
pub use halt::Halt;
pub(crate) use lifecycle::QuorumConfig;
pub use lifecycle::QuorumStartError;
pub use member::Quorum;
pub(crate) use member::{QuorumStatus, VoterStatus};
pub(crate) use membership::{ChangeError, VoterChange, check_first_voters};
pub(crate) use serve::ServeError;
pub(crate) use types::Verdict;
pub use types::{Lead, VoterId, VoterNode, VoterSpec};
pub(crate) use write::WriteError;
