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

use super::state::{HeartbeatAnswer, Input, Phase};
use crate::fatal::Halt;
use crate::handles::Handles;
use crate::restart_state::RestartState;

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
pub(crate) struct Registrant {
    pub(crate) me: BrokerId,
    /// Differs for every process.
    pub(crate) process_id: Uuid,
    pub(crate) internal: Endpoint,
    pub(crate) client: Endpoint,
    /// Others for applications.
    pub(crate) listeners: Vec<NamedListener>,
    /// `region/dc/rack`
    pub(crate) locality: String,
    pub(crate) directory: Uuid,
}

pub(crate) struct LifecycleParts {
    pub(crate) registrant: Registrant,
    pub(crate) timers: Timers,
    pub(crate) handles: Handles,
    pub(crate) data: Arc<DataDir>,
    pub(crate) restart_state: Arc<RestartState>,
    /// Makes the metadata feed follow another controller.
    pub(crate) change_source: Arc<Notify>,
    /// The broker epoch, once it is durable.
    pub(crate) registered: watch::Sender<Option<BrokerEpoch>>,
    /// How far the broker has come, for `/readyz`.
    pub(crate) phase: watch::Sender<Phase>,
    /// What the active controller finds wrong with this broker, for `/readyz`.
    pub(crate) findings: watch::Sender<Vec<String>>,
    pub(crate) resource_usage: Arc<ResourceUsage>,
    pub(crate) halt: Halt,
}
