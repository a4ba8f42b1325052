//! Lets webpki check two kinds of peer certificates that it does not take as they are, and that Java and OpenSSL accept: those of X.509
//! version 1, and those that are marked as a CA, as `openssl req -x509` marks them.
//!
//! webpki gets a stand-in: the same certificate as version 3, without its basic constraints. It then makes all of its checks. Only the bytes
//! under the issuer's signature differ, so when webpki verifies the signature of the stand-in, the bytes that were really signed are put
//! back. A stand-in is never a CA, so it cannot serve as anybody's issuer. See docs/decisions for the alternatives.

use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::{Any, Class, Header, Length, Tag, ToDer};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The tag of the version, which certificates of version 1 leave out.
const VERSION: u8 = 0xA0;
pub(super) const VERSION_3: &[u8] = &[VERSION, 3, 2, 1, 2];
/// The tag of the list of extensions: `[3]`.
pub(super) const EXTENSIONS: u8 = 0xA3;
/// The object identifier 2.5.29.19, with its tag and length.
pub(super) const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1D, 0x13];

/// The certificate of a peer, in a form that webpki accepts.
pub(super) struct Leaf<'a> {
    /// The certificate itself, or its stand-in.
    pub(super) der: CertificateDer<'a>,
    /// Set for a stand-in: the stand-in's bytes that webpki believes to be signed, and the original's bytes that really
    /// are.
    signed: Option<(Vec<u8>, &'a [u8])>,
}

impl<'a> Leaf<'a> {
    /// A certificate that cannot be parsed stays as it is, and webpki says what is wrong with it.
    pub(super) fn new(der: &'a [u8]) -> Self {
        let is_refused = |cert: &X509Certificate<'_>| cert.version() == X509Version::V1 || cert.is_ca();
        let needs_stand_in =
            X509Certificate::from_der(der).is_ok_and(|(rest, cert)| rest.is_empty() && is_refused(&cert));
        needs_stand_in.then(|| Self::stand_in(der)).flatten().unwrap_or(Self { der: der.into(), signed: None })
    }

    fn stand_in(der: &'a [u8]) -> Option<Self> {
        let [signed, algorithm, signature] = parts(der)?[..] else { return None };
        let fields = parts(signed)?;
        let mut rewritten = if fields.first()?.starts_with(&[VERSION]) { Vec::new() } else { VERSION_3.to_vec() };
        for field in fields {
            match field.starts_with(&[EXTENSIONS]) {
                true => rewritten.extend(without_basic_constraints(field)?),
                false => rewritten.extend(field),
            }
        }
        let rewritten = sequence(&rewritten)?;
        let der = sequence(&[rewritten.as_slice(), algorithm, signature].concat())?;
        Some(Self { der: der.into(), signed: Some((rewritten, signed)) })
    }

    /// `algorithm`, changed so that it verifies the signature of a stand-in against the bytes that were signed.
    pub(super) fn restoring(&self, algorithm: &'static dyn SignatureVerificationAlgorithm) -> Restoring<'_> {
        Restoring { algorithm, signed: self.signed.as_ref().map(|(rewritten, signed)| (rewritten.as_slice(), *signed)) }
    }
}

fn without_basic_constraints(extensions: &[u8]) -> Option<Vec<u8>> {
    let [list] = parts(extensions)?[..] else { return None };
    let mut kept = Vec::new();
    for extension in parts(list)? {
        if *parts(extension)?.first()? != BASIC_CONSTRAINTS {
            kept.extend(extension);
        }
    }
    // DER allows no empty list here.
    if kept.is_empty() { Some(kept) } else { constructed(Class::ContextSpecific, Tag(3), &sequence(&kept)?) }
}

/// The values in a constructed DER value, each with its tag and length.
pub(super) fn parts(der: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = Any::from_der(der).ok()?.1.data;
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        parts.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(parts)
}

/// Wraps encoded values in a constructed DER value.
fn constructed(class: Class, tag: Tag, contents: &[u8]) -> Option<Vec<u8>> {
    Any::new(Header::new(class, true, tag, Length::Definite(contents.len())), contents).to_der_vec().ok()
}

fn sequence(contents: &[u8]) -> Option<Vec<u8>> {
    constructed(Class::Universal, Tag::Sequence, contents)
}

/// A signature algorithm that checks the signature of a stand-in against the bytes of the original certificate.
#[derive(Debug)]
pub(super) struct Restoring<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    signed: Option<(&'a [u8], &'a [u8])>,
}

impl SignatureVerificationAlgorithm for Restoring<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = match self.signed {
            Some((rewritten, signed)) if message == rewritten => signed,
            _ => message,
        };
        self.algorithm.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
