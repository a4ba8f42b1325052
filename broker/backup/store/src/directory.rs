//! A store in a directory, which may be on a network file system.
//!
//! An object is written under another name, synced, and then hard-linked to its own. So it appears all at once, and of two writers only one
//! succeeds. The directory itself is never created: if it is missing, it is probably not mounted, and a backup would fill the local disk.
//! An unmounted share can also leave an empty directory, so an object is written only beside the first object of its history.

use crate::failure::Action;
use crate::limits::{DIRECTORY_THREADS, LIST, PARTIAL_FILE_AGE, time_for};
use archive::store::{Call, Entry, Listing, Store, StoreError};
use bytes::Bytes;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::Semaphore;
use transport::machine;

/// The folder of objects that are being written. Names that begin with a dot are no objects.
const PARTIAL: &str = ".partial";

#[derive(Debug)]
pub(crate) struct Directory {
    root: Arc<Path>,
    threads: Arc<Semaphore>,
    is_swept: AtomicBool,
}

/// Refuses a name that could lead out of the store. Names are made from what objects say.
pub(crate) fn check_name(name: &str) -> Result<(), StoreError> {
    if name.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
        return Err(StoreError::Refused(format!("{name:?} is not a valid name of an object")));
    }
    Ok(())
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Self {
        let threads = Arc::new(Semaphore::new(DIRECTORY_THREADS));
        Self { root: root.into(), threads, is_swept: AtomicBool::new(false) }
    }

    /// Runs `work` with the root and the path of `name`, on a thread that may block.
    async fn run<T: Send + 'static>(
        &self,
        action: Action,
        name: &str,
        time: Duration,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        if !(action == Action::List && name.is_empty()) {
            check_name(name)?;
        }
        let (root, path, own_name) = (Arc::clone(&self.root), self.root.join(name), name.to_owned());
        assert!(path.starts_with(&root), "a checked name is relative to the store");
        let working = async {
            let turn = Arc::clone(&self.threads).acquire_owned().await;
            let blocking = move || {
                let _turn = turn;
                work(&root, &path).map_err(|error| explain(&error, action, &root, &own_name))
            };
            machine::blocking(blocking).await.ok()
        };
        tokio::time::timeout(time, working).await.ok().flatten().unwrap_or_else(|| {
            let path = self.root.join(name);
            let what = format!("cannot {} {}: the file system has not answered in time", action.verb(), path.display());
            Err(StoreError::Unreachable(what))
        })
    }
}

fn explain(error: &io::Error, action: Action, root: &Path, name: &str) -> StoreError {
    let about = format!("cannot {} {}", action.verb(), root.join(name).display());
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory if !root.is_dir() => {
            StoreError::Refused(format!("{about}: the directory {} does not exist", root.display()))
        }
        ErrorKind::NotFound if action != Action::Create => StoreError::NotFound(name.to_owned()),
        ErrorKind::AlreadyExists => StoreError::Exists(name.to_owned()),
        ErrorKind::PermissionDenied
        | ErrorKind::ReadOnlyFilesystem
        | ErrorKind::Unsupported
        | ErrorKind::IsADirectory
        | ErrorKind::NotADirectory => StoreError::Refused(format!("{about}: {error}")),
        _ => StoreError::Unreachable(format!("{about}: {error}")),
    }
}

/// The folders between the root and an object, from the top.
fn folders<'a>(root: &Path, path: &'a Path) -> Vec<&'a Path> {
    let mut folders: Vec<&Path> = path.ancestors().skip(1).take_while(|folder| *folder != root).collect();
    folders.reverse();
    folders
}

fn make_folder(path: &Path) -> io::Result<()> {
    fs::create_dir(path).or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

fn expect_history(root: &Path, first_object: &str) -> io::Result<()> {
    if root.join(first_object).try_exists()? {
        return Ok(());
    }
    let why = format!("the store has no object {first_object}; check that its directory is mounted");
    Err(io::Error::new(ErrorKind::PermissionDenied, why))
}

fn create(root: &Path, path: &Path, partial: &Path, parts: &[Bytes], first_object: Option<&str>) -> io::Result<()> {
    make_folder(&root.join(PARTIAL))?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o660).open(partial)?;
    // Only now: if the share is unmounted after this check, the partial file goes with it, and cannot be linked.
    first_object.map_or(Ok(()), |name| expect_history(root, name))?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.sync_all()?;
    let folders = folders(root, path);
    folders.iter().try_for_each(|folder| make_folder(folder))?;
    let published = fs::hard_link(partial, path);
    // Another writer may have made a folder, or the object, and not have synced it yet.
    for folder in folders.into_iter().rev().chain([root]) {
        File::open(folder)?.sync_all()?;
    }
    published
}

/// Removes what crashes have left of objects. What stays only takes room.
fn sweep(root: &Path) {
    for file in fs::read_dir(root.join(PARTIAL)).into_iter().flatten().flatten() {
        let written = file.metadata().and_then(|metadata| metadata.modified());
        if written.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > PARTIAL_FILE_AGE)) {
            fs::remove_file(file.path()).ok();
        }
    }
}

fn read_at(file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

fn entry(name: String, metadata: &Metadata) -> io::Result<Entry> {
    let since = metadata.modified()?.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
    Ok(Entry { name, size: metadata.len(), created_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX) })
}

/// `front` comes before each name.
fn list(root: &Path, path: &Path, front: &str) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let children = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && root.is_dir() => return Ok(listing),
        other => other?,
    };
    for child in children {
        let child = child?;
        let Some(name) = child.file_name().into_string().ok().filter(|name| !name.starts_with('.')) else { continue };
        match fs::metadata(child.path()) {
            Ok(metadata) if metadata.is_dir() => listing.folders.push(format!("{front}{name}")),
            Ok(metadata) => listing.objects.push(entry(format!("{front}{name}"), &metadata)?),
            // It has expired meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    listing.objects.sort_by(|a, b| a.name.cmp(&b.name));
    listing.folders.sort();
    Ok(listing)
}

fn delete(root: &Path, path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    // As in a bucket, a folder ends with its last object. Removing one that has more fails.
    folders(root, path).into_iter().rev().try_for_each(fs::remove_dir).ok();
    Ok(())
}

impl Store for Directory {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        let time = time_for(parts.iter().map(|part| part.len() as u64).sum());
        let partial: PathBuf = self.root.join(PARTIAL).join(machine::uuid_v4().to_string());
        let first_object = archive::first_object_for(name);
        let is_swept = self.is_swept.swap(true, Ordering::Relaxed);
        Box::pin(self.run(Action::Create, name, time, move |root, path| {
            if !is_swept {
                sweep(root);
            }
            let created = create(root, path, &partial, &parts, first_object.as_deref());
            fs::remove_file(&partial).ok();
            created
        }))
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        Box::pin(async move {
            let reading = self.run(Action::Read, name, time_for(max_bytes).min(LIST), move |_, path| {
                let file = File::open(path)?;
                let size = file.metadata()?.len();
                if size > max_bytes { Ok(Err(size)) } else { read_at(&file, 0..size).map(Ok) }
            });
            reading.await?.map_err(|size| StoreError::TooLarge { name: name.to_owned(), size, limit: max_bytes })
        })
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        let time = time_for(range.end.saturating_sub(range.start)).min(LIST);
        Box::pin(self.run(Action::Read, name, time, move |_, path| {
            let file = File::open(path)?;
            let size = file.metadata()?.len();
            read_at(&file, range.start.min(size)..range.end.min(size))
        }))
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        let own_name = name.to_owned();
        Box::pin(self.run(Action::Read, name, time_for(0), move |_, path| entry(own_name, &fs::metadata(path)?)))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        let front = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        Box::pin(self.run(Action::List, folder, LIST, move |root, path| list(root, path, &front)))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            match self.run(Action::Delete, name, time_for(0), delete).await {
                Err(StoreError::NotFound(_)) => Ok(()),
                other => other,
            }
        })
    }

    fn lock<'a>(&'a self, _: &'a str, _: u64) -> Call<'a, ()> {
        let what = format!("cannot lock objects in {}: a directory has no locks", self.root.display());
        Box::pin(std::future::ready(Err(StoreError::Refused(what))))
    }
}
