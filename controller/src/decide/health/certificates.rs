//! Findings about certificates and CAs that have expired or soon will. Nodes report only such certificates, each
//! judging by its own clock.

use super::finding::{Finding, Kind};
use super::reports::{Certificate, Condition};
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::text::some_of;
use std::collections::BTreeMap;

/// A certificate makes the cluster unhealthy only when less than 1/`LIFETIME_PARTS` of its lifetime is left. Tools
/// renew short-lived certificates after half or two thirds of their lifetime, and waiting for that renewal is normal.
const LIFETIME_PARTS: i64 = 4;

fn kind(certificate: &Certificate) -> Kind {
    match certificate.seconds_left {
        ..0 if certificate.is_trusted_ca => Kind::CaExpired,
        ..0 => Kind::CertificateExpired,
        left if left < certificate.lifetime_seconds / LIFETIME_PARTS => Kind::CertificateExpires,
        _ => Kind::CertificateShortLived,
    }
}

/// The setting that names the file of a certificate.
fn setting(certificate: &Certificate) -> String {
    let file = if certificate.is_trusted_ca { "ca" } else { "cert" };
    match certificate.set.as_str() {
        "node" => format!("tls.{file}"),
        listener => format!("{listener}.tls.{file}"),
    }
}

/// One finding for each certificate, however many nodes and listeners use it.
pub(super) fn findings<'a>(nodes: impl Iterator<Item = (&'a String, &'a Condition)>, found: &mut Vec<Finding>) {
    let mut uses: BTreeMap<_, Vec<(&String, String)>> = BTreeMap::new();
    for (node, condition) in nodes {
        for it in &condition.certificates {
            uses.entry((kind(it), it.is_trusted_ca, &it.subject, &it.expiry)).or_default().push((node, setting(it)));
        }
    }
    for ((kind, is_trusted_ca, subject, expiry), uses) in uses {
        let named: Vec<_> = uses.iter().take(HEALTH_NAMED_MAX).map(|(node, key)| format!("{key} of {node}")).collect();
        let (cost, verb) = match kind {
            Kind::CertificateExpired => ("peers refuse new connections that use it", "expired"),
            Kind::CaExpired => {
                ("clients that check the dates of CAs, as OpenSSL does, refuse what it has signed", "expired")
            }
            _ => ("nothing yet", "expires"),
        };
        let (what, next) = match is_trusted_ca {
            true => {
                ("CA", "add a new CA to the file, replace the certificates that the old one has signed, and remove it")
            }
            false => ("certificate", "replace the file with a renewed certificate; no restart is needed"),
        };
        let mut nodes: Vec<String> = uses.iter().map(|(node, _)| (*node).clone()).collect();
        nodes.dedup();
        found.push(Finding {
            why: format!("it is in {}", some_of(&named, uses.len())),
            cost: cost.to_owned(),
            next: next.to_owned(),
            nodes,
            ..Finding::new(kind, format!("the {what} {subject:?} {verb} at {expiry}"))
        });
    }
}
