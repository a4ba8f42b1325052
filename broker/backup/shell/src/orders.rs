//! Requests between brokers: how they are sent, and what a broker does for them.
//!
//! A request must be for the running backup. Its sender's term is not checked, because a former archivist's requests do no harm.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{BatchNo, BrokerId, TopicPartition};
use protocol::metadata::backup::Backup;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::backup::history_id;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{
    BrokerRequest, BrokerResponse, CheckStore, Seal, Sealed, StoreChecked, Upload, Uploaded,
};
use transport::channel::backup_nodes_client;

use crate::limits::{BROKER_PATIENCE_MS, CUT_PATIENCE_MS, UPLOAD_PATIENCE_MS};
use crate::parts::{Backups, Parts};
use archive::{Archive, check_conditional_writes};
use backup::{Leader, Logs, Tuning};
use broker_engine::limits::DISK_FLOOR_BYTES;
use broker_links::within;
use broker_requests::{backup_partitions, cuts};

impl Logs for Parts {
    fn extract(
        &self,
        requests: Vec<ExtractRequest>,
        room_bytes: usize,
    ) -> BoxFuture<'_, Vec<Result<Extract, ApiError>>> {
        Box::pin(backup_partitions::extract(&self.context, requests, room_bytes))
    }
}

impl Backups {
    /// Asks a broker, which may be this one, and waits for a limited time.
    pub(crate) async fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let patience_ms = match &request.request {
            Some(Request::Cut(_)) => CUT_PATIENCE_MS,
            Some(Request::Upload(_)) => UPLOAD_PATIENCE_MS,
            _ => BROKER_PATIENCE_MS,
        };
        if to == self.parts.me {
            return within(patience_ms, &format!("broker {to}"), self.handle_request(request)).await;
        }
        let call = |channel| async move { backup_nodes_client(channel).ask_broker(request).await };
        self.parts.transactions.peers.call(to, patience_ms, call).await
    }

    /// Has every running broker check a store. The error names the first one that cannot use it.
    pub(crate) async fn check_brokers(&self, image: &MetadataImage, check: CheckStore) -> Result<(), ApiError> {
        let request = BrokerRequest { request: Some(Request::CheckStore(check)), ..Default::default() };
        let brokers: Vec<_> =
            image.brokers.iter().filter(|broker| !broker.is_fenced()).map(|broker| broker.id).collect();
        let asks: Vec<_> = brokers.iter().map(|to| self.ask_broker(*to, request.clone())).collect();
        for (broker, answer) in brokers.iter().copied().zip(join_all(asks).await) {
            answer.map_err(|error| match error.code {
                ErrorCode::NotInBackup => {
                    let text = format!(
                        "broker {broker} does not see what broker {} has written to the store: all brokers need the same bucket, \
                         or a directory that they share",
                        self.parts.me
                    );
                    ApiError::new(ErrorCode::StoreRefused, text)
                }
                _ => ApiError { message: format!("broker {broker}: {}", error.message), ..error },
            })?;
        }
        Ok(())
    }

    pub fn handle_request(&self, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        // Boxed, so that it is compiled once.
        Box::pin(self.handle_request_unboxed(request))
    }

    async fn handle_request_unboxed(&self, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        let Parts { context, groups, transactions, links, .. } = &*self.parts;
        let image = links.image_from(BatchNo(request.batch_no)).await?;
        let unknown = || ApiError::new(ErrorCode::InvalidRequest, "this broker does not know the archivist's request");
        let mut response = BrokerResponse::default();
        match request.request.ok_or_else(unknown)? {
            Request::Cut(step) => response.cut = Some(cuts::answer(context, groups, transactions, step).await?),
            Request::Upload(order) => {
                let uploading = self.clone().upload(running(&image, &request.history)?, order);
                response.uploaded = Some(self.off_shard(uploading).await?);
            }
            Request::Seal(order) => {
                let backup = running(&image, &request.history)?;
                response.sealed = Some(self.await_seal(backup, order).await?);
            }
            Request::Keep(keep) => {
                running(&image, &request.history)?;
                backup_partitions::keep(context, &keep).await?;
            }
            Request::CheckStore(check) => {
                let checking = self.clone().check_store(check);
                response.store_checked = Some(self.off_shard(checking).await?);
            }
            Request::ReportDamage(report) => {
                running(&image, &request.history)?;
                self.take_damage_here(report).await?;
            }
            other => return self.handle_restore_request(other).await,
        }
        Ok(response)
    }

    fn leader<'a>(&'a self, archive: &'a Archive) -> Leader<'a> {
        let throttle = &self.writing.throttle;
        throttle.set_rate(self.parts.context.images.load().backup_settings().upload_bytes_per_second);
        let tuning = Tuning { pack_bytes: transport::memory::share(backup::limits::PACK_BYTES), ..Tuning::default() };
        Leader { archive, logs: &*self.parts, throttle, tuning }
    }

    async fn upload(self, backup: Backup, order: Upload) -> Result<Uploaded, ApiError> {
        let _turn = self.writing.upload_turn.acquire().await.expect("the semaphore is never closed");
        let archive = self.archive(&backup).await?;
        Ok(backup::upload(self.leader(&archive), order).await)
    }

    async fn seal(self, backup: Backup, order: Seal) -> Result<Sealed, ApiError> {
        let _turn = self.writing.seal_turns.acquire().await.expect("the semaphore is never closed");
        let archive = self.archive(&backup).await?;
        backup::seal(self.leader(&archive), order).await
    }

    async fn await_seal(&self, backup: Backup, order: Seal) -> Result<Sealed, ApiError> {
        let at = TopicPartition { topic: topic_id(&order.topic_id)?, partition: order.partition };
        let (this, sealing) = (self.clone(), self.clone().seal(backup, order.clone()));
        self.writing.seals.ask(at, &order, async move { this.off_shard(sealing).await }.boxed()).await
    }

    /// Without a history, it checks only the store itself.
    async fn check_store(self, check: CheckStore) -> Result<StoreChecked, ApiError> {
        let opened = self.open_store(&check.store, true).await?;
        if check.writes {
            check_conditional_writes(&*opened.store, &*self.host).await?;
        }
        if !check.history.is_empty() {
            Archive::open(opened.store, opened.keys, self.host.clone(), history_id(&check.history)?).await?;
        }
        // Below twice the floor, a disk counts as short of room.
        let free_bytes = self.parts.disk.space().map_or(0, |(free, _)| free.saturating_sub(2 * DISK_FLOOR_BYTES));
        Ok(StoreChecked { free_bytes })
    }
}

/// The running backup, if it has this history.
fn running(image: &MetadataImage, history: &[u8]) -> Result<Backup, ApiError> {
    let history = history_id(history)?;
    let backup = image.backup.running().filter(|backup| backup.history == history).cloned();
    backup.ok_or_else(|| ApiError::bad(ErrorCode::WrongBackupState, "history", history, "that of the running backup"))
}
