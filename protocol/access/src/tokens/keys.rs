//! The public keys of whoever signs tokens: a JSON Web Key Set (RFC 7517).
//!
//! Only public-key algorithms are supported, so an attacker cannot forge a token by using a public key as an HMAC
//! secret.

use crate::limits::{KEY_SET_BYTES_MAX, KEYS_MAX, RSA_BYTES_MIN};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::Value;

/// How a token can be signed, by the names of RFC 7518 and RFC 8037.
static RSA: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];

/// The public keys of an issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys(Vec<Key>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that it is for, if the issuer says so.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point on the curve P-256, P-384 or P-521, uncompressed.
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Why a key set cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    #[error("the key set has {bytes} bytes, at most {KEY_SET_BYTES_MAX} are allowed")]
    Length { bytes: usize },
    #[error("the key set has {count} keys, at most {KEYS_MAX} are allowed")]
    Count { count: usize },
    #[error("the key set cannot be read: {reason}")]
    Form {
        /// What is wrong, and where.
        reason: String,
    },
    /// None of its keys can check signatures.
    #[error(
        "none of the {count} keys is an RSA key of 2048 bits or more, or one of the curves P-256, P-384, P-521 and Ed25519"
    )]
    NoUsableKey { count: usize },
}

#[derive(Deserialize)]
struct KeySet {
    /// Each is read by itself, so that one of an unknown form does not spoil the others.
    keys: Vec<Value>,
}

/// A key as it is published. Fields of other kinds of keys are skipped.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

pub(super) fn decoded(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// A field of a key. Some issuers pad it, or use the other alphabet of Base64.
fn bytes(field: Option<&str>) -> Option<Vec<u8>> {
    decoded(&field?.trim_end_matches('=').replace('+', "-").replace('/', "_"))
}

/// A number without zeros in front, which some issuers add as a sign.
fn number(field: Option<&str>) -> Option<Vec<u8>> {
    Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

impl Jwk {
    /// The point of an elliptic curve whose coordinates have this many bytes. Some issuers leave out zeros in front.
    fn point(&self, width: usize) -> Option<Vec<u8>> {
        let coordinate = |field: Option<&str>| {
            let number = number(field)?;
            Some([vec![0; width.checked_sub(number.len())?], number].concat())
        };
        Some([vec![4], coordinate(self.x.as_deref())?, coordinate(self.y.as_deref())?].concat())
    }

    /// None: it is not for signatures, or of a kind that is not known here.
    fn key(self) -> Option<Key> {
        let material = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                let modulus = number(self.n.as_deref()).filter(|modulus| modulus.len() >= RSA_BYTES_MIN)?;
                Material::Rsa { modulus, exponent: number(self.e.as_deref())? }
            }
            ("EC", Some("P-256")) => Material::P256(self.point(32)?),
            ("EC", Some("P-384")) => Material::P384(self.point(48)?),
            ("EC", Some("P-521")) => Material::P521(self.point(66)?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes(self.x.as_deref())?),
            _ => return None,
        };
        let is_for_signatures = self.purpose.is_none_or(|purpose| purpose == "sig");
        is_for_signatures.then_some(Key { id: self.kid, algorithm: self.alg, material })
    }
}

/// `ring` lacks this curve.
fn verifies_p521(point: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(point);
    let (Ok(key), Ok(signature)) = (key, p521::ecdsa::Signature::from_slice(signature)) else { return false };
    key.verify_prehash(digest::digest(&digest::SHA512, message).as_ref(), &signature).is_ok()
}

impl Key {
    fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let with = |known: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(known, key).verify(message, signature).is_ok()
        };
        match (&self.material, algorithm) {
            (Material::Rsa { modulus: n, exponent: e }, _) => {
                let known = RSA.iter().find(|(name, _)| *name == algorithm);
                known.is_some_and(|(_, how)| RsaPublicKeyComponents { n, e }.verify(how, message, signature).is_ok())
            }
            (Material::P256(point), "ES256") => with(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Material::P384(point), "ES384") => with(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Material::P521(point), "ES512") => verifies_p521(point, message, signature),
            (Material::Ed25519(key), "EdDSA" | "Ed25519") => with(&signature::ED25519, key),
            _ => false,
        }
    }
}

impl Keys {
    /// Reads a key set. Keys of unknown kinds are skipped.
    pub fn read(json: &[u8]) -> Result<Self, KeysError> {
        if json.len() > KEY_SET_BYTES_MAX {
            return Err(KeysError::Length { bytes: json.len() });
        }
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let set: KeySet =
            serde_json::from_slice(json).map_err(|error| KeysError::Form { reason: error.to_string() })?;
        let count = set.keys.len();
        if count > KEYS_MAX {
            return Err(KeysError::Count { count });
        }
        let published = set.keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
        let keys: Vec<_> = published.filter_map(Jwk::key).collect();
        if keys.is_empty() { Err(KeysError::NoUsableKey { count }) } else { Ok(Self(keys)) }
    }

    /// Whether one of the keys has signed this. None: no key is for this algorithm and id.
    pub(super) fn verify(&self, algorithm: &str, id: Option<&str>, message: &[u8], signature: &[u8]) -> Option<bool> {
        let is_named = |key: &&Key| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        let is_for = |key: &&Key| key.algorithm.as_deref().is_none_or(|only| only == algorithm);
        let mut keys = self.0.iter().filter(is_named).filter(is_for).peekable();
        keys.peek()?;
        Some(keys.any(|key| key.verifies(algorithm, message, signature)))
    }
}
