//! The certificates of a broker: one set for connections between nodes, one for each client listener. Without a
//! set these connections are plain text.

use protocol::identity::{NodeIdentity, NodeRole};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use transport::channel::Dialer;
use transport::peer::Guard;
use transport::tls::{Acceptor, AllowedPeers, Credentials, TlsError, Use, watch};
use uuid::Uuid;

use crate::config::{ClientListener, Config};

#[derive(Debug, Clone)]
pub(super) struct Certificates {
    node: Option<Arc<Credentials>>,
    /// Of each listener for applications, in order.
    clients: Vec<Option<Arc<Credentials>>>,
    cluster: Uuid,
    pub(super) reload: Arc<Notify>,
}

impl Certificates {
    /// Loads what the configuration names. A broker does not start with the certificate of another node.
    pub(super) fn load(config: &Config, cluster: Uuid) -> Result<Self, TlsError> {
        let me = NodeIdentity { cluster, role: NodeRole::Broker, id: config.node_id.0 };
        let node = config.tls.clone().map(|files| Credentials::load(files, Use::Node(me))).transpose()?;
        let load = |listener: &ClientListener| {
            let set = listener.name.as_ref().map_or("client".to_owned(), |name| format!("listener.{name}"));
            listener.tls.clone().map(|files| Credentials::load_named(files, Use::Listener, &set)).transpose()
        };
        let clients = config.clients.iter().map(load).collect::<Result<_, _>>()?;
        Ok(Self { node, clients, cluster, reload: Arc::default() })
    }

    pub(super) fn dialer(&self) -> Dialer {
        self.node.clone().map_or_else(Dialer::plain, Dialer::tls)
    }

    pub(super) fn internal(&self) -> Option<Acceptor> {
        self.node.clone().map(|node| Acceptor::new(node, AllowedPeers::Nodes))
    }

    /// For the listener for applications with this number.
    pub(super) fn client(&self, number: usize) -> Option<Acceptor> {
        self.clients[number].clone().map(|client| Acceptor::new(client, AllowedPeers::Others))
    }

    /// Checks callers of internal services.
    pub(super) fn guard(&self) -> Guard {
        Guard::with(self.node.as_deref(), self.cluster)
    }

    /// Every set that is configured.
    pub(super) fn sets(&self) -> Vec<Arc<Credentials>> {
        self.node.iter().chain(self.clients.iter().flatten()).cloned().collect()
    }

    /// Reads the files again when they change, until stopped.
    pub(super) fn watch(&self, stop: CancellationToken) {
        let sets = self.sets();
        if sets.is_empty() {
            return;
        }
        let watching = watch(sets, Arc::clone(&self.reload));
        tokio::spawn(async move { stop.run_until_cancelled(watching).await });
    }
}
