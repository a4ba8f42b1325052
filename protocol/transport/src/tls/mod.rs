//! TLS with rustls and ring. Nodes prove their identity with the URI name in their certificate ([`protocol::identity`]), signed by the node
//! CA; applications check the host name of a broker. No byte of a request is sent or read before the other side is verified.
//! Certificates are read again every few seconds, and new ones are used for new connections. Sessions are never resumed, since a resumed
//! one could outlive its certificate. There are no revocation lists: certificates are short-lived, or the CA is replaced.

mod algorithms;
mod credentials;
mod expiry;
mod files;
mod foreign;
mod formats;
mod handshake;
mod leaf;
mod trust;
mod verify;

pub(super) use credentials::web_client;
pub use credentials::{CERTIFICATE_EXPIRY, Credentials, RELOAD_FAILURES, RELOADS, Use, watch};
pub use expiry::{Expiry, date};
pub use files::{CertificateInfo, Files, KeyPair, MinVersion, Mode, TlsError, read_certificate, read_chain};
pub use foreign::{ForeignTls, TlsFault};
pub use handshake::{Acceptor, AllowedPeers, HANDSHAKES_FAILED};
pub(super) use handshake::{Handshakes, connect};
pub use verify::ExpectedPeer;

#[cfg(test)]
mod tests;
