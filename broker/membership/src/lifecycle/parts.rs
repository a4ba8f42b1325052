//! What the lifecycle task, its requests and its heartbeat streams share.

use log::data_dir::DataDir;
use log::resource_usage::ResourceUsage;
use protocol::error::ApiError;
use protocol::ids::{BrokerEpoch, BrokerId};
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
