//! Clients that use more than their quota.

use access::limits::{QUOTA_DEBT_MS_MAX, QUOTA_WINDOW_MS, SHARES_MAX};
use access::quotas::{
    Entity, EntityFilter, Name, NameFilter, QuotaError, QuotaKind, Quotas, Rate, Usage, thread_percent,
};
use std::net::IpAddr;

/// Each line has a quota and what a client uses: when, how much, and how long Kafka delays it after that. A negative amount is taken back.
const RATES: &str = include_str!("data/rates.txt");

fn only(name: &str) -> Option<Name> {
    Some(Name::Only(name.to_owned()))
}

fn entity(user: Option<Name>, client_id: Option<Name>) -> Entity {
    Entity { user, client_id, address: None }
}

fn quotas(kind: QuotaKind, set: &[(Entity, f64)]) -> Quotas {
    let mut quotas = Quotas::default();
    for (entity, value) in set {
        entity.check(kind, *value).expect("a legal quota");
        quotas.set(entity.clone(), kind, Some(*value));
    }
    quotas
}

#[test]
fn a_rate_over_the_last_seconds_is_measured_as_in_kafka() {
    let (mut delayed, mut count) = (0, 0);
    for line in RATES.lines() {
        let mut parts = line.split(' ');
        let bound: f64 = parts.next().expect("a quota").parse().expect("a number");
        let mut rate = Rate::default();
        for part in parts {
            let mut numbers = part.split(':').map(|number| number.parse::<i64>().expect("a number"));
            let mut next = || numbers.next().expect("three numbers");
            let (now, amount, expected) = (next() as u64 + 1_000_000, next(), next() as u64);
            rate.add(amount as f64, now);
            let delay = rate.excess_ms(bound, now);
            if !part.contains(":-") {
                assert_eq!(delay, expected, "{part} of {line}");
                (delayed, count) = (delayed + usize::from(expected > 0), count + 1);
            }
        }
    }
    assert!(count > 500 && delayed > 100, "{count} {delayed}");
}

#[test]
fn the_closest_quota_counts_and_is_shared_by_those_for_whom_it_is() {
    let (ann, c, default) = (only("ann"), only("c"), Some(Name::Default));
    let order = [
        entity(ann.clone(), c.clone()),
        entity(ann.clone(), default.clone()),
        entity(ann, None),
        entity(default.clone(), c.clone()),
        entity(default.clone(), default.clone()),
        entity(default.clone(), None),
        entity(None, c),
        entity(None, default),
    ];
    // Which of the clients below use the same quota up.
    let clients = [("ann", "c"), ("ann", "d"), ("bob", "c"), ("bob", "d")];
    let shared = [0b0001, 0b0001, 0b0011, 0b0001, 0b0001, 0b0011, 0b0101, 0b0101];
    for (first, expected) in shared.into_iter().enumerate() {
        let set: Vec<_> = order.iter().cloned().zip(1..).map(|(entity, bound)| (entity, f64::from(bound))).collect();
        let quotas = quotas(QuotaKind::BytesOut, &set[first..]);
        let mut usage = Usage::default();
        let of = |(user, client)| quotas.of_client(QuotaKind::BytesOut, user, client);
        usage.add(&of(clients[0]).expect("it is set"), 1_000_000.0, 0);
        let delayed = |client| of(client).map_or(0, |quota| usage.clone().add(&quota, 0.0, 0));
        let delayed = clients.iter().rev().fold(0, |bits, client| bits << 1 | u8::from(delayed(*client) > 0));
        assert_eq!(delayed, expected, "{:?}", set[first].0);
    }
    assert_eq!(Quotas::default().of_client(QuotaKind::BytesIn, "ann", "c"), None);
}

#[test]
fn a_client_that_waits_as_told_keeps_to_its_quota() {
    let quotas = quotas(QuotaKind::BytesIn, &[(entity(only("ann"), None), 1_000.0)]);
    let quota = quotas.of_client(QuotaKind::BytesIn, "ann", "c").expect("it is set");
    let (mut usage, mut now, mut sent) = (Usage::default(), 0, 0.0);
    while now < 600_000 {
        now += 1 + usage.add(&quota, 700.0, now);
        sent += 700.0;
    }
    let rate = sent / (now as f64 / 1_000.0);
    assert!((950.0..1_050.0).contains(&rate), "{rate}");
}

#[test]
fn one_long_request_stops_a_client_for_a_second_at_most() {
    let quotas = quotas(QuotaKind::RequestTime, &[(entity(None, Some(Name::Default)), 0.5)]);
    let quota = quotas.of_client(QuotaKind::RequestTime, "ann", "c").expect("it is set");
    assert!((thread_percent(1_000_000_000) - 100.0).abs() < 1e-9);
    let mut usage = Usage::default();
    assert_eq!(usage.add(&quota, thread_percent(10_000_000), 0), 0);
    assert_eq!(usage.add(&quota, thread_percent(60_000_000_000), 0), QUOTA_WINDOW_MS);
}

#[test]
fn new_connections_are_limited_for_each_address() {
    let address = |name| Entity { address: Some(name), ..Entity::default() };
    let short = Name::address("0:0:0:0:0:0:0:1").expect("an address");
    assert_eq!(short, Name::Only("::1".to_owned()));
    let quotas = quotas(QuotaKind::Connections, &[(address(Name::Default), 10.0), (address(short), 1_000.0)]);
    let mut usage = Usage::default();
    let mut served = |from: &str, now| {
        let quota = quotas.of_address(from.parse::<IpAddr>().expect("an address")).expect("there is a default");
        let delays: Vec<u64> = (0..200).filter_map(|_| usage.connect(&quota, now)).collect();
        assert!(delays.iter().all(|delay| *delay <= QUOTA_WINDOW_MS));
        (delays.iter().filter(|delay| **delay == 0).count(), delays.len())
    };
    assert_eq!(served("192.0.2.1", 0), (100, 110), "a burst at once, a second's worth late, and no more");
    assert_eq!(served("::ffff:192.0.2.1", 0), (0, 0), "the same address");
    assert_eq!([served("192.0.2.2", 0), served("::1", 0)], [(100, 110), (200, 200)]);
    assert_eq!(served("192.0.2.1", 3_000), (20, 30), "connections that were closed do not count");
}

#[test]
fn a_consumer_gets_its_rate_in_every_second() {
    let quotas = quotas(QuotaKind::BytesOut, &[(entity(only("ann"), None), 20_000.0)]);
    let quota = quotas.of_client(QuotaKind::BytesOut, "ann", "c").expect("it is set");
    let (mut usage, mut now, mut seconds) = (Usage::default(), 0, [0; 60]);
    while let Some(second) = seconds.get_mut(now as usize / 1_000) {
        *second += 5_000;
        now += usage.add(&quota, 5_000.0, now);
    }
    assert!(seconds[0] <= 40_000 && seconds[1..].iter().all(|bytes| *bytes == 20_000), "{seconds:?}");
}

#[test]
fn a_batch_that_is_worth_many_seconds_is_paid_for_in_full() {
    for (kind, burst_ms) in [(QuotaKind::BytesIn, 10_000), (QuotaKind::BytesOut, 1_000)] {
        let of = |bound| quotas(kind, &[(entity(only("ann"), None), bound)]).of_client(kind, "ann", "c");
        let (quota, mut usage) = (of(20_000.0).expect("it is set"), Usage::default());
        assert_eq!(usage.add(&quota, 1_000_000.0, 0), 50_000 - burst_ms);
        assert_eq!(usage.add(&quota, 0.0, 30_000), 20_000 - burst_ms, "a client that comes back early still waits");
        assert_eq!(usage.add(&quota, 1e12, 30_000), QUOTA_DEBT_MS_MAX);
        assert_eq!(usage.add(&of(1e9).expect("it is set"), 0.0, 30_000), 0, "a higher quota helps at once");
    }
}

#[test]
fn clients_that_change_their_names_all_the_time_share_one_rate_in_the_end() {
    let quotas = quotas(QuotaKind::BytesIn, &[(entity(None, Some(Name::Default)), 10.0)]);
    let mut usage = Usage::default();
    let mut delayed = 0;
    for number in 0..SHARES_MAX + 1_000 {
        let quota = quotas.of_client(QuotaKind::BytesIn, "ann", &number.to_string()).expect("it is set");
        delayed += usize::from(usage.add(&quota, 1.0, 0) > 0);
    }
    assert_eq!(delayed, 900, "the first hundred of the last thousand use the rate up");
    let late = quotas.of_client(QuotaKind::BytesIn, "ann", "late").expect("it is set");
    assert_eq!(usage.add(&late, 1.0, 60_000), 0, "the others have not used anything lately");
}

#[test]
fn quotas_that_nobody_could_keep_to_are_refused() {
    let (ann, address) = (entity(only("ann"), None), Entity { address: Some(Name::Default), ..Entity::default() });
    let both = Entity { address: Some(Name::Default), ..ann.clone() };
    let (bytes, connections) = (QuotaKind::BytesIn, QuotaKind::Connections);
    assert_eq!(
        [both.check(bytes, 1.0), Entity::default().check(bytes, 1.0)],
        [Err(QuotaError::Entity), Err(QuotaError::Entity)]
    );
    assert_eq!(ann.check(connections, 1.0), Err(QuotaError::Kind { kind: connections }));
    assert_eq!(address.check(bytes, 1.0), Err(QuotaError::Kind { kind: bytes }));
    assert_eq!(entity(only(""), None).check(bytes, 1.0), Err(QuotaError::Name { bytes: 0 }));
    for value in ["localhost", "0:0:0:0:0:0:0:1"] {
        let named = Entity { address: only(value), ..Entity::default() };
        assert_eq!(named.check(connections, 1.0), Err(QuotaError::Address { value: value.to_owned() }));
    }
    for value in [0.0, -1.0, 1.5, f64::NAN, f64::INFINITY] {
        assert!(matches!(ann.check(bytes, value), Err(QuotaError::Value { .. })), "{value}");
    }
    assert_eq!(ann.check(QuotaKind::RequestTime, 1.5), Ok(()));
    assert_eq!(ann.check(QuotaKind::Mutations, 0.5), Ok(()));
    let error = ann.check(bytes, 1.5).expect_err("half a byte").to_string();
    assert_eq!(error, "producer_byte_rate is 1.5, allowed are whole numbers above 0");
}

#[test]
fn a_filter_finds_quotas_by_whom_they_are_for() {
    let set = [
        entity(only("ann"), None),
        entity(only("ann"), only("c")),
        entity(Some(Name::Default), None),
        entity(None, only("c")),
    ];
    let quotas = quotas(QuotaKind::BytesIn, &set.clone().map(|entity| (entity, 1.0)));
    let found = |user, client_id, strict| {
        let found = quotas.find(&EntityFilter { user, client_id, address: None, strict });
        set.iter().map(|entity| found.contains_key(entity)).collect::<Vec<_>>()
    };
    let ann = || Some(NameFilter::Exactly(Name::Only("ann".to_owned())));
    assert_eq!(found(None, None, false), [true, true, true, true]);
    assert_eq!(found(None, None, true), [false; 4]);
    assert_eq!(found(ann(), None, false), [true, true, false, false]);
    assert_eq!(found(ann(), None, true), [true, false, false, false]);
    assert_eq!(found(Some(NameFilter::Exactly(Name::Default)), None, false), [false, false, true, false]);
    assert_eq!(found(Some(NameFilter::Any), Some(NameFilter::Any), false), [false, true, false, false]);
    let mut quotas = quotas;
    quotas.set(set[0].clone(), QuotaKind::BytesIn, None);
    assert_eq!(quotas.find(&EntityFilter::default()).len(), 3);
    let names = QuotaKind::ALL.map(QuotaKind::name);
    assert_eq!(names.map(QuotaKind::from_name), QuotaKind::ALL.map(Some));
}
