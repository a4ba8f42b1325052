//! The connections to one peer that are kept between exchanges of `link.v1`. Whoever uses one owns it, and puts it back only after a
//! success, so a call that is dropped takes its connection with it.

use crate::connection::Connection;
use crate::limits::{IDLE_MS_MAX, IDLE_PER_BROKER_MAX};
use crate::peer::Peer;
use kafka::frame::Request;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use std::sync::Arc;
use std::time::Duration;
use transport::clock;

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) peer: Arc<Peer>,
    /// With the time of their last use, the latest last.
    idle: Mutex<Vec<(Connection, Millis)>>,
}

impl Pool {
    pub(crate) fn new(peer: Peer) -> Self {
        Self { peer: Arc::new(peer), idle: Mutex::default() }
    }

    /// Closes the connections that have not been used for a long time.
    pub(crate) fn close_idle(&self) {
        let now = clock::now();
        self.idle.lock().retain(|(_, used)| now.saturating_sub(*used) < IDLE_MS_MAX);
    }

    fn take_idle(&self, to: Option<&Endpoint>) -> Option<Connection> {
        self.close_idle();
        let mut idle = self.idle.lock();
        let latest = idle.iter().rposition(|(connection, _)| to.is_none_or(|to| connection.address() == to))?;
        Some(idle.remove(latest).0)
    }

    /// A connection to this broker, or to any.
    pub(crate) async fn take(&self, to: Option<&Endpoint>) -> Result<Connection, ApiError> {
        match self.take_idle(to) {
            Some(connection) => Ok(connection),
            None => Connection::open(&self.peer, to).await,
        }
    }

    pub(crate) fn put_back(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        let kept = idle.iter().filter(|(other, _)| other.address() == connection.address()).count();
        if connection.is_usable() && kept < IDLE_PER_BROKER_MAX {
            idle.push((connection, clock::now()));
        }
    }

    /// Closes the connections to a broker that has failed, so that nobody else waits for it on one of them.
    pub(crate) fn forget(&self, address: &Endpoint) {
        self.idle.lock().retain(|(connection, _)| connection.address() != address);
    }

    /// Sends a request that may be repeated to this broker, or to any. Returns its address with the response.
    pub(crate) async fn call<R: Request>(
        &self,
        to: Option<&Endpoint>,
        request: &R,
        silence: Duration,
    ) -> Result<(Endpoint, R::Response), ApiError> {
        if let Some(mut connection) = self.take_idle(to) {
            match self.call_on(&mut connection, request, silence).await {
                Ok(response) => return Ok(self.answered(connection, response)),
                // The broker has restarted, or has closed a connection that was unused.
                Err(_) if connection.was_closed() => {}
                Err(error) => return Err(error),
            }
        }
        let mut connection = Connection::open(&self.peer, to).await?;
        let response = self.call_on(&mut connection, request, silence).await?;
        Ok(self.answered(connection, response))
    }

    async fn call_on<R: Request>(
        &self,
        connection: &mut Connection,
        request: &R,
        silence: Duration,
    ) -> Result<R::Response, ApiError> {
        self.peer.doubt(connection.address());
        let outcome = connection.call(request, silence).await;
        if !connection.is_usable() {
            self.forget(connection.address());
        }
        outcome
    }

    fn answered<T>(&self, connection: Connection, response: T) -> (Endpoint, T) {
        let address = connection.address().clone();
        self.peer.trust(&address);
        self.put_back(connection);
        (address, response)
    }
}
