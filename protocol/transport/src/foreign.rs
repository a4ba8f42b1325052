//! Connections to the brokers of another cluster, which may be far away: TCP, real or simulated, with TLS on top if it is configured.
//!
//! The sizes of socket buffers are left to the kernel. Setting one would switch off its autotuning, and would be capped by
//! `net.core.rmem_max`, which is usually a small fraction of what autotuning may reach.

use crate::channel;
use crate::machine::{self, Wire};
use crate::tls::{ForeignTls, TlsFault};
use protocol::metadata::record::Endpoint;
use std::error::Error;
use std::io;
use std::time::Duration;
use tokio::time::timeout;
use tonic::codegen::http::Uri;

/// Why no connection came about.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// What the operating system says.
    #[error("{0}")]
    Network(String),
    #[error("no connection within {0:?}")]
    TimedOut(Duration),
    #[error("no answer to the TLS handshake within {0:?}")]
    HandshakeTimedOut(Duration),
    #[error(transparent)]
    Tls(TlsFault),
}

/// An address as operators write it.
pub fn shown(Endpoint { host, port }: &Endpoint) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Connects, within this time for TCP and again for TLS. A simulated network has no TLS.
pub async fn dial(address: &Endpoint, tls: Option<&ForeignTls>, within: Duration) -> Result<Box<dyn Wire>, DialError> {
    let timed_out = |_| DialError::TimedOut(within);
    if let Some(machine) = machine::simulated() {
        let connecting = machine.connect(&address.host, address.port);
        return timeout(within, connecting).await.map_err(timed_out)?.map_err(|error| network(&error));
    }
    let uri = format!("tcp://{}", shown(address)).parse::<Uri>().map_err(|error| network(&error))?;
    let connected = timeout(within, channel::tcp(uri, Some(within))).await.map_err(timed_out)?;
    let stream = connected.map_err(|error| network(&*error))?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    match timeout(within, tls.connect(&address.host, stream)).await {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(error)) => Err(handshake_failed(&error)),
        Err(_) => Err(DialError::HandshakeTimedOut(within)),
    }
}

/// The innermost cause, which is the one that says what happened.
fn network(error: &(dyn Error + 'static)) -> DialError {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    DialError::Network(cause.to_string())
}

fn handshake_failed(error: &io::Error) -> DialError {
    match (TlsFault::of(error), error.kind()) {
        (Some(fault), _) => DialError::Tls(fault),
        (None, io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => DialError::Tls(TlsFault::HungUp),
        (None, _) => network(error),
    }
}
