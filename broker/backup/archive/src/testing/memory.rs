//! A store in memory, with a clock that the test sets, locks, and faults. Each call lets other futures run once, and then takes effect.

use super::yield_once;
use crate::store::{Call, Entry, Listing, Store, StoreError};
use bytes::Bytes;
use futures_util::future::FutureExt;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    Create,
    Read,
    ReadRange,
    Describe,
    List,
    Delete,
    Lock,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The call fails without an effect.
    Before(StoreError),
    /// The call takes effect, and then fails.
    After(StoreError),
    /// A creation ignores that the name is taken.
    Overwrite,
    /// A read returns one wrong bit.
    Flip,
    /// The object is not found, or the folder is listed as empty.
    Absent,
}

type Faults = Box<dyn FnMut(Op, &str) -> Option<Fault> + Send>;

#[derive(Clone)]
struct Object {
    bytes: Bytes,
    created_ms: u64,
    locked_until_ms: u64,
}

#[derive(Default)]
struct Inner {
    objects: BTreeMap<String, Object>,
    now_ms: u64,
    calls: BTreeMap<Op, u64>,
    bytes_read: u64,
    faults: Option<Faults>,
    /// That of the present call.
    fault: Option<Fault>,
}

impl Inner {
    fn object(&mut self, name: &str) -> Result<&mut Object, StoreError> {
        let is_shown = self.fault != Some(Fault::Absent);
        self.objects.get_mut(name).filter(|_| is_shown).ok_or_else(|| StoreError::NotFound(name.to_owned()))
    }

    fn put(&mut self, name: &str, bytes: Bytes) {
        self.objects.insert(name.to_owned(), Object { bytes, created_ms: self.now_ms, locked_until_ms: 0 });
    }

    fn deliver(&mut self, bytes: Bytes) -> Bytes {
        self.bytes_read += bytes.len() as u64;
        if self.fault != Some(Fault::Flip) || bytes.is_empty() {
            return bytes;
        }
        let mut flipped = bytes.to_vec();
        flipped[bytes.len() / 2] ^= 1;
        flipped.into()
    }
}

fn entry(name: &str, object: &Object) -> Entry {
    Entry { name: name.to_owned(), size: object.bytes.len() as u64, created_ms: object.created_ms }
}

#[derive(Default)]
pub struct MemoryStore(Mutex<Inner>);

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryStore")
    }
}

impl MemoryStore {
    pub fn new() -> Arc<MemoryStore> {
        Arc::default()
    }

    pub fn set_time(&self, ms: u64) {
        self.inner().now_ms = ms;
    }

    pub fn names(&self) -> Vec<String> {
        self.inner().objects.keys().cloned().collect()
    }

    pub fn get(&self, name: &str) -> Option<Bytes> {
        self.inner().objects.get(name).map(|object| object.bytes.clone())
    }

    /// Creates an object, or changes the bytes of one.
    pub fn put(&self, name: &str, bytes: Bytes) {
        let mut inner = self.inner();
        match inner.objects.get_mut(name) {
            Some(object) => object.bytes = bytes,
            None => inner.put(name, bytes),
        }
    }

    pub fn remove(&self, name: &str) {
        self.inner().objects.remove(name);
    }

    /// Another store with the same objects and time.
    pub fn duplicate(&self) -> Arc<MemoryStore> {
        let inner = self.inner();
        Arc::new(MemoryStore(Mutex::new(Inner {
            objects: inner.objects.clone(),
            now_ms: inner.now_ms,
            ..Inner::default()
        })))
    }

    pub fn calls(&self, op: Op) -> u64 {
        self.inner().calls.get(&op).copied().unwrap_or(0)
    }

    pub fn bytes_read(&self) -> u64 {
        self.inner().bytes_read
    }

    /// `faults` is asked about each call, and must not use the store.
    pub fn set_faults(&self, faults: impl FnMut(Op, &str) -> Option<Fault> + Send + 'static) {
        self.inner().faults = Some(Box::new(faults));
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        op: Op,
        name: &'a str,
        effect: impl FnOnce(&mut Inner) -> Result<T, StoreError> + Send + 'a,
    ) -> Call<'a, T> {
        let answer = move |()| {
            let mut inner = self.inner();
            *inner.calls.entry(op).or_default() += 1;
            let fault = inner.faults.as_mut().and_then(|faults| faults(op, name));
            inner.fault.clone_from(&fault);
            match fault {
                Some(Fault::Before(error)) => Err(error),
                Some(Fault::After(error)) => effect(&mut inner).and(Err(error)),
                _ => effect(&mut inner),
            }
        };
        yield_once().map(answer).boxed()
    }
}

impl Store for MemoryStore {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        self.call(Op::Create, name, move |inner| {
            if inner.objects.contains_key(name) && inner.fault != Some(Fault::Overwrite) {
                return Err(StoreError::Exists(name.to_owned()));
            }
            inner.put(name, parts.concat().into());
            Ok(())
        })
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        self.call(Op::Read, name, move |inner| {
            let bytes = inner.object(name)?.bytes.clone();
            if bytes.len() as u64 > max_bytes {
                return Err(StoreError::TooLarge { name: name.to_owned(), size: bytes.len() as u64, limit: max_bytes });
            }
            Ok(inner.deliver(bytes))
        })
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        self.call(Op::ReadRange, name, move |inner| {
            let bytes = inner.object(name)?.bytes.clone();
            let end = range.end.min(bytes.len() as u64);
            Ok(inner.deliver(bytes.slice(range.start.min(end) as usize..end as usize)))
        })
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        self.call(Op::Describe, name, move |inner| Ok(entry(name, inner.object(name)?)))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        self.call(Op::List, folder, move |inner| {
            let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
            let mut listing = Listing::default();
            if inner.fault == Some(Fault::Absent) {
                return Ok(listing);
            }
            for (name, object) in inner.objects.range(prefix.clone()..) {
                let Some(rest) = name.strip_prefix(&prefix) else { break };
                match rest.find('/').map(|slash| &name[..prefix.len() + slash]) {
                    Some(child) if listing.folders.last().is_some_and(|last| last == child) => {}
                    Some(child) => listing.folders.push(child.to_owned()),
                    None => listing.objects.push(entry(name, object)),
                }
            }
            listing.folders.sort();
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.call(Op::Delete, name, move |inner| {
            if inner.objects.get(name).is_some_and(|object| object.locked_until_ms > inner.now_ms) {
                return Err(StoreError::Refused(format!("object {name} is locked")));
            }
            inner.objects.remove(name);
            Ok(())
        })
    }

    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()> {
        self.call(Op::Lock, name, move |inner| {
            let object = inner.object(name)?;
            object.locked_until_ms = object.locked_until_ms.max(until_ms);
            Ok(())
        })
    }
}
