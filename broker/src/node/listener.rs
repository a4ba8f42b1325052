//! The listeners of a broker. Every shard's thread accepts connections on a clone of the same socket and
//! serves them itself; a request for another shard's partition goes through that shard's queue. The one for applications
//! takes gRPC and Kafka clients.

use futures_util::StreamExt;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use transport::connections::ConnectionLimits;
use transport::server::{self, ServerOptions};
use transport::socket::{Listener, Socket};
use transport::tls::Acceptor;

use broker_requests::logins::LoginPolicy;

/// A listener, on whose socket each shard's thread accepts connections.
#[derive(Clone)]
pub(crate) struct RpcListener {
    pub(crate) socket: Arc<Socket>,
    pub(crate) options: ServerOptions,
    pub(crate) limits: ConnectionLimits,
    /// None = plain text.
    pub(crate) acceptor: Option<Acceptor>,
    pub(crate) routes: Routes,
    /// None = gRPC only.
    pub(crate) kafka: Option<(broker_kafka::Service, LoginPolicy)>,
    /// It accepts connections once this is true. None = at once.
    pub(crate) opens: Option<watch::Receiver<bool>>,
    pub(crate) stop: CancellationToken,
}

impl RpcListener {
    /// Serves on this runtime until told to stop.
    pub(crate) fn start(mut self) -> std::io::Result<()> {
        let listener = self.socket.listen()?;
        let Some(mut opens) = self.opens.take() else {
            self.serve(listener);
            return Ok(());
        };
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let opened = async move { opens.wait_for(|is_open| *is_open).await.is_ok() };
            if stop.run_until_cancelled(opened).await == Some(true) {
                self.serve(listener);
            }
        });
        Ok(())
    }

    fn serve(self, listener: Listener) {
        let Self { options, limits, acceptor, routes, kafka, stop, .. } = self;
        let incoming = server::incoming(listener, limits).secured(acceptor);
        let incoming = match kafka {
            Some((service, policy)) => {
                let serve = move |connection| service.spawn(policy.clone(), connection);
                incoming.by_protocol(serve).boxed()
            }
            None => incoming.boxed(),
        };
        tokio::spawn(server::serve(incoming, options, routes, Box::pin(stop.cancelled_owned())));
    }
}
