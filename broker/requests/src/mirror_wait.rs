//! Lets a mirror copy records before a client deletes them. A busy mirror is always a little behind, and Kafka Streams deletes
//! what it has just read. A mirror whose source starts after its own end has to set its whole log aside.
//!
//! The wait is short, and is skipped for a mirror that is away, so that a lost region never keeps anybody from freeing a disk.

use protocol::ids::{LinkId, Millis, TopicId};
use protocol::metadata::image::MetadataImage;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use crate::limits::{MIRROR_POLL_MS, MIRROR_WAIT_MS_MAX};
use broker_engine::time::lease_cell::LeaseCell;

/// The link whose mirror copies this topic, if it has confirmed a cut lately.
pub(crate) fn copying(image: &MetadataImage, lease: &LeaseCell, topic: TopicId, now: Millis) -> Option<LinkId> {
    let link = image.links.of_topic(topic).filter(|link| link.is_mirrored && link.state.takes_writes())?;
    let confirmed_at = lease.topic_permit(link.id, topic)?.confirmed_at?;
    (now < confirmed_at + MIRROR_WAIT_MS_MAX).then_some(link.id)
}

/// Waits until the mirror has everything that was committed to the topic at `since`, for at most half of the request's time.
pub(crate) async fn until_copied(lease: &LeaseCell, link: LinkId, topic: TopicId, since: Millis, patience_ms: Millis) {
    let copied = async {
        while lease.topic_permit(link, topic).and_then(|permit| permit.confirmed_at).is_some_and(|at| at <= since) {
            sleep(Duration::from_millis(MIRROR_POLL_MS)).await;
        }
    };
    timeout(Duration::from_millis(MIRROR_WAIT_MS_MAX.min(patience_ms / 2)), copied).await.ok();
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::links::Permit;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_deletion_waits_for_a_cut_that_was_made_after_it_but_not_for_long() {
        let (lease, link) = (LeaseCell::default(), LinkId::default());
        let waited_ms = async |confirmed_at, patience_ms| {
            lease.set_permit(link, Some(Permit { turn: 1, confirmed_at: Some(confirmed_at) }.into()));
            let began = Instant::now();
            until_copied(&lease, link, TopicId::default(), 100, patience_ms).await;
            began.elapsed().as_millis()
        };
        assert_eq!(waited_ms(101, 60_000).await, 0);
        assert_eq!(waited_ms(100, 60_000).await, u128::from(MIRROR_WAIT_MS_MAX));
        assert_eq!(waited_ms(100, 2_000).await, 1_000);
    }
}
