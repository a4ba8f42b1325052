//! Makes the certificates that rcgen cannot: those of version 1, and those with P-521 keys or an unusual hash. They are put together field
//! by field, so that a test can also forge them.

use crate::tls::algorithms::signing_key;
use crate::tls::leaf::{BASIC_CONSTRAINTS, EXTENSIONS, VERSION_3};
use p521::ecdsa::signature::hazmat::PrehashSigner;
use ring::digest::{SHA256, SHA384, SHA512, digest};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, alg_id};
use rustls::sign::{CertifiedKey, public_key_to_spki};
use x509_parser::asn1_rs::{Length, ToDer};

const SEQUENCE: u8 = 0x30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// An ECDSA key.
#[derive(Debug, Clone)]
pub(super) struct Key {
    curve: Curve,
    secret: Vec<u8>,
}

macro_rules! with_key {
    ($own:expr, |$key:ident, $curve:ident| $body:expr) => {
        match $own.curve {
            Curve::P256 => with_key!(@ p256, $own, $key, $curve, $body),
            Curve::P384 => with_key!(@ p384, $own, $key, $curve, $body),
            Curve::P521 => with_key!(@ p521, $own, $key, $curve, $body),
        }
    };
    (@ $library:ident, $own:expr, $key:ident, $curve:ident, $body:expr) => {{
        use $library::ecdsa as $curve;
        let $key = $curve::SigningKey::from_slice(&$own.secret).expect("it is below the order of the curve");
        $body
    }};
}

/// One DER value. `tag` is its first byte.
fn encode(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = Length::Definite(contents.len()).to_der_vec().expect("test certificates are small");
    [&[tag], length.as_slice(), contents].concat()
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    encode(SEQUENCE, &parts.concat())
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    encode(3, &[&[0], bytes].concat())
}

impl Key {
    pub(super) fn new(curve: Curve) -> Self {
        let mut secret = vec![0; [32, 48, 66][curve as usize]];
        SystemRandom::new().fill(&mut secret).expect("random bytes");
        secret[0] = 1;
        Self { curve, secret }
    }

    fn algorithm(&self) -> rustls::pki_types::AlgorithmIdentifier {
        [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521][self.curve as usize]
    }

    fn point(&self) -> Vec<u8> {
        with_key!(self, |key, curve| key.verifying_key().to_sec1_point(false).as_bytes().to_vec())
    }

    pub(super) fn sign(&self, hash: Hash, message: &[u8]) -> Vec<u8> {
        let algorithms = [&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &SHA256, &SHA384, &SHA512];
        let hash = digest(algorithms[hash as usize], message);
        with_key!(self, |key, curve| {
            let signature: curve::Signature = key.sign_prehash(hash.as_ref()).expect("a signature");
            signature.to_der().as_bytes().to_vec()
        })
    }

    /// As in a PEM section `EC PRIVATE KEY`.
    pub(super) fn sec1(&self) -> Vec<u8> {
        sequence(&[&[2, 1, 1], &encode(4, &self.secret), &encode(0xA1, &bit_string(&self.point()))])
    }

    /// As in a PEM section `PRIVATE KEY`.
    pub(super) fn pkcs8(&self) -> Vec<u8> {
        sequence(&[&[2, 1, 0], &encode(SEQUENCE, &self.algorithm()), &encode(4, &self.sec1())])
    }
}

/// What a certificate will say.
#[derive(Debug, Clone)]
pub(super) struct Draft {
    pub(super) name: &'static str,
    pub(super) key: Key,
    /// None: version 1.
    pub(super) extensions: Option<Vec<Vec<u8>>>,
    /// The first and the last year of its validity.
    pub(super) years: (u32, u32),
    /// The hash of the issuer's signature.
    pub(super) hash: Hash,
    /// It shows an RSA key of 1,024 bits instead of `key`.
    pub(super) has_short_key: bool,
}

/// A certificate and its key.
#[derive(Debug, Clone)]
pub(super) struct Issued {
    pub(super) name: &'static str,
    pub(super) key: Key,
    pub(super) der: Vec<u8>,
}

/// A certificate of version 1.
pub(super) fn v1(name: &'static str) -> Draft {
    Draft {
        name,
        key: Key::new(Curve::P256),
        extensions: None,
        years: (2020, 2120),
        hash: Hash::Sha256,
        has_short_key: false,
    }
}

/// A certificate of version 3.
pub(super) fn v3(name: &'static str, extensions: &[Vec<u8>]) -> Draft {
    Draft { extensions: Some(extensions.to_vec()), ..v1(name) }
}

/// A critical extension with the identifier 2.5.29.`number`.
fn extension(number: u8, value: &[u8]) -> Vec<u8> {
    sequence(&[&BASIC_CONSTRAINTS[..4], &[number, 1, 1, 0xFF], &encode(4, value)])
}

pub(super) fn ca(is_ca: bool) -> Vec<u8> {
    extension(19, &encode(SEQUENCE, if is_ca { &[1, 1, 0xFF] } else { &[] }))
}

pub(super) fn host(name: &str) -> Vec<u8> {
    extension(17, &sequence(&[&encode(0x82, name.as_bytes())]))
}

pub(super) fn uri(name: &str) -> Vec<u8> {
    extension(17, &sequence(&[&encode(0x86, name.as_bytes())]))
}

/// A CA with this may sign for the hosts of one domain only.
pub(super) fn only_for(domain: &str) -> Vec<u8> {
    extension(30, &sequence(&[&encode(0xA0, &sequence(&[&encode(0x82, domain.as_bytes())]))]))
}

/// The extended key usage of a server.
pub(super) fn for_servers() -> Vec<u8> {
    extension(37, &sequence(&[&[6, 8, 0x2B, 6, 1, 5, 5, 7, 3, 1]]))
}

/// A key usage that allows digital signatures, but not those of certificates.
pub(super) fn for_handshakes() -> Vec<u8> {
    extension(15, &[3, 2, 7, 0x80])
}

/// A critical extension that nobody knows.
pub(super) fn unknown() -> Vec<u8> {
    extension(99, &[5, 0])
}

impl Draft {
    pub(super) fn on(self, curve: Curve) -> Self {
        Self { key: Key::new(curve), ..self }
    }

    pub(super) fn self_signed(self) -> Issued {
        let itself = Issued { name: self.name, key: self.key.clone(), der: Vec::new() };
        self.signed_by(&itself)
    }

    pub(super) fn signed_by(self, issuer: &Issued) -> Issued {
        let name =
            |name: &str| sequence(&[&encode(0x31, &sequence(&[&[6, 3, 0x55, 4, 3], &encode(12, name.as_bytes())]))]);
        let time = |year: u32| encode(0x18, format!("{year}0101000000Z").as_bytes());
        let with_sha1: &[u8] = &[6, 7, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 4, 1];
        let algorithms = [with_sha1, &alg_id::ECDSA_SHA256, &alg_id::ECDSA_SHA384, &alg_id::ECDSA_SHA512];
        let algorithm = encode(SEQUENCE, algorithms[self.hash as usize]);
        let extensions = self.extensions.as_ref().map(|list| encode(EXTENSIONS, &encode(SEQUENCE, &list.concat())));
        let public_key = match self.has_short_key {
            true => {
                public_key_to_spki(&alg_id::RSA_ENCRYPTION, sequence(&[&encode(2, &[0x7F; 128]), &[2, 3, 1, 0, 1]]))
            }
            false => public_key_to_spki(&self.key.algorithm(), self.key.point()),
        };
        let signed = sequence(&[
            if extensions.is_some() { VERSION_3 } else { &[] },
            &[2, 1, 7],
            &algorithm,
            &name(issuer.name),
            &sequence(&[&time(self.years.0), &time(self.years.1)]),
            &name(self.name),
            &public_key,
            &extensions.unwrap_or_default(),
        ]);
        let der = sequence(&[&signed, &algorithm, &bit_string(&issuer.key.sign(self.hash, &signed))]);
        Issued { name: self.name, key: self.key, der }
    }
}

impl Issued {
    /// The same certificate with another name of the same length, and the signature that it had.
    pub(super) fn renamed(mut self, name: &'static str) -> Self {
        let at = self.der.windows(name.len()).rposition(|bytes| bytes == self.name.as_bytes()).expect("its name");
        self.der[at..at + name.len()].copy_from_slice(name.as_bytes());
        self
    }
}

/// A chain with the key of its first certificate, without any check.
pub(super) fn presented(chain: &[&Issued]) -> CertifiedKey {
    let key = signing_key(&PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(chain[0].key.pkcs8()))).expect("a usable key");
    CertifiedKey::new(chain.iter().map(|it| CertificateDer::from(it.der.clone())).collect(), key)
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    use base64::Engine;
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        base64::engine::general_purpose::STANDARD.encode(der)
    )
}

pub(super) fn pem_of(certificates: &[&Issued]) -> String {
    certificates.iter().map(|it| pem("CERTIFICATE", &it.der)).collect()
}
