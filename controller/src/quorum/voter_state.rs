//! Whether this disk may vote. A first voter keeps its stage (see `stage`) in a file, and reports a stage to others
//! only once it is durable.

use super::halt::Halt;
use super::stage::Stage;
use crate::limits::DISK_CHECK;
use log::storage::Storage;
use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Name of the file in the Raft directory.
const FILE: &str = "stage";

/// What this disk may do in the quorum.
#[derive(Debug)]
pub(super) struct VoterState {
    file: StateFile,
    stage: Mutex<Stage>,
    /// Whether this is one of the voters that form the cluster. A controller that joins later may take part at once,
    /// because its vote counts only after the others have added it.
    is_first: bool,
    /// Cancelled if this voter is blank and finds that the cluster is already running, so its disk must have been
    /// wiped.
    pub(super) wiped: CancellationToken,
}

impl VoterState {
    /// Reads the stage. `has_state` is true if the directory has a vote, log entries or a snapshot. The disk has then
    /// already taken part in Raft, possibly under a release that stored no stage.
    pub(super) fn open(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        is_first: bool,
        has_state: bool,
    ) -> Result<Self, LogError> {
        let file = StateFile::new(Arc::clone(storage), dir.join(FILE));
        let saved = match file.load()?.as_deref() {
            None => Stage::Blank,
            Some(b"forming") => Stage::Forming,
            Some(b"voting") => Stage::Voting,
            Some(other) => {
                return Err(Damage::new(file.path(), 0, format!("{other:?} is not a valid stage of a voter")).into());
            }
        };
        let stage = if has_state && is_first { Stage::Voting } else { saved };
        Ok(Self { file, stage: Mutex::new(stage), is_first, wiped: CancellationToken::new() })
    }

    pub(super) fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    /// Whether this disk is known to hold everything that this voter has acknowledged.
    pub(super) fn takes_part(&self) -> bool {
        !self.is_first || self.stage() == Stage::Voting
    }

    /// Moves on to `stage`, which is durable on return. A full disk is waited out. Returns false if the stage could not be
    /// saved; any other disk error also halts the controller.
    pub(super) async fn reach(self: &Arc<Self>, stage: Stage, halt: &Halt) -> bool {
        let mut has_warned = false;
        loop {
            let state = Arc::clone(self);
            match transport::machine::blocking(move || state.save(stage)).await {
                Ok(Ok(())) => return true,
                Ok(Err(error)) if error.shortage().is_some() => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(%error, "this controller cannot vote until its disk has room");
                    }
                }
                Ok(Err(error)) => {
                    halt.now(&error);
                    return false;
                }
                Err(_) => return false,
            }
            tokio::time::sleep(DISK_CHECK).await;
        }
    }

    fn save(&self, stage: Stage) -> Result<(), LogError> {
        let text: &[u8] = match stage {
            Stage::Blank => return Ok(()),
            Stage::Forming => b"forming",
            Stage::Voting => b"voting",
        };
        self.file.store(text)?;
        *self.stage.lock() = stage;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::create_dir_durably;
    use log::storage::memory::MemStorage;

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_delays_a_stage_and_does_not_halt_the_controller() {
        let (disk, dir) = (MemStorage::new(), Path::new("/raft"));
        let storage: Arc<dyn Storage> = Arc::new(disk.clone());
        create_dir_durably(&*storage, dir).expect("there is room");
        let open = || Arc::new(VoterState::open(&storage, dir, true, false).expect("it is readable"));
        let (state, halt) = (open(), Halt::recording(|reason| panic!("halted: {reason}")));
        disk.set_capacity(Some(disk.used()));
        let mut reaching = std::pin::pin!(state.reach(Stage::Voting, &halt));
        assert!(tokio::time::timeout(3 * DISK_CHECK, &mut reaching).await.is_err(), "it waits");
        assert!(!state.takes_part());
        disk.set_capacity(None);
        assert!(reaching.await);
        assert_eq!(open().stage(), Stage::Voting);
    }
}
