//! What the lifecycle task, its requests and its heartbeat streams share.

use log::data_dir::DataDir;
use log::resource_usage::ResourceUsage;
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Endpoint, NamedListener};
use protocol::rpc::pb::lifecycle::v1 as wire;
use protocol::timers::Timers;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::rejoining::Rejoining;
use super::state::{HeartbeatAnswer, Input, Phase};
use crate::handles::Handles;
use broker_engine::disk::restart_state::RestartState;
use broker_engine::fatal::Halt;

#[derive(Debug)]
pub(super) enum Event {
    Input(Input),
    /// A controller has answered a heartbeat, and names what it finds wrong with this broker.
    Answer(HeartbeatAnswer, Vec<String>),
    /// The answer to a registration, and the previous epoch that it claimed.
    Registered(Result<(wire::RegisterResponse, BrokerEpoch), ApiError>),
    EpochStored(BrokerEpoch),
}

/// What this process says about itself when it registers.
#[derive(Debug, Clone)]
pub struct Registrant {
    pub me: BrokerId,
    /// Differs for every process.
    pub process_id: Uuid,
    pub internal: Endpoint,
    pub client: Endpoint,
    /// The additional, named client listeners.
    pub listeners: Vec<NamedListener>,
    /// `region/dc/rack`
    pub locality: String,
    pub directory: Uuid,
    /// The metadata that an earlier process has left on this disk.
    pub stored: Option<HistoryPoint>,
}

/// The last batch of an image. Its chain hash stands for all batches up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryPoint {
    incarnation: u64,
    pub(super) batch_no: BatchNo,
    pub(super) chain_hash: u64,
    /// Of the controller that wrote the batch. None below `metadata.version` 9.
    pub(super) tenure_id: Option<u64>,
}

impl HistoryPoint {
    pub fn of(image: &MetadataImage) -> Self {
        Self {
            incarnation: image.cluster.incarnation,
            batch_no: image.batch_no,
            chain_hash: image.chain_hash,
            tenure_id: image.backup.tenure_of(image.batch_no),
        }
    }
}

impl Registrant {
    /// The batch that the controllers must have if this broker is to join them. `image` has come from them, so only the disk can show
    /// that they have lost changes. A new incarnation is allowed to lack some.
    pub(super) fn known_history(&self, image: &MetadataImage) -> HistoryPoint {
        let current = HistoryPoint::of(image);
        self.stored.filter(|stored| stored.incarnation == current.incarnation).unwrap_or(current)
    }

    /// Whether the controllers have what an earlier process had applied. Without a copy, [`Self::known_history`] is only their own image.
    pub(super) fn is_confirmed_by(&self, answer: &wire::RegisterResponse) -> bool {
        answer.shutdown_confirmed || (answer.history_confirmed && self.stored.is_some())
    }

    /// Whether nothing proves that the controllers know all that has happened to the logs on disk. What a new incarnation may have lost is
    /// in its `image`.
    pub(super) fn lacks_proof(&self, image: &MetadataImage, is_confirmed: bool) -> bool {
        !is_confirmed && self.stored.is_none_or(|stored| stored.incarnation == image.cluster.incarnation)
    }
}

pub struct LifecycleParts {
    pub registrant: Registrant,
    pub timers: Timers,
    pub handles: Handles,
    pub data: Arc<DataDir>,
    pub restart_state: Arc<RestartState>,
    /// Makes the metadata feed follow another controller.
    pub change_source: Arc<Notify>,
    /// The broker epoch, once it is durable.
    pub registered: watch::Sender<Option<BrokerEpoch>>,
    /// How far the broker has come, for `/readyz`.
    pub phase: watch::Sender<Phase>,
    /// What the active controller finds wrong with this broker, for `/readyz`.
    pub findings: watch::Sender<Vec<String>>,
    /// Updated for each heartbeat. A broker that restarts itself passes it on.
    pub rejoining: watch::Sender<Rejoining>,
    pub resource_usage: Arc<ResourceUsage>,
    pub halt: Halt,
}
