//! Reads batches from the backup for a replica that is damaged. The replica's log checks that they are the ones it had.

use archive::{Moment, Part, Topics, Unreadable, Wanted};
use futures_util::StreamExt;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use std::ops::Range;

use crate::parts::Backups;

impl Backups {
    /// The batches with these offsets in the newest complete cut, up to about `bytes`. Damage is an error only if it leaves none.
    pub async fn stored_batches(
        &self,
        at: TopicPartition,
        (offsets, bytes): (Range<u64>, usize),
    ) -> Result<Vec<u8>, ApiError> {
        let image = self.parts.context.images.load();
        let absent = || ApiError::new(ErrorCode::NotInBackup, "no backup has the partition");
        let backup = image.backup.backup.clone().ok_or_else(absent)?;
        let topic = image.topics.get(at.topic).filter(|topic| image.is_backed_up(topic)).ok_or_else(absent)?;
        let topics = Topics::Named(vec![topic.name.clone()]);
        let (wanted, backups) =
            (Wanted { moment: Moment::Latest, topics, groups: false, inexact: false }, self.clone());
        self.off_shard(async move {
            let archive = backups.archive(&backup).await?;
            // The caller compares the batches with its own, so another cluster's do no harm.
            let mut chosen = archive.choose_even_disputed(&wanted).await?;
            let span = chosen.spans.get_mut(&at).ok_or_else(absent)?;
            *span = offsets.start..offsets.end.min(span.end);
            let (mut parts, mut batches) = (archive.records(&chosen, &[(at, 0)].into(), true), Vec::new());
            let mut damage = None;
            while batches.len() < bytes
                && let Some(part) = parts.next().await.transpose()?
            {
                match part {
                    Part::Piece(piece) => batches.extend_from_slice(&piece.batches),
                    Part::Skipped { cause, .. } => {
                        let Unreadable { error, suspect } = *cause;
                        backups.note_damage(&backup.store, backup.history, suspect);
                        damage = Some(ApiError::from(error));
                    }
                }
            }
            match damage {
                Some(error) if batches.is_empty() => Err(error),
                _ => Ok(batches),
            }
        })
        .await
    }
}
