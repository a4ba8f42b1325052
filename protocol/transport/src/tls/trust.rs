//! Whether a peer's certificate is trusted: its chain up to a certificate of the CA file, the signatures and dates in it, its purpose and
//! its host name. webpki makes the checks; this chooses what it checks against, and says why a certificate is refused.

use super::algorithms::ALGORITHMS;
use super::files::{TlsError, certificates, read, read_certificate};
use super::leaf::Leaf;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, OtherError};
use std::path::Path;
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

/// The shortest RSA key that ring verifies signatures of.
const RSA_BITS_MIN: usize = 2_048;

/// What a certificate is shown for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose<'a> {
    Client,
    /// A server, with the name that it has to have. Nodes are known by their identity instead.
    Server(Option<&'a ServerName<'a>>),
}

/// Reasons to refuse a certificate for which rustls has no error of its own, or one that also means something else.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the certificate was not signed by the trusted CA that it names: it is forged, or two CAs have one name")]
    Signature,
    #[error("the certificate or one of its CAs uses an algorithm that is not supported, such as SHA-1, DSA or Ed448")]
    Algorithm,
    #[error("the certificate or one of its CAs has an RSA key of {0} bits, and at least {RSA_BITS_MIN} are needed")]
    ShortKey(usize),
    #[error("the certificate was issued by a certificate that is not a CA")]
    Issuer,
    #[error("the certificate does not allow extended key usage for {0} authentication")]
    Purpose(&'static str),
    #[error("the certificate is malformed, or breaks a constraint of its CA: {0}")]
    Invalid(String),
}

impl Refusal {
    /// The refusal that a handshake has failed with, if any.
    pub(super) fn of(error: &Error) -> Option<&Self> {
        match error {
            Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
            _ => None,
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}

/// The certificates of a CA file.
#[derive(Debug, Default)]
pub(super) struct Trust {
    issuers: Vec<TrustAnchor<'static>>,
    /// Self-signed certificates that are not CAs. Each is trusted only for itself, because otherwise its owner could
    /// issue a certificate for any other name.
    peers: Vec<(CertificateDer<'static>, TrustAnchor<'static>)>,
    /// Certificates in the file that another CA has issued. A peer may present one of them even if that CA is not
    /// trusted.
    issued: Vec<CertificateDer<'static>>,
    /// The subjects of those whose RSA keys are too short, with their bits.
    short_keys: Vec<(Vec<u8>, usize)>,
    /// The subjects of all, from which clients choose the certificate that they show.
    pub(super) subjects: Vec<DistinguishedName>,
}

impl Trust {
    /// Trusts every certificate in the contents of a PEM file.
    pub(super) fn new(path: &Path, pem: &[u8]) -> Result<Self, TlsError> {
        let mut trust = Self::default();
        for cert in certificates(path, pem)? {
            trust.add(cert).map_err(TlsError::content(path, "CA certificate"))?;
        }
        Ok(trust)
    }

    /// Reads a collection of CAs. Those that cannot be used are left out: the collections of operating systems have some.
    pub(super) fn of_collection(path: &Path) -> Result<Self, TlsError> {
        let mut trust = Self::default();
        let usable = certificates(path, &read(path)?)?.into_iter().filter_map(|cert| trust.add(cert).ok()).count();
        if usable == 0 {
            return Err(TlsError::content::<&str>(path, "CA certificate")("none of its certificates can be used"));
        }
        Ok(trust)
    }

    fn add(&mut self, cert: CertificateDer<'static>) -> Result<(), webpki::Error> {
        let anchor = webpki::anchor_from_trusted_cert(&cert)?.to_owned();
        self.subjects.push(DistinguishedName::in_sequence(&anchor.subject));
        self.short_keys.extend(short_key(&cert));
        let (is_ca, is_root) = parse(&cert).map_or((true, true), |it| (may_issue(&it), is_self_issued(&it)));
        if !is_root {
            self.issued.push(cert.clone());
        }
        if is_ca {
            self.issuers.push(anchor);
        } else if is_root {
            self.peers.push((cert, anchor));
        }
        Ok(())
    }

    /// Checks a certificate, and the intermediate CAs that came with it.
    pub(super) fn verify(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some((_, bits)) = short_key(cert) {
            return Err(Refusal::ShortKey(bits).into());
        }
        let anchors = match self.peers.iter().find(|(trusted, _)| trusted == cert) {
            Some((_, anchor)) => std::slice::from_ref(anchor),
            None => self.issuers.as_slice(),
        };
        // A certificate of version 1 cannot be an intermediate CA. Chains often end in such a root, which must not hide what else is wrong.
        let is_version_1 = |der: &CertificateDer<'_>| parse(der).is_some_and(|it| it.version() == X509Version::V1);
        let intermediates: Vec<_> = intermediates.iter().filter(|der| !is_version_1(der)).cloned().collect();
        let (usage, side, name) = match purpose {
            Purpose::Client => (KeyUsage::client_auth(), "client", None),
            Purpose::Server(name) => (KeyUsage::server_auth(), "server", name),
        };
        let leaf = Leaf::new(cert);
        let restoring: Vec<_> = ALGORITHMS.all.iter().map(|algorithm| leaf.restoring(*algorithm)).collect();
        let algorithms: Vec<_> = restoring.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let end = EndEntityCert::try_from(&leaf.der).map_err(|error| refusal(error, side))?;
        let are_names_constrained = if self.issued.iter().any(|trusted| trusted == cert) {
            check_dates_and_purpose(cert, side, now)?;
            false
        } else {
            let path = end.verify_for_usage(&algorithms, anchors, &intermediates, now, usage, None, None);
            let path = path.map_err(|error| self.blame_short_key(refusal(error, side), cert, &intermediates))?;
            constrains_names(&path)
        };
        let Some(name) = name else { return Ok(()) };
        match end.verify_is_valid_for_subject_name(name) {
            Err(_) if has_common_name(cert, name) && !are_names_constrained => Ok(()),
            checked => checked.map_err(|error| refusal(error, side)),
        }
    }

    /// Reports a short RSA key as such. ring rejects every signature made with one, which would otherwise look like a
    /// forgery.
    fn blame_short_key(&self, error: Error, cert: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Error {
        if Refusal::of(&error) != Some(&Refusal::Signature) {
            return error;
        }
        let chain: Vec<_> = intermediates.iter().map(|der| &der[..]).chain([&cert[..]]).filter_map(parse).collect();
        let mut short = self.short_keys.iter().cloned().chain(intermediates.iter().filter_map(|der| short_key(der)));
        match short.find(|(subject, _)| chain.iter().any(|it| it.issuer().as_raw() == subject.as_slice())) {
            Some((_, bits)) => Refusal::ShortKey(bits).into(),
            None => error,
        }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, cert)| cert)
}

fn is_self_issued(cert: &X509Certificate<'_>) -> bool {
    cert.subject().as_raw() == cert.issuer().as_raw()
}

/// Whether a trusted certificate may sign others. Without basic constraints only a root may: version 1 has none, and `keytool` adds none
/// by default.
fn may_issue(cert: &X509Certificate<'_>) -> bool {
    let is_ca = match cert.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => is_self_issued(cert),
        Err(_) => false,
    };
    is_ca && cert.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

/// Checks a certificate that appears byte for byte in the CA file. Being listed there vouches for the certificate in
/// place of its issuer's signature.
fn check_dates_and_purpose(der: &[u8], side: &'static str, now: UnixTime) -> Result<(), Error> {
    let info = read_certificate(der).map_err(Refusal::Invalid)?;
    match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
        now if now > info.not_after => Err(CertificateError::Expired.into()),
        now if now < info.not_before => Err(CertificateError::NotValidYet.into()),
        _ if !info.usages.contains(&side) => Err(Refusal::Purpose(side).into()),
        _ => Ok(()),
    }
}

/// The subject of a certificate and the bits of its key, if that is an RSA key and too short.
fn short_key(der: &[u8]) -> Option<(Vec<u8>, usize)> {
    let cert = parse(der)?;
    let Ok(PublicKey::RSA(key)) = cert.public_key().parsed() else { return None };
    let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
    (bits < RSA_BITS_MIN).then(|| (cert.subject().as_raw().to_vec(), bits))
}

/// A certificate without host names, such as any of version 1, is for the host in its common name, as it is for Java and OpenSSL.
fn has_common_name(der: &[u8], name: &ServerName<'_>) -> bool {
    let Some(cert) = parse(der).filter(|_| read_certificate(der).is_ok_and(|info| info.hosts.is_empty())) else {
        return false;
    };
    let Some(common) = cert.subject().iter_common_name().last().and_then(|name| name.as_str().ok()) else {
        return false;
    };
    let host = name.to_str();
    match (name, common.strip_prefix("*.")) {
        (ServerName::DnsName(_), Some(domain)) => {
            domain.contains('.') && host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        _ => common.eq_ignore_ascii_case(&host),
    }
}

/// Whether any CA in the path has name constraints. webpki does not apply these to common names, so the common name
/// must then be ignored.
fn constrains_names<'p>(path: &'p VerifiedPath<'p>) -> bool {
    let is_free = |der: &[u8]| parse(der).is_some_and(|cert| matches!(cert.name_constraints(), Ok(None)));
    path.anchor().name_constraints.is_some() || !path.intermediate_certificates().all(|cert| is_free(&cert.der()))
}

/// Converts a webpki error. Uses rustls's own error where there is one, because that determines the alert which the
/// peer receives.
fn refusal(error: webpki::Error, side: &'static str) -> Error {
    use webpki::Error as E;
    match error {
        E::UnknownIssuer => CertificateError::UnknownIssuer.into(),
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after }.into(),
        E::CertNotValidYet { time, not_before } => CertificateError::NotValidYetContext { time, not_before }.into(),
        E::CertNotValidForName(webpki::InvalidNameContext { expected, presented }) => {
            CertificateError::NotValidForNameContext { expected, presented }.into()
        }
        E::RequiredEkuNotFoundContext(_) => Refusal::Purpose(side).into(),
        E::InvalidSignatureForPublicKey => Refusal::Signature.into(),
        E::UnsupportedSignatureAlgorithmContext(_) => Refusal::Algorithm.into(),
        // The CA of that name has another type of key than the one that made the signature.
        E::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            let is_supported = |algorithm: &&dyn SignatureVerificationAlgorithm| {
                algorithm.public_key_alg_id().as_ref() == context.public_key_algorithm_id.as_slice()
            };
            if ALGORITHMS.all.iter().any(is_supported) { Refusal::Signature } else { Refusal::Algorithm }.into()
        }
        E::EndEntityUsedAsCa => Refusal::Issuer.into(),
        other => Refusal::Invalid(other.to_string()).into(),
    }
}
