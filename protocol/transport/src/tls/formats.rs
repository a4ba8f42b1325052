//! Recognises the formats that certificates and keys often come in and that nodes do not read, so that the error can name the format and
//! the command that converts it. Nothing is decrypted: a password would have to be stored next to the file that it protects.

use super::leaf::parts;
use std::path::Path;
use x509_parser::asn1_rs::{FromBer, Header};
use x509_parser::prelude::{FromDer, X509Certificate};

/// What a file should hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Certificates,
    Key,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    EncryptedKey,
    Pkcs12,
    Jks,
    Jceks,
    Pkcs7,
    TrustedCertificate,
    DerCertificate,
    DerKey,
}

fn recognise(bytes: &[u8], wanted: Wanted) -> Option<Format> {
    let has = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    // PKCS#12 is a sequence that begins with its version, 3. Its length may be given in any of BER's forms.
    let is_pkcs12 = || Header::from_ber(bytes).is_ok_and(|(contents, _)| contents.starts_with(&[2, 1, 3]));
    match (bytes, wanted) {
        ([0xFE, 0xED, 0xFE, 0xED, ..], _) => Some(Format::Jks),
        ([0xCE, 0xCE, 0xCE, 0xCE, ..], _) => Some(Format::Jceks),
        ([0x30, ..], _) if is_pkcs12() => Some(Format::Pkcs12),
        (_, Wanted::Certificates) if X509Certificate::from_der(bytes).is_ok() => Some(Format::DerCertificate),
        (_, Wanted::Certificates) if has("BEGIN PKCS7") => Some(Format::Pkcs7),
        (_, Wanted::Certificates) if has("BEGIN TRUSTED CERTIFICATE") => Some(Format::TrustedCertificate),
        (_, Wanted::Key) if has("BEGIN ENCRYPTED PRIVATE KEY") || has("Proc-Type: 4,ENCRYPTED") => {
            Some(Format::EncryptedKey)
        }
        ([0x30, ..], Wanted::Key) if parts(bytes).is_some() && X509Certificate::from_der(bytes).is_err() => {
            Some(Format::DerKey)
        }
        _ => None,
    }
}

/// The name of a file's format and how to convert it, if it is one of the known ones. The results are named after the file, so that those
/// of a key store and a trust store never mix.
pub(super) fn conversion(path: &Path, bytes: &[u8], wanted: Wanted) -> Option<(&'static str, String)> {
    let file = quoted(&path.to_string_lossy());
    let from_pkcs12 = |store: &str| match wanted {
        Wanted::Certificates => format!("openssl pkcs12 -in {store} -nokeys -out {file}.pem"),
        Wanted::Key => format!("openssl pkcs12 -in {store} -nocerts -nodes -out {file}.key"),
    };
    let from_java = |kind: &str| {
        let import = format!("keytool -importkeystore -noprompt -srckeystore {file} -srcstoretype {kind}");
        format!("`{import} -destkeystore {file}.p12 -deststoretype PKCS12 && {}`", from_pkcs12(&format!("{file}.p12")))
    };
    Some(match recognise(bytes, wanted)? {
        Format::EncryptedKey => ("an encrypted private key", format!("`openssl pkey -in {file} -out {file}.key`")),
        Format::Pkcs12 => (
            "a PKCS#12 store",
            format!("`{}` (add -legacy if OpenSSL calls its cipher unsupported)", from_pkcs12(&file)),
        ),
        Format::Jks => ("a Java key store (JKS)", from_java("JKS")),
        Format::Jceks => ("a Java key store (JCEKS)", from_java("JCEKS")),
        Format::Pkcs7 => ("a PKCS#7 bundle", format!("`openssl pkcs7 -in {file} -print_certs -out {file}.pem`")),
        Format::TrustedCertificate => {
            ("a certificate with OpenSSL's trust settings", format!("`openssl x509 -in {file} -out {file}.pem`"))
        }
        Format::DerCertificate => {
            ("a certificate in DER", format!("`openssl x509 -inform DER -in {file} -out {file}.pem`"))
        }
        Format::DerKey => ("a private key in DER", format!("`openssl pkey -inform DER -in {file} -out {file}.key`")),
    })
}

/// A path as one word of a shell command.
fn quoted(path: &str) -> String {
    match path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        true => path.to_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}
