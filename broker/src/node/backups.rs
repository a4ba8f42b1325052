//! Starts a broker's part in backup and restore: its stores, the thread that moves records, and the thread of the archivist.

use protocol::ids::BrokerEpoch;
use tokio::sync::watch;
use transport::machine::{SpawnError, Worker};

use crate::config::Config;
use broker_backup::{Backups, Parts};
use broker_membership::handles::Handles;
use store::Stores;

/// Both threads end with `handles.stop`, and so does the task that reads the stores again when they change.
pub(super) fn start(
    config: &Config,
    handles: &Handles,
    below: &broker_kafka::Service,
    registered: watch::Receiver<Option<BrokerEpoch>>,
) -> Result<(Backups, [Worker; 2]), SpawnError> {
    let stores = Stores::new(config.stores.clone(), config.source.clone());
    tokio::spawn(handles.stop.clone().run_until_cancelled_owned(stores.clone().watch()));
    let parts = Parts {
        me: below.me,
        registered,
        context: below.context.clone(),
        admin: below.admin.clone(),
        groups: below.groups.clone(),
        transactions: below.transactions.clone(),
        disk: handles.disk.clone(),
        links: below.links.clone(),
        stores,
    };
    broker_backup::start(parts, handles.backup.clone(), handles.stop.clone())
}
