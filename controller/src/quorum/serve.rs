//! Answers the Raft messages of other members. `admission` checks their contents, and the caller has already checked
//! that the sender may send them. A voter that has just started neither votes nor takes over leadership, because it may
//! have forgotten a lease that it granted.

use super::admission::{self, Inadmissible, LocalState};
use super::member::Quorum;
use super::snapshot::{ImageBytes, Snapshot};
use super::transport::Call;
use super::types::{SnapshotHead, TypeConfig, VoterId, encode};
use super::wire::{self, AppendOnceAnswer, SentVoteRequest};
use crate::limits::DISK_FLOOR_BYTES;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};
use parking_lot::Mutex;
use prost::Message;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Why a message was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServeError {
    /// The message cannot be decoded.
    #[error("raft message does not decode: {0}")]
    Malformed(String),
    /// No controller sends such a message. Raft does not see it.
    #[error("raft message: {0}")]
    Inadmissible(#[from] Inadmissible),
    /// A voter grants no votes for one maximum election timeout after its start.
    #[error("this voter has just started and grants no votes yet")]
    JustStarted,
    /// The cluster is still forming, or it is running and this disk is blank. A blank disk may lack entries that this
    /// voter has acknowledged.
    #[error("this voter does not take part yet: its cluster is forming, or its disk is new")]
    NotVoting,
    /// The disk is too full to lead.
    #[error("this controller's disk has less than {DISK_FLOOR_BYTES} bytes of room: it does not take over")]
    DiskFull,
    /// Raft does not run any more.
    #[error("raft has stopped: {0}")]
    Stopped(String),
    /// The sender's id belongs to another directory in the membership.
    #[error("controller {id} votes with directory {known}, not with {given}: a wiped disk is another voter")]
    AnotherDirectory { id: u32, known: uuid::Uuid, given: uuid::Uuid },
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ServeError> {
    postcard::from_bytes(bytes).map_err(|e| ServeError::Malformed(e.to_string()))
}

fn stopped(error: impl std::fmt::Display) -> ServeError {
    ServeError::Stopped(error.to_string())
}

fn check_directory(members: &[VoterId], me: VoterId, from: VoterId) -> Result<(), ServeError> {
    // A newcomer copies the log from its start. Until it finds itself there, it may not know the leader's present disk either.
    if members.contains(&from) || !members.contains(&me) {
        return Ok(());
    }
    match members.iter().find(|voter| voter.id == from.id) {
        Some(known) => Err(ServeError::AnotherDirectory { id: from.id, known: known.directory, given: from.directory }),
        None => Ok(()),
    }
}

impl Quorum {
    /// Refuses a sender whose controller id votes with another directory.
    pub fn check_sender(&self, from: VoterId) -> Result<(), ServeError> {
        let metrics = self.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let members: Vec<_> = membership.nodes().map(|(voter, _)| *voter).collect();
        check_directory(&members, self.me, from)
    }

    /// Refuses all Raft messages while this disk may lack entries that this voter has acknowledged.
    fn check_takes_part(&self) -> Result<(), ServeError> {
        if self.state.takes_part() { Ok(()) } else { Err(ServeError::NotVoting) }
    }

    /// The local state that `admission` checks messages against.
    fn local(&self) -> LocalState {
        // Raft's metrics may briefly lag behind the image. A snapshot that falls between the two is refused, which is
        // harmless because this node does not need it.
        let batch_no = self.feed.image().batch_no;
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        LocalState { me: self.me, term: seen.current_term, committed: seen.local_committed, batch_no }
    }

    /// Answers one unary message.
    /// To the sender, a refusal is the same as no answer.
    pub async fn serve(&self, call: Call, payload: Bytes) -> Result<Bytes, ServeError> {
        if call != Call::Describe {
            self.check_takes_part()?;
        }
        if !matches!(call, Call::Append | Call::Describe) && self.just_started() {
            return Err(ServeError::JustStarted);
        }
        if matches!(call, Call::WouldLead | Call::TransferLeader) && self.is_disk_full() {
            return Err(ServeError::DiskFull);
        }
        match call {
            Call::Append => {
                let request: AppendEntriesRequest<TypeConfig> = decode(&payload)?;
                admission::append(&request, &self.local())?;
                let arrived = Instant::now();
                let answer = AppendOnceAnswer::of(&self.raft.append_entries(request).await.map_err(stopped)?);
                if !matches!(answer, AppendOnceAnswer::HigherVote(_)) {
                    self.hear_leader(arrived);
                }
                Ok(encode(&answer))
            }
            Call::Vote | Call::PreVote => {
                let own = self.raft.metrics().borrow_watched().vote;
                let request = decode::<SentVoteRequest>(&payload)?.received(own);
                admission::vote(&request, &self.local())?;
                let answer = match call {
                    Call::Vote => self.raft.vote(request).await,
                    _ => self.raft.pre_vote(request).await,
                };
                Ok(encode(&answer.map_err(stopped)?))
            }
            Call::WouldLead => Ok(Bytes::new()),
            Call::Describe => Ok(self.description().encode_to_vec().into()),
            Call::Join => Err(ServeError::Malformed("a join has to name its sender".to_owned())),
            Call::TransferLeader => {
                let request: TransferLeaderRequest<TypeConfig> = decode(&payload)?;
                admission::transfer(&request, &self.local())?;
                Ok(encode(&self.raft.handle_transfer_leader(request).await.map_err(stopped)?))
            }
        }
    }

    /// Answers a stream of appends, in order. The first message that is refused ends the stream, with the refusal as the last answer.
    /// The stream also ends after the answer that reports a conflict or a higher vote.
    pub fn serve_appends(
        self: &Arc<Self>,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Result<Bytes, ServeError>> {
        let (refused, refusal) = oneshot::channel();
        let gate = (Arc::downgrade(self), requests, refused);
        let admitted = futures_util::stream::unfold(Some(gate), |gate| async {
            let (quorum, mut requests, refused) = gate?;
            let bytes = requests.next().await?;
            match quorum.upgrade()?.admitted(&bytes) {
                Ok(request) => Some((request, Some((quorum, requests, refused)))),
                Err(error) => {
                    match &error {
                        // Logged at debug level, because the leader keeps retrying until this disk has joined with its
                        // new identity.
                        ServeError::NotVoting => tracing::debug!(%error, "append stream ends"),
                        _ => tracing::error!(%error, "append stream ends"),
                    }
                    let _nobody_may_listen = refused.send(error);
                    None
                }
            }
        });
        // Entries are answered only after their sync, but the leader counts as heard from the moment they arrived.
        let arrived = Arc::new(Mutex::new(Instant::now()));
        let latest = Arc::clone(&arrived);
        let admitted = admitted.inspect(move |_| *latest.lock() = Instant::now());
        let answers = self.raft.stream_append(admitted.boxed());
        let quorum = Arc::downgrade(self);
        let answers = answers.map(move |answer| {
            let answer = answer.map_err(stopped)?;
            if let (Ok(_), Some(quorum)) = (&answer, quorum.upgrade()) {
                quorum.hear_leader(*arrived.lock());
            }
            Ok(encode(&wire::streamed(answer)))
        });
        let last = futures_util::stream::once(refusal).filter_map(|refused| std::future::ready(refused.ok().map(Err)));
        answers.chain(last).boxed()
    }

    fn admitted(&self, bytes: &[u8]) -> Result<AppendEntriesRequest<TypeConfig>, ServeError> {
        self.check_takes_part()?;
        let request = decode(bytes)?;
        admission::append(&request, &self.local())?;
        Ok(request)
    }

    /// Installs a received snapshot.
    pub async fn serve_snapshot(&self, head: &[u8], data: Bytes) -> Result<Bytes, ServeError> {
        self.check_takes_part()?;
        let head: SnapshotHead = decode(head)?;
        let data = ImageBytes(data);
        let checked = data.clone();
        // A snapshot can be as large as 1 GiB, so it must not be decoded on a thread that answers heartbeats.
        let decoded = transport::machine::blocking(move || checked.decode().map(|image| image.batch_no))
            .await
            .map_err(stopped)?;
        let batch_no = decoded.map_err(|e| ServeError::Malformed(e.to_string()))?;
        admission::snapshot(&head, batch_no, &self.local())?;
        let SnapshotHead { vote, meta } = head;
        let snapshot = Snapshot { meta, snapshot: data };
        let answer = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        metrics::counter!(crate::metrics::SNAPSHOTS_INSTALLED).increment(1);
        Ok(encode(&answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_that_has_copied_only_the_first_voters_accepts_a_leader_whose_disk_was_replaced() {
        let voter = |id, disk| VoterId { id, directory: uuid::Uuid::from_u128(disk) };
        let (first, leader) = ([voter(1, 1), voter(2, 2), voter(3, 3)], voter(1, 11));
        assert_eq!(check_directory(&first, voter(2, 22), leader), Ok(()));
        assert!(check_directory(&first, voter(2, 2), leader).is_err());
    }
}
