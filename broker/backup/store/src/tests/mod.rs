//! Stores as their users see them: directories in temporary folders, and buckets on mock servers on loopback.

mod buckets;
mod directories;
mod mock;
mod settings;

use crate::config::{StoreConfig, StoreConfigError, take_stores};
use archive::store::{Store, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys of a store `far`, from `KEY=VALUE` separated by spaces.
fn values(pairs: &str) -> BTreeMap<String, String> {
    let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (format!("store.far.{key}"), value.to_owned())).collect()
}

fn config(pairs: &str) -> Result<StoreConfig, StoreConfigError> {
    take_stores(&mut values(pairs)).map(|stores| stores["far"].clone())
}

fn store(pairs: &str) -> Arc<dyn Store> {
    crate::open(&config(pairs).unwrap()).unwrap().store
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(outcome: Result<T, StoreError>) -> String {
    match outcome {
        Err(StoreError::Refused(text)) => text,
        other => panic!("not refused: {other:?}"),
    }
}
