//! A store in a bucket of S3, GCS or Azure. An object is created by one conditional request, and no request is retried here.

use crate::connector::BytesMax;
use crate::failure::{Action, Failure};
use crate::limits::{FIRST_VERSIONS_REMEMBERED, LIST};
use crate::s3::S3;
use archive::store::{Call, Entry, Listing, Store, StoreError};
use bytes::Bytes;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use tokio::time::timeout;

pub(crate) struct Bucket {
    pub(crate) url: String,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
    pub(crate) objects: Box<dyn ObjectStore>,
    pub(crate) s3: Option<S3>,
    /// Present if first versions are read: their ids, by name.
    pub(crate) first_versions: Option<Mutex<BTreeMap<String, String>>>,
}

/// The clients hold credentials.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// An object without a time would look old enough to expire.
fn entry(name: &str, meta: &ObjectMeta) -> Result<Entry, Failure> {
    let created_ms = u64::try_from(meta.last_modified.timestamp_millis()).ok().filter(|ms| *ms > 0);
    let created_ms = created_ms.ok_or_else(|| Failure::Network("the store does not say how old it is".to_owned()))?;
    Ok(Entry { name: name.to_owned(), size: meta.size, created_ms })
}

impl Bucket {
    fn key(&self, name: &str) -> Result<Path, StoreError> {
        crate::directory::check_name(name)?;
        Path::parse(format!("{}{name}", self.prefix)).map_err(|error| StoreError::Refused(error.to_string()))
    }

    fn error(&self, action: Action, name: &str, failure: Failure) -> StoreError {
        failure.into_error(action, &self.url, name)
    }

    /// The version to use. None: the current one.
    async fn version(&self, name: &str, key: &Path) -> Result<Option<String>, StoreError> {
        let (Some(s3), Some(remembered)) = (&self.s3, &self.first_versions) else { return Ok(None) };
        if let Some(version) = remembered.lock().get(name) {
            return Ok(Some(version.clone()));
        }
        let key: &str = key.as_ref();
        let found = within_time(s3.first_versions(key)).await;
        let mut found = found.map_err(|failure| self.error(Action::List, name, failure))?;
        let (_, version) = found.objects.remove(key).ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
        let mut remembered = remembered.lock();
        if remembered.len() >= FIRST_VERSIONS_REMEMBERED {
            remembered.clear();
        }
        remembered.insert(name.to_owned(), version.clone());
        Ok(Some(version))
    }

    /// None: the object ends before the range begins.
    async fn get(&self, name: &str, mut options: GetOptions, bytes_max: u64) -> Result<Option<GetResult>, StoreError> {
        let key = self.key(name)?;
        options.version = self.version(name, &key).await?;
        options.extensions.insert(BytesMax(bytes_max));
        let is_range = options.range.is_some();
        match self.objects.get_opts(&key, options).await.map_err(|error| Failure::within(&error)) {
            Ok(result) => Ok(Some(result)),
            Err(failure) if is_range && failure.has_status(416) => Ok(None),
            Err(failure) => Err(self.error(Action::Read, name, failure)),
        }
    }

    async fn bytes(&self, name: &str, range: Option<Range<u64>>, bytes_max: u64) -> Result<Bytes, StoreError> {
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let Some(result) = self.get(name, options, bytes_max).await? else { return Ok(Bytes::new()) };
        let expected = result.range.end.saturating_sub(result.range.start);
        let read = match expected <= bytes_max {
            true => result.bytes().await.map_err(|error| Failure::within(&error)),
            false => Err(Failure::TooLarge { size: expected, limit: bytes_max }),
        };
        let whole = read.and_then(|bytes| match bytes.len() as u64 == expected {
            true => Ok(bytes),
            false => Err(Failure::Network(format!("the store has sent {} of {expected} bytes", bytes.len()))),
        });
        whole.map_err(|failure| self.error(Action::Read, name, failure))
    }

    /// With whole keys as names.
    async fn list_keys(&self, folder: &Path) -> Result<Listing, Failure> {
        if let (Some(s3), Some(_)) = (&self.s3, &self.first_versions) {
            let prefix = if folder.is_root() { String::new() } else { format!("{folder}/") };
            return Ok(s3.first_versions(&prefix).await?.into_listing());
        }
        let found = self.objects.list_with_delimiter(Some(folder)).await.map_err(|error| Failure::within(&error))?;
        let objects: Result<_, _> = found.objects.iter().map(|meta| entry(meta.location.as_ref(), meta)).collect();
        Ok(Listing { objects: objects?, folders: found.common_prefixes.iter().map(Path::to_string).collect() })
    }
}

async fn within_time<T>(listing: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(LIST, listing).await.map_err(|_| Failure::Network(format!("the listing has not ended within {LIST:?}")))?
}

impl Store for Bucket {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        Box::pin(async move {
            let payload: PutPayload = parts.into_iter().filter(|part| !part.is_empty()).collect();
            let created = self.objects.put_opts(&self.key(name)?, payload, PutMode::Create.into()).await;
            created.map(drop).map_err(|error| self.error(Action::Create, name, Failure::within(&error)))
        })
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        Box::pin(self.bytes(name, None, max_bytes))
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        Box::pin(async move {
            if range.is_empty() {
                return self.describe(name).await.map(|_| Bytes::new());
            }
            let length = range.end - range.start;
            self.bytes(name, Some(range), length).await
        })
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        Box::pin(async move {
            // The answer to HEAD has no body, so it cannot say why it fails. Only an empty object needs it.
            let first_byte = GetOptions { range: Some(GetRange::Bounded(0..1)), ..GetOptions::default() };
            let mut found = self.get(name, first_byte, 1).await?;
            if found.is_none() {
                found = self.get(name, GetOptions { head: true, ..GetOptions::default() }, 0).await?;
            }
            let found = found.ok_or_else(|| StoreError::NotFound(name.to_owned()))?;
            entry(name, &found.meta).map_err(|failure| self.error(Action::Read, name, failure))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        Box::pin(async move {
            let key = if folder.is_empty() { Path::from(self.prefix.as_str()) } else { self.key(folder)? };
            let found = within_time(self.list_keys(&key)).await;
            let Listing { objects, folders } = found.map_err(|failure| self.error(Action::List, folder, failure))?;
            // Consoles make an empty object for a folder.
            let relative = |key: &str| {
                key.strip_prefix(&self.prefix).filter(|name| name.trim_end_matches('/') != folder).map(str::to_owned)
            };
            let objects = objects.into_iter().filter_map(|entry| Some(Entry { name: relative(&entry.name)?, ..entry }));
            let folders = folders.iter().filter_map(|folder| relative(folder));
            let mut listing = Listing { objects: objects.collect(), folders: folders.collect() };
            listing.objects.sort_by(|a, b| a.name.cmp(&b.name));
            listing.folders.sort();
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let Err(error) = self.objects.delete(&self.key(name)?).await else { return Ok(()) };
            match self.error(Action::Delete, name, Failure::within(&error)) {
                StoreError::NotFound(_) => Ok(()),
                // Azure deletes in batches, and reports a missing object inside a successful answer.
                StoreError::Unreachable(_) if matches!(self.describe(name).await, Err(StoreError::NotFound(_))) => {
                    Ok(())
                }
                error => Err(error),
            }
        })
    }

    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()> {
        Box::pin(async move {
            let Some(s3) = &self.s3 else {
                return Err(StoreError::Refused(format!("cannot lock objects in {}: only S3 has this call", self.url)));
            };
            let key = self.key(name)?;
            let version = self.version(name, &key).await?;
            let locked = s3.lock(key.as_ref(), version.as_deref(), until_ms).await;
            locked.map_err(|failure| self.error(Action::Lock, name, failure))
        })
    }
}
