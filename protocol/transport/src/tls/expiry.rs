//! When the certificates of a set expire: its own certificate, the intermediate CAs that it sends, and the CAs that it trusts. Metrics,
//! the log, `config check` and the cluster's health all get their dates from here.

use crate::limits::{TLS_EXPIRIES_REPORTED_MAX, TLS_EXPIRY_WARNING_MS};
use protocol::rpc::pb::common::v1::ExpiringCertificate;
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::path::{Path, PathBuf};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

/// The most characters of a subject that are reported: every heartbeat repeats it.
const SUBJECT_CHARS_MAX: usize = 200;

/// The end of one certificate's validity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The file that holds the certificate.
    pub file: PathBuf,
    /// It is a CA that peers are checked against, and not part of the chain that this side presents.
    pub is_trusted_ca: bool,
    pub subject: String,
    /// The first second at which it is valid, since 1970.
    pub not_before: i64,
    /// The last second at which it is valid.
    pub not_after: i64,
}

impl Expiry {
    /// The certificates of one file, the first to expire first. A certificate is left out if the file also has a renewal of it, with the
    /// same subject and key.
    pub(super) fn of_file(file: &Path, is_trusted_ca: bool, certificates: &[CertificateDer<'_>]) -> Vec<Self> {
        let parsed: Vec<_> =
            certificates.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect();
        let is_renewed = |old: &X509Certificate<'_>| {
            parsed.iter().any(|new| {
                new.subject().as_raw() == old.subject().as_raw()
                    && new.public_key().raw == old.public_key().raw
                    && new.validity().not_after > old.validity().not_after
            })
        };
        let current = parsed.iter().filter(|cert| !(is_trusted_ca && is_renewed(cert)));
        let expiry = |cert: &X509Certificate<'_>| Self {
            file: file.to_path_buf(),
            is_trusted_ca,
            subject: cert.subject().to_string().chars().take(SUBJECT_CHARS_MAX).collect(),
            not_before: cert.validity().not_before.timestamp(),
            not_after: cert.validity().not_after.timestamp(),
        };
        let mut found: Vec<Self> = current.map(expiry).collect();
        found.sort_by_key(|expiry| expiry.not_after);
        found
    }

    /// Selects the certificates of one file that deserve a warning: those that expired most recently, and those that
    /// will expire soon. Each kind has its own limit, so that long-expired CAs cannot hide one that is in use. `now` is
    /// in seconds since 1970.
    pub(super) fn near(sorted: &[Self], now: i64) -> impl Iterator<Item = &Self> {
        let (expired, valid) = sorted.split_at(sorted.partition_point(|it| it.not_after < now));
        let soon =
            valid.iter().take_while(move |it| (it.not_after - now).saturating_mul(1_000) < TLS_EXPIRY_WARNING_MS);
        let last = &expired[expired.len().saturating_sub(TLS_EXPIRIES_REPORTED_MAX)..];
        last.iter().chain(soon.take(TLS_EXPIRIES_REPORTED_MAX))
    }

    /// As a node reports it to the active controller.
    pub(super) fn report(&self, set: &str) -> ExpiringCertificate {
        ExpiringCertificate {
            set: set.to_owned(),
            is_trusted_ca: self.is_trusted_ca,
            subject: self.subject.clone(),
            not_before: self.not_before,
            not_after: self.not_after,
        }
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.is_trusted_ca { "CA" } else { "certificate" };
        let verb = if self.not_after < super::files::now() { "expired" } else { "expires" };
        write!(f, "the {what} {:?} in {} {verb} at {}", self.subject, self.file.display(), date(self.not_after))
    }
}

/// Seconds since 1970, as messages show them: `2030-01-31 12:00:00 UTC`.
pub fn date(seconds: i64) -> String {
    match ASN1Time::from_timestamp(seconds).map(|time| time.to_datetime()) {
        Ok(time) => format!("{} {:02}:{:02}:{:02} UTC", time.date(), time.hour(), time.minute(), time.second()),
        Err(_) => format!("{seconds} seconds after 1970"),
    }
}
