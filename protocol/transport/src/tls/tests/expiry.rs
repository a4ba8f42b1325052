//! Every certificate and CA of every set is watched for its expiry.

use super::certificates::*;
use super::issuing::{Draft, pem_of, v1};
use super::setup::Counts;
use crate::tls::{CERTIFICATE_EXPIRY, Credentials, Files, Use, date};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use std::time::{Duration, SystemTime};

const DAY: u64 = 86_400;

fn ca(name: &str, key: &KeyPair, days_left: u64) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = (SystemTime::now() + Duration::from_secs(days_left * DAY + 3_600)).into();
    params.self_signed(key).expect("a CA").pem()
}

fn key() -> KeyPair {
    KeyPair::generate().expect("a key")
}

/// The files of a listener with these CAs. Its own certificate is valid for one more day.
fn listener(authorities: &Authorities, cas: &[String]) -> Files {
    put(&authorities.path("cas.pem"), &cas.concat());
    authorities.files(Some(&broker(1)), Some("cas.pem"))
}

#[test]
fn each_listener_has_gauges_for_its_certificate_and_for_its_cas() {
    let (authorities, counts) = (Authorities::new(), Counts::default());
    let _counting = metrics::set_default_local_recorder(&counts);
    let days = |set: &str| counts.gauge(&format!("{CERTIFICATE_EXPIRY} set={set}")).map(|left| left as u64 / DAY);
    let files = listener(&authorities, &[ca("a", &key(), 300), ca("b", &key(), 5)]);
    let first = Credentials::load(files, Use::Listener).expect("good");
    Credentials::load_named(listener(&authorities, &[ca("c", &key(), 40)]), Use::Listener, "listener.apps")
        .expect("good");
    assert_eq!((days("client.ca"), days("listener.apps.ca")), (Some(5), Some(40)));
    assert!(days("client").is_some_and(|days| days <= 1) && days("listener.apps").is_some_and(|days| days <= 1));
    assert!(first.reload().expect("the CA file was replaced"));
    assert_eq!(days("client.ca"), Some(40));
}

#[test]
fn intermediate_and_trusted_cas_are_reported_unless_they_were_renewed() {
    let (authorities, kept) = (Authorities::new(), key());
    let cas = [
        ca("renewed", &kept, 2),
        ca("renewed", &kept, 300),
        ca("replaced", &key(), 3),
        ca("replaced", &key(), 300),
        ca("fine", &key(), 15),
    ];
    let files = listener(&authorities, &cas);
    let chain = files.pair.clone().expect("it shows one").cert;
    put(&chain, &(std::fs::read_to_string(&chain).expect("it was written") + &ca("intermediate", &key(), 4)));
    let reported = Credentials::load(files, Use::Listener).expect("good").expiry_report();
    let named: Vec<_> = reported.iter().skip(1).map(|it| (it.subject.as_str(), it.is_trusted_ca)).collect();
    assert_eq!(named, [("CN=intermediate", false), ("CN=replaced", true)]);
    assert!(reported.iter().all(|it| it.set == "client"), "{reported:?}");
}

#[test]
fn cas_that_expired_long_ago_do_not_hide_one_that_is_about_to() {
    let old = |year| pem_of(&[&Draft { years: (2000, year), ..v1("old") }.self_signed()]);
    let cas: Vec<_> = (2001..2011).map(old).chain([ca("in use", &key(), 3)]).collect();
    let authorities = Authorities::new();
    let reported = Credentials::load(listener(&authorities, &cas), Use::Listener).expect("good").expiry_report();
    let subjects: Vec<_> = reported.iter().filter(|it| it.is_trusted_ca).map(|it| it.subject.as_str()).collect();
    assert_eq!(subjects, ["CN=old", "CN=old", "CN=old", "CN=old", "CN=in use"]);
    assert!(reported.iter().any(|it| date(it.not_after).starts_with("2010-")), "the last to expire are kept");
}

#[test]
fn dates_can_be_read_by_people() {
    assert_eq!(date(1_896_091_205), "2030-01-31 12:00:05 UTC");
    assert!(date(i64::MAX).ends_with("seconds after 1970"));
}
