//! Values that need a scan of the whole image, which takes long in a large cluster. Each is computed once for an image, outside the threads
//! that serve requests, and shared by all callers.

use crate::feed::Feed;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The last result of one computation, with batch number and chain hash of its image.
#[derive(Default)]
pub(crate) struct CachedScan<T>(Mutex<Option<((BatchNo, u64), T)>>);

impl<T: Clone + Send + 'static> CachedScan<T> {
    /// The committed image and its value.
    ///
    /// # Errors
    /// `ShuttingDown` when the process ends meanwhile.
    pub(crate) async fn of(
        &self,
        feed: &Feed,
        compute: fn(&MetadataImage) -> T,
    ) -> Result<(Arc<MetadataImage>, T), ApiError> {
        let mut last = self.0.lock().await;
        // Read while the lock is held, so that callers that waited for it find the value of the same image.
        let image = feed.image();
        let which = (image.batch_no, image.chain_hash);
        if let Some((known, value)) = &*last
            && *known == which
        {
            return Ok((image, value.clone()));
        }
        let value = scan_off_thread(Arc::clone(&image), compute).await?;
        *last = Some((which, value.clone()));
        Ok((image, value))
    }

    /// The value of the image after batch `oldest`, which must be committed, or of a later one. However often the image changes, a caller
    /// waits for at most two scans.
    ///
    /// # Errors
    /// `ShuttingDown` when the process ends meanwhile.
    pub(crate) async fn at_least(
        &self,
        feed: &Feed,
        oldest: BatchNo,
        compute: fn(&MetadataImage) -> T,
    ) -> Result<T, ApiError> {
        let mut last = self.0.lock().await;
        if let Some(((known, _), value)) = &*last
            && *known >= oldest
        {
            return Ok(value.clone());
        }
        let image = feed.image();
        let which = (image.batch_no, image.chain_hash);
        let value = scan_off_thread(image, compute).await?;
        *last = Some((which, value.clone()));
        Ok(value)
    }
}

async fn scan_off_thread<T: Send + 'static>(
    image: Arc<MetadataImage>,
    compute: fn(&MetadataImage) -> T,
) -> Result<T, ApiError> {
    let value = transport::machine::blocking(move || compute(&image)).await;
    value.map_err(|e| ApiError::new(ErrorCode::ShuttingDown, e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::sync::atomic::{AtomicU64, Ordering};

    static SCANS: AtomicU64 = AtomicU64::new(0);

    fn scan(image: &MetadataImage) -> u64 {
        SCANS.fetch_add(1, Ordering::SeqCst);
        image.batch_no.0
    }

    #[tokio::test]
    async fn an_image_is_scanned_once_for_all_callers() {
        let (feed, derived) = (Feed::default(), CachedScan::default());
        let asked = futures_util::future::join_all((0..50).map(|_| derived.of(&feed, scan))).await;
        assert!(asked.into_iter().all(|answer| answer.is_ok_and(|(image, value)| value == image.batch_no.0)));
        assert_eq!(SCANS.load(Ordering::SeqCst), 1);
        let next = MetadataImage { batch_no: BatchNo(1), chain_hash: 1, ..MetadataImage::default() };
        feed.publish(next, Bytes::new());
        let (image, value) = derived.of(&feed, scan).await.expect("it is running");
        assert_eq!((image.batch_no.0, value, SCANS.load(Ordering::SeqCst)), (1, 1, 2), "the value of the new image");
        derived.of(&feed, scan).await.expect("it is running");
        assert_eq!(SCANS.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_value_that_is_new_enough_is_shared_although_the_image_has_changed() {
        let (feed, derived) = (Feed::default(), CachedScan::default());
        let publish = |number| {
            feed.publish(MetadataImage { batch_no: BatchNo(number), ..MetadataImage::default() }, Bytes::new());
        };
        let at_least = |oldest| derived.at_least(&feed, BatchNo(oldest), |image| image.batch_no.0);
        publish(1);
        assert_eq!(at_least(1).await.expect("it is running"), 1);
        publish(2);
        publish(3);
        assert_eq!(at_least(1).await.expect("it is running"), 1);
        assert_eq!(at_least(2).await.expect("it is running"), 3, "the newest image serves all who are waiting");
    }
}
