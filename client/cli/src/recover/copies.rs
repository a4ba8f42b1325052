//! Reads the copies of the metadata that brokers keep in their data directories.

use super::Survivors;
use super::verdict::Survivor;
use crate::exit::{Exit, Failure};
use protocol::metadata::broker_copy::{BrokerCopy, FILE_NAME};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

#[derive(Debug, Clone)]
pub(super) struct DiskCopy {
    path: PathBuf,
    copy: BrokerCopy,
}

/// Fails if any cannot be read, since that one may be the newest.
pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<DiskCopy>, Failure> {
    let read_one = |given: &PathBuf| {
        if let Some(kept) = set_aside_copy(given) {
            let text =
                format!("--broker-data {}: it has {kept} from before the controllers went back", given.display());
            return Err(
                Failure::new(Exit::Usage, text).advise("name that file or `metadata`, instead of the directory")
            );
        }
        let path = if given.is_dir() { given.join(FILE_NAME) } else { given.clone() };
        let bytes = std::fs::read(&path).map_err(|error| error.to_string());
        match bytes.and_then(|bytes| BrokerCopy::decode(&bytes).map_err(|error| error.to_string())) {
            Ok(copy) => Ok(DiskCopy { path, copy }),
            Err(why) => Err(Failure::new(Exit::Usage, format!("--broker-data {}: {why}", path.display())).advise(
                "check the path; if the copy is damaged, or the broker stopped before it wrote one, leave it out and use --force",
            )),
        }
    };
    paths.iter().map(read_one).collect()
}

fn set_aside_copy(directory: &Path) -> Option<String> {
    let mut names = std::fs::read_dir(directory).ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.find(|name| name.starts_with(&format!("{FILE_NAME}-")))
}

/// Why a copy may not be the source of a recovery. It cannot tell by itself whether the cluster has gone on since, or still runs.
pub(super) fn doubt(source: &DiskCopy, survivors: &Survivors) -> Option<String> {
    if let Some(address) = survivors.refusing.first() {
        return Some(format!("the node at {address} runs but cannot be asked; check the login and TLS, or stop it"));
    }
    let answering = survivors.answers.iter().map(|(_, answer)| answer.broker_id);
    let known: BTreeSet<u32> = answering.chain(survivors.copies.iter().map(|other| other.copy.broker.0)).collect();
    let missing = source.image().brokers.iter().find(|broker| !known.contains(&broker.id.0))?;
    Some(format!("broker {} may have newer metadata; give its data too, or use --force if that is lost", missing.id))
}

impl DiskCopy {
    pub(super) fn image(&self) -> &MetadataImage {
        &self.copy.image
    }

    pub(super) fn survivor(&self) -> Survivor {
        let BrokerCopy { broker, complete_at_ms, image } = &self.copy;
        let age = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms))?.elapsed().ok();
        Survivor {
            name: format!("the disk of broker {broker}"),
            address: self.path.display().to_string(),
            incarnation: image.cluster.incarnation,
            batch_no: image.batch_no.0,
            hashes: vec![image.chain_hash],
            complete_ms_ago: complete_at_ms.and_then(age).and_then(|age| age.as_millis().try_into().ok()),
            log: None,
        }
    }
}
