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
        let scanned = Arc::clone(&image);
        let value = transport::machine::blocking(move || compute(&scanned)).await;
        let value = value.map_err(|e| ApiError::new(ErrorCode::ShuttingDown, e.to_string()))?;
        *last = Some((which, value.clone()));
        Ok((image, value))
    }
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
}
