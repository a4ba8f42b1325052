//! The first phase of startup: opens the data directory and everything in it. It consumes nothing that the restart
//! proof depends on, so a start that fails at any step does not weaken the next one's proof (docs/design.md,
//! "Restarts").

use log::data_dir::{DataDir, Expected, Role};
use log::registry::Registry;
use log::storage::Storage;
use log::storage::reserve::{Reserve, ReservedStorage};
use log::{JournalConfig, LogError, SparesConfig};
use protocol::ids::TopicPartition;
use protocol::metadata::broker_copy::BrokerCopy;
use protocol::metadata::features::Feature;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{StartError, metadata_copy};
use crate::config::Config;
use broker_engine::disk::checkpoints::{Checkpoints, NoCheckpoints, SledCheckpoints};
use broker_engine::disk::recovery::{read_restart_state, recover_keeping};
use broker_engine::disk::restart_state::RestartState;
use broker_engine::disk::room::DiskRoom;
use broker_engine::limits::{DISK_RESERVE_BYTES, RECOVERY_THREADS};
use broker_engine::partition::Opened;
use broker_membership::succession::Announced;

pub(super) struct OpenedStorage {
    pub(super) data: Arc<DataDir>,
    pub(super) registry: Registry,
    pub(super) recovered: BTreeMap<TopicPartition, Opened>,
    pub(super) restart_state: Arc<RestartState>,
    pub(super) disk: Arc<DiskRoom>,
    pub(super) checkpoints: Box<dyn Checkpoints>,
    pub(super) announced: Announced,
    pub(super) metadata: Option<BrokerCopy>,
}

impl OpenedStorage {
    pub(super) fn open(config: &Config, storage: Arc<dyn Storage>) -> Result<Self, StartError> {
        let expected = Expected { cluster_id: None, node_id: config.node_id.0, role: Role::Broker };
        let reserve = Reserve::new(storage.clone(), config.data_dir.join("reserve"), DISK_RESERVE_BYTES);
        if let Err(error) = reserve.adopt() {
            tracing::warn!(%error, "the reserve that an earlier process kept cannot be used");
        }
        let storage = Arc::new(ReservedStorage::new(storage, reserve.clone()));
        let data = DataDir::open(storage, &config.data_dir, &expected)?;
        let data = match sizes_of_a_test(config) {
            Some((Some(journal), spares)) => data.with_journal(journal).with_spares(spares),
            Some((None, spares)) => data.with_spares(spares),
            None => data,
        };
        let mut restart_state = read_restart_state(&data)?;
        let checkpoints = open_checkpoints(&data, &reserve, &restart_state)?;
        let mut registry = Registry::open(data.storage(), &data.registry_dir())?;
        let threads = if transport::machine::simulated().is_some() { 1 } else { RECOVERY_THREADS };
        let mut recovered = recover_keeping(&data, &mut registry, &*checkpoints, threads)?;
        let metadata = metadata_copy::load(&data);
        let can_release = metadata.as_ref().is_some_and(|copy| copy.image.cluster.allows(Feature::DamagedReplicas));
        // If no repair came, a proved replica that the controllers cannot release would have to stop the broker.
        if recovered.waits_for_repair() && !can_release {
            if let Some(copy) = &metadata {
                recovered.rebuild_only_copies(&copy.image)?;
            }
            recovered.set_aside_waiting(&data, &mut registry)?;
        }
        restart_state.found = recovered.found;
        let announced = Announced::load(&data)?;
        tracing::info!(
            partitions = recovered.partitions.len(),
            clean = restart_state.clean.is_some(),
            same_boot = restart_state.same_boot,
            "data directory opened"
        );
        Ok(Self {
            data: Arc::new(data),
            registry,
            recovered: recovered.partitions,
            restart_state: Arc::new(restart_state),
            disk: DiskRoom::new(reserve),
            checkpoints,
            announced,
            metadata,
        })
    }
}

/// Journal and spare-segment sizes for tests. With few partitions and little load neither would ever be used, so every
/// second broker sends every flush through a small journal, and all brokers reuse even the smallest segments.
fn sizes_of_a_test(config: &Config) -> Option<(Option<JournalConfig>, SparesConfig)> {
    let is_test = transport::machine::simulated().is_some() || config.power_loss;
    let journal = JournalConfig { file_bytes: 256 * 1024, least_jobs: 1, ..JournalConfig::default() };
    let journal = (config.node_id.0 % 2 == 1).then_some(journal);
    is_test.then_some((journal, SparesConfig { least_bytes: 1, ..SparesConfig::default() }))
}

fn open_checkpoints(data: &DataDir, reserve: &Reserve, last: &RestartState) -> Result<Box<dyn Checkpoints>, LogError> {
    // The database would use real files.
    if transport::machine::simulated().is_some() {
        return Ok(Box::new(NoCheckpoints));
    }
    let path = data.cache_dir().join("checkpoints");
    let opened = match last.same_boot || last.clean.is_some() {
        true => SledCheckpoints::open(&path),
        false => SledCheckpoints::open_keeping(&path, reserve).map_err(LogError::room("open", &path, 0))?,
    };
    match opened {
        Some(checkpoints) => Ok(Box::new(checkpoints)),
        None => {
            tracing::warn!(path = %path.display(), "no checkpoints: high watermarks will be learned from the ISR");
            Ok(Box::new(NoCheckpoints))
        }
    }
}
