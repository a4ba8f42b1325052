//! Brokers in the image: registrations, fencing, and restarts that are still to be proved. Heartbeats are not here: controllers keep them
//! in memory.

pub use super::record::BrokerView;
use super::record::{BrokerRegistered, Endpoint, ListenersAnnounced, NamedListener};
use crate::ids::{BrokerEpoch, BrokerId};
use crate::locality::Locality;
use rpds::RedBlackTreeMapSync;
use uuid::Uuid;

/// Whether a broker takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub enum BrokerState {
    /// It may not lead or be in an ISR.
    Fenced,
    Active,
    /// It still serves, but joins no ISR and leads nothing new. Its leaderships move away.
    ShuttingDown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Broker {
    pub id: BrokerId,
    /// Its current registration.
    pub epoch: BrokerEpoch,
    /// Identifies the registered process.
    pub process_id: Uuid,
    /// Listener for nodes.
    pub internal: Endpoint,
    /// Listener for applications.
    pub client: Endpoint,
    pub locality: Locality,
    /// Uuids of its data directories.
    pub directories: Vec<Uuid>,
    /// Lowest `metadata.version` that it supports.
    pub min_metadata_version: u16,
    /// Highest `metadata.version` that it supports.
    pub max_metadata_version: u16,
    pub state: BrokerState,
    /// Whether it was taken out of every ISR and ELR whose records it could not prove to have. Before that it is never unfenced.
    pub proved: bool,
    /// Whether this registration may send a restart proof.
    pub proof_admissible: bool,
    /// The registration under which it was last unfenced. None: never.
    pub last_unfenced_epoch: Option<BrokerEpoch>,
    /// Its other listeners for applications. Snapshots have them as facts of their own.
    #[cfg_attr(feature = "testing", serde(skip))]
    pub listeners: Vec<NamedListener>,
}

impl Broker {
    /// Where applications reach it that use the listener of this name. None: the one without a name.
    pub fn endpoint(&self, listener: Option<&str>) -> Option<&Endpoint> {
        let Some(name) = listener else { return Some(&self.client) };
        self.listeners.iter().find(|listener| listener.name == name).map(|listener| &listener.endpoint)
    }

    /// Whether it may become a leader or join an ISR.
    pub fn is_active(&self) -> bool {
        self.state == BrokerState::Active
    }

    pub fn is_fenced(&self) -> bool {
        self.state == BrokerState::Fenced
    }
}

/// All brokers that ever registered and were not removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BrokersImage {
    pub(super) brokers: RedBlackTreeMapSync<BrokerId, Broker>,
}

impl BrokersImage {
    pub fn get(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id)
    }

    /// The view that a new registration of this broker has to be based on.
    pub fn view(&self, id: BrokerId) -> BrokerView {
        let known = self.get(id);
        BrokerView { registered: known.map(|b| b.epoch), last_unfenced: known.and_then(|b| b.last_unfenced_epoch) }
    }

    /// All, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values()
    }

    /// Whether the broker exists and is active.
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.get(id).is_some_and(Broker::is_active)
    }

    pub(super) fn register(&mut self, fact: &BrokerRegistered) {
        let last_unfenced_epoch = self.get(fact.broker).and_then(|b| b.last_unfenced_epoch);
        self.brokers.insert_mut(
            fact.broker,
            Broker {
                id: fact.broker,
                epoch: fact.epoch,
                process_id: fact.process_id,
                internal: fact.internal.clone(),
                client: fact.client.clone(),
                locality: fact.locality.clone(),
                directories: fact.directories.clone(),
                min_metadata_version: fact.min_metadata_version,
                max_metadata_version: fact.max_metadata_version,
                state: BrokerState::Fenced,
                proved: false,
                proof_admissible: fact.proof_admissible,
                last_unfenced_epoch,
                listeners: Vec::new(),
            },
        );
    }

    pub(super) fn announce(&mut self, fact: &ListenersAnnounced) {
        self.update(fact.at.broker, |broker| broker.listeners.clone_from(&fact.listeners));
    }

    pub(super) fn remove(&mut self, id: BrokerId) {
        self.brokers.remove_mut(&id);
    }

    pub(super) fn update(&mut self, id: BrokerId, change: impl FnOnce(&mut Broker)) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            change(broker);
        }
    }
}
