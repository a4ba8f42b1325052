//! The checks of the other side's certificate, as rustls calls them. [`Trust`] checks chain, time and purpose; this adds the signature of
//! the handshake and the node's identity, within the handshake, so that the refused side gets a TLS alert.

use super::algorithms::ALGORITHMS;
use super::files::read_certificate;
use super::leaf::Leaf;
use super::trust::{Purpose, Trust};
use protocol::identity::{IdentityError, NodeIdentity, NodeRole};
use protocol::ids::{BrokerId, ControllerId};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use std::sync::Arc;
use uuid::Uuid;

/// The identity that a caller expects of the server. Without TLS it is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// Whoever the host name belongs to: for applications.
    Host,
    /// Any controller of the cluster: only its address is known.
    AnyController,
    /// This controller.
    Controller(ControllerId),
    /// This broker.
    Broker(BrokerId),
}

impl ExpectedPeer {
    /// The expected role, and the id if it is known. None for a host.
    pub(super) fn node(self) -> Option<(NodeRole, Option<u32>)> {
        match self {
            Self::Host => None,
            Self::AnyController => Some((NodeRole::Controller, None)),
            Self::Controller(id) => Some((NodeRole::Controller, Some(id.0))),
            Self::Broker(id) => Some((NodeRole::Broker, Some(id.0))),
        }
    }
}

/// The node that a certificate names, if any. One that cannot be read counts as one without a name.
pub(super) fn identity(cert: &CertificateDer<'_>) -> Result<Option<NodeIdentity>, IdentityError> {
    read_certificate(cert).map_err(|_| IdentityError::Missing)?.identity()
}

/// Has rustls check that the peer has signed the handshake with the key of its certificate.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, &Leaf::new(cert).der, dss, &ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, &Leaf::new(cert).der, dss, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

fn refuse(error: IdentityError) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
}

/// What is wrong with the identity, if that is why a handshake failed.
pub(super) fn identity_fault(error: &Error) -> Option<&IdentityError> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

/// Checks the node that this side has dialled.
#[derive(Debug)]
pub(super) struct DialledNode {
    pub(super) trust: Arc<Trust>,
    pub(super) cluster: Uuid,
    pub(super) role: NodeRole,
    /// None: any node of that role.
    pub(super) id: Option<u32>,
}

impl DialledNode {
    /// Checks that a trusted certificate for servers names this node.
    pub(super) fn verify(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.trust.verify(cert, intermediates, Purpose::Server(None), now)?;
        identity(cert).and_then(|found| self.check(found)).map_err(refuse)
    }

    fn check(&self, found: Option<NodeIdentity>) -> Result<(), IdentityError> {
        let found = found.ok_or(IdentityError::Missing)?;
        let Self { cluster, role, id, .. } = *self;
        if found == (NodeIdentity { cluster, role, id: id.unwrap_or(found.id) }) {
            return Ok(());
        }
        let expected = match id {
            Some(id) => NodeIdentity { cluster, role, id }.to_string(),
            None => format!("any {role} of cluster {cluster}"),
        };
        Err(IdentityError::Another { found, expected })
    }
}

impl ServerCertVerifier for DialledNode {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    check_signatures!();
}

/// Checks the server that an application has dialled by its host name.
#[derive(Debug)]
pub(super) struct DialledHost {
    pub(super) trust: Arc<Trust>,
}

impl ServerCertVerifier for DialledHost {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, Purpose::Server(Some(server_name)), now)?;
        Ok(ServerCertVerified::assertion())
    }

    check_signatures!();
}

/// Which node identities a listener accepts in a trusted client certificate.
#[derive(Debug, Clone, Copy)]
pub(super) enum IdentityRule {
    /// Any or none: a broker's listener for applications does not look at them.
    Ignored,
    /// The certificate must name a node of this cluster.
    NodeOf(Uuid),
    /// It names a node of this cluster or no node at all: applications may connect to controllers.
    NodeOfOrApplication(Uuid),
}

impl IdentityRule {
    fn check(self, cert: &CertificateDer<'_>) -> Result<(), IdentityError> {
        let (Self::NodeOf(cluster) | Self::NodeOfOrApplication(cluster)) = self else { return Ok(()) };
        match identity(cert)? {
            None if matches!(self, Self::NodeOf(_)) => Err(IdentityError::Missing),
            Some(found) if found.cluster != cluster => {
                Err(IdentityError::Another { found, expected: format!("a node of cluster {cluster}") })
            }
            _ => Ok(()),
        }
    }
}

/// Checks the certificate of a peer that has connected to a listener.
#[derive(Debug)]
pub(super) struct ConnectingPeer {
    pub(super) trust: Arc<Trust>,
    pub(super) identity: IdentityRule,
}

impl ClientCertVerifier for ConnectingPeer {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(end_entity, intermediates, Purpose::Client, now)?;
        self.identity.check(end_entity).map_err(refuse)?;
        Ok(ClientCertVerified::assertion())
    }

    check_signatures!();
}
