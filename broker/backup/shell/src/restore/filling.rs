//! Fills the partitions of a restore that this broker leads, and begins again when they or the store's settings change.

use std::future::pending;
use std::time::Duration;
use tokio::time::sleep;

use super::leaders::Leaders;
use crate::limits::{RESTORE_IMAGE_PAUSE_MS, RESTORE_STORE_RETRY_MS};
use crate::parts::Backups;
use restore::Share;

impl Backups {
    pub(super) async fn fill_restores(&self) {
        let mut settings = self.parts.stores.changes();
        loop {
            let share = self.restore_share();
            tokio::select! {
                biased;
                () = self.other_share(&share) => {}
                Ok(()) = settings.changed() => {}
                () = self.fill_share(share.as_ref()) => {}
            }
        }
    }

    fn restore_share(&self) -> Option<Share> {
        Share::of(&self.parts.context.images.load(), self.parts.me)
    }

    async fn other_share(&self, share: &Option<Share>) {
        let mut applied = self.parts.context.images.subscribe();
        while self.restore_share() == *share {
            if applied.changed().await.is_err() {
                return pending().await;
            }
            if share.is_some() {
                sleep(Duration::from_millis(RESTORE_IMAGE_PAUSE_MS)).await;
            }
        }
    }

    /// Never ends.
    async fn fill_share(&self, share: Option<&Share>) {
        let notes = &self.restores.notes;
        let Some(share) = share else {
            notes.clear();
            return pending().await;
        };
        let source = loop {
            match self.source(&share.restore.store, false).await {
                Ok(source) => break source,
                Err(error) => notes.fail(share.restore.id, error),
            }
            sleep(Duration::from_millis(RESTORE_STORE_RETRY_MS)).await;
        };
        let leaders = Leaders::start(self.parts.context.clone());
        let on_damage = |suspect| self.note_damage(&share.restore.store, share.restore.history, suspect);
        restore::fill(&source, &leaders, share, notes, &on_damage).await;
        drop(leaders);
        pending().await
    }
}
