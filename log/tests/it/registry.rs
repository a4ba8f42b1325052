//! The partition registry after power failures and damage.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use log::data_dir::{DataDir, Identity, Role};
use log::registry::{Entry, Event, PartitionKey, Registry};
use log::storage::Storage;
use log::storage::memory::{Call, Fault, MemStorage};
use proptest::prelude::*;
use protocol::metadata::configs::FlushPolicy;
use uuid::Uuid;

use crate::common::*;

fn root() -> PathBuf {
    PathBuf::from("/data/b")
}

fn formatted() -> MemStorage {
    let disk = disk();
    let identity =
        Identity { cluster_id: Uuid::from_u128(1), node_id: 1, role: Role::Broker, directory: Uuid::from_u128(2) };
    DataDir::format(&shared(&disk), &root(), &identity).expect("format");
    disk
}

fn shared(disk: &MemStorage) -> Arc<dyn Storage> {
    Arc::new(disk.clone())
}

fn open(disk: &MemStorage) -> Registry {
    Registry::open(&shared(disk), &root().join("registry")).expect("open")
}

fn key(n: u32) -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(u128::from(n / 4)), partition: n % 4 }
}

fn entries(registry: &Registry) -> BTreeMap<PartitionKey, Entry> {
    registry.iter().map(|(key, entry)| (*key, *entry)).collect()
}

fn fold(entries: &mut BTreeMap<PartitionKey, Entry>, key: PartitionKey, event: Event) {
    let mut entry = entries.get(&key).copied().unwrap_or_default();
    match event {
        Event::Removed => {
            entries.remove(&key);
            return;
        }
        Event::DirCreated => entry = Entry { dir_created: true, set_aside: false, ..entry },
        Event::PolicySaved(policy) => entry.policy = Some(policy),
        Event::SetAside => entry.set_aside = true,
    }
    entries.insert(key, entry);
}

fn arb_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        Just(Event::DirCreated),
        Just(Event::PolicySaved(FlushPolicy::Sync)),
        Just(Event::PolicySaved(FlushPolicy::Os)),
        Just(Event::Removed),
        Just(Event::SetAside),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn what_was_recorded_is_there_after_a_power_failure(
        groups in proptest::collection::vec(proptest::collection::vec((0u32..12, arb_event()), 1..8), 1..12),
    ) {
        let disk = formatted();
        let mut model = BTreeMap::new();
        let mut registry = open(&disk);
        for group in groups {
            let events: Vec<(PartitionKey, Event)> = group.into_iter().map(|(n, e)| (key(n), e)).collect();
            registry.record(&events).expect("record");
            events.iter().for_each(|(key, event)| fold(&mut model, *key, *event));
            prop_assert_eq!(entries(&registry), model.clone());
            disk.crash(&mut || false);
            registry = open(&disk);
            prop_assert_eq!(entries(&registry), model.clone());
        }
    }
}

#[test]
fn a_power_failure_during_compaction_loses_no_entry() {
    let base = formatted();
    let mut registry = open(&base);
    let mut model = BTreeMap::new();
    let mut events = Vec::new();
    for round in 0..1500u32 {
        let policy = if round % 2 == 0 { FlushPolicy::Sync } else { FlushPolicy::Os };
        events.push((key(round % 7), Event::PolicySaved(policy)));
        events.push((key(round % 7), Event::DirCreated));
    }
    registry.record(&events).expect("record");
    events.iter().for_each(|(key, event)| fold(&mut model, *key, *event));
    drop(registry);
    base.crash(&mut || false);
    let begin = base.calls();
    for stop in 0.. {
        let disk = base.fork();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.number >= begin + stop).then(|| Fault::Fail(std::io::Error::other("power is gone")))
        })));
        let opened = Registry::open(&shared(&disk), &root().join("registry")).is_ok();
        let mut dice = Dice(stop);
        disk.crash(&mut || dice.below(2) == 0);
        let registry = open(&disk);
        assert_eq!(entries(&registry), model, "cut off at call {stop}");
        let logs = disk.list(&root().join("registry")).expect("list");
        assert_eq!(logs.iter().filter(|e| e.is_dir).count(), 1);
        if opened {
            assert!(logs.iter().any(|e| e.name == "log-1"), "it did compact: {logs:?}");
            return;
        }
    }
}

#[test]
fn a_missing_or_emptied_registry_is_damage() {
    let disk = formatted();
    open(&disk).record(&[(key(1), Event::DirCreated)]).expect("record");
    disk.kill_process();
    let registry = root().join("registry");
    for file in disk.files_below(&registry).expect("files") {
        let forked = disk.fork();
        forked.remove(&file).expect("remove");
        let result = Registry::open(&shared(&forked), &registry);
        assert!(result.is_err(), "without {} it opened", file.display());
    }
    let forked = disk.fork();
    log::storage::remove_tree(&forked, &registry.join("log-0")).expect("remove");
    assert!(Registry::open(&shared(&forked), &registry).is_err());
}

/// Events above the end mark that a power failure tore were not acknowledged, but their loss is reported.
#[test]
fn a_torn_end_of_the_registry_is_reported() {
    let disk = formatted();
    let mut registry = open(&disk);
    registry.record(&[(key(1), Event::DirCreated)]).expect("record");
    let known = entries(&registry);
    drop(registry);
    disk.kill_process();
    assert_eq!(open(&disk).recovery().truncation, None);
    disk.kill_process();
    let files = disk.files_below(&root().join("registry")).expect("listed");
    let segment = files.iter().find(|file| file.extension().is_some_and(|e| e == "log")).expect("there is one");
    let mut bytes = disk.contents(segment).expect("read");
    bytes.extend([0x5a; 100]);
    disk.damage(segment, bytes).expect("damage");
    let registry = open(&disk);
    let truncation = registry.recovery().truncation.as_ref().expect("reported");
    assert_eq!((&truncation.file, truncation.bytes), (segment, 100));
    assert_eq!(entries(&registry), known);
}

/// A broker that forgot the looser policy would take its log for a synced one.
#[test]
fn damage_to_the_last_event_before_a_power_failure_is_not_taken_for_a_torn_write() {
    let disk = formatted();
    open(&disk).record(&[(key(1), Event::PolicySaved(FlushPolicy::Os))]).expect("record");
    disk.crash(&mut || false);
    let registry = root().join("registry");
    let files = disk.files_below(&registry).expect("listed");
    let segment = files.iter().find(|file| file.extension().is_some_and(|e| e == "log")).expect("there is one");
    let last = disk.contents(segment).expect("read").len() as u64 - 1;
    assert!(disk.flip(segment, last, 1).expect("flip"));
    assert!(matches!(Registry::open(&shared(&disk), &registry), Err(log::LogError::Damaged(_))));
}
