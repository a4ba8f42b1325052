//! Reads the copies of the metadata that brokers keep in their data directories.

use super::Survivors;
use super::successor::newest_in;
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
    /// The newest incarnation that the files beside it name, 0 for none.
    heard_of: u64,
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
            Ok(copy) => Ok(DiskCopy { heard_of: heard_of(&path)?, path, copy }),
            Err(why) => Err(Failure::new(Exit::Usage, format!("--broker-data {}: {why}", path.display())).advise(
                "check the path; if the copy is damaged, or the broker stopped before it wrote one, leave it out and use --force",
            )),
        }
    };
    paths.iter().map(read_one).collect()
}

fn heard_of(copy: &Path) -> Result<u64, Failure> {
    copy.parent().map_or(Ok(0), newest_in).map_err(|why| {
        Failure::new(Exit::Usage, format!("--broker-data {why}")).advise(
            "it may name a newer incarnation; to go on without it, copy those of `metadata`, `announced` and `incarnation` that are \
             intact to an empty directory, and name that",
        )
    })
}

fn set_aside_copy(directory: &Path) -> Option<String> {
    let mut names = std::fs::read_dir(directory).ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.find(|name| name.starts_with(&format!("{FILE_NAME}-")))
}

/// Why a copy may not be the source of a recovery. It cannot tell by itself whether the cluster has gone on since, or still runs.
pub(super) fn doubt(source: &DiskCopy, survivors: &Survivors) -> Option<String> {
    let refusing = survivors.refusing.first();
    let refusing = refusing
        .map(|address| format!("the node at {address} runs but cannot be asked; check the login and TLS, or stop it"));
    let answering = survivors.answers.iter().map(|(_, answer)| answer.broker_id);
    let known: BTreeSet<u32> = answering.chain(survivors.copies.iter().map(|other| other.copy.broker.0)).collect();
    let missing = source.image().brokers.iter().filter(|broker| !known.contains(&broker.id.0)).map(|broker| {
        format!("broker {} may have newer metadata; give its data too, or use --force if that is lost", broker.id)
    });
    let reasons: Vec<String> = refusing.into_iter().chain(missing).collect();
    (!reasons.is_empty()).then(|| reasons.join("; also, "))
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
            successor: if self.heard_of == image.cluster.incarnation { 0 } else { self.heard_of },
            batch_no: image.batch_no.0,
            hashes: vec![image.chain_hash],
            complete_ms_ago: complete_at_ms.and_then(age).and_then(|age| age.as_millis().try_into().ok()),
            log: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::BrokerId;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::features::METADATA_VERSION_MAX;
    use protocol::metadata::record::{ClusterFormed, Fact};
    use uuid::Uuid;

    const ANNOUNCED: &[u8] = b"SEAWSTAT\x01\x00\x00\x00\x16\x00\x00\x00\x29\x68\x3e\x901\n1000000008\n::1 9093\n";
    const INCARNATION: &[u8] = b"SEAWSTAT\x01\x00\x00\x00\x05\x00\x00\x00\x3c\x42\xdc\x72\x88\xa8\xd6\xb9\x07";

    #[test]
    fn a_disk_tells_of_the_newer_incarnation_that_its_broker_has_heard_of() {
        let directory = std::env::temp_dir().join(format!("seawall-broker-data-{}", Uuid::new_v4()));
        std::fs::create_dir(&directory).expect("a new name");
        let write = |name: &str, bytes: &[u8]| std::fs::write(directory.join(name), bytes).expect("room");
        let successor = |given: PathBuf| read(&[given]).ok().map(|copies| copies[0].survivor().successor);
        let mut image = MetadataImage::default();
        let (cluster_id, metadata_version) = (Uuid::from_u128(2), METADATA_VERSION_MAX);
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        write(FILE_NAME, &BrokerCopy { broker: BrokerId(1), complete_at_ms: None, image }.encode());
        assert_eq!(successor(directory.clone()), Some(0));
        write("announced", ANNOUNCED);
        assert_eq!(successor(directory.clone()), Some(1_000_000_008));
        assert_eq!(successor(directory.join(FILE_NAME)), Some(1_000_000_008));
        write("incarnation", INCARNATION);
        assert_eq!(successor(directory.clone()), Some(2_000_000_008));
        write("announced", &ANNOUNCED[..ANNOUNCED.len() - 1]);
        assert_eq!(successor(directory.clone()), None, "damage does not count as no announcement");
        std::fs::remove_dir_all(&directory).expect("it was created above");
    }
}
