//! The thread that raises the disk's counter, and hands it to the heartbeats. A slow disk therefore never delays one.

use log::storage::Storage;
use protocol::ids::{BrokerEpoch, BrokerId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use transport::machine::{SpawnError, Worker};

use super::StartError;
use broker_engine::disk::counter::DiskCounter;
use broker_engine::limits::DISK_COUNTER_STEP_MS;
use broker_membership::handles::Handles;

/// The thread ends with `handles.stop`. `storage` must not draw on the disk's reserve.
pub(super) fn start(
    handles: &Handles,
    me: BrokerId,
    storage: Arc<dyn Storage>,
    registered: watch::Receiver<Option<BrokerEpoch>>,
) -> Result<Worker, StartError> {
    let (images, vitals, stop) = (handles.images.clone(), handles.vitals.clone(), handles.stop.clone());
    let mut counter = DiskCounter::load(storage, &handles.data_dir)?;
    vitals.set_disk_counter(counter.value());
    let running = async move {
        let mut is_failing = false;
        while stop.run_until_cancelled(sleep(Duration::from_millis(DISK_COUNTER_STEP_MS))).await.is_some() {
            let (broker, epoch) = (images.load().brokers.get(me).cloned(), *registered.borrow());
            let stored = counter.step(broker.as_ref(), epoch);
            match &stored {
                Ok(()) => vitals.set_disk_counter(counter.value()),
                Err(_) if is_failing => {}
                Err(error) => tracing::warn!(%error, "the disk's counter cannot be raised"),
            }
            is_failing = stored.is_err();
        }
    };
    Ok(Worker::start("disk-counter", move || Ok::<_, SpawnError>(running))?)
}
