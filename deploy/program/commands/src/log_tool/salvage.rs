//! `seawall log salvage`: says what is left of a damaged log among a stopped broker's strays, and puts that back on request.

use broker::salvage::{SalvageError, put_back};
use client::cli::{Exit, Failure, Format};
use log::data_dir::parse_partition;
use log::salvage::{DamagedFiles, Salvage};
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::broker_copy::{BrokerCopy, FILE_NAME};
use std::path::Path;
use transport::outln;

use super::strays;

/// A leader that supports no such `metadata.version` would take a log with holes for a complete one.
const COMPARES_BASES_SINCE: u16 = 9;

#[derive(serde::Serialize)]
struct View<'a> {
    #[serde(flatten)]
    found: &'a Salvage,
    written: bool,
}

/// The data directory and the partition of a stray.
fn origin(stray: &Path) -> Option<(&Path, TopicPartition)> {
    let (topic, partition) = parse_partition(stray.file_name()?.to_str()?.split_once('.')?.0)?;
    let root = stray.ancestors().find(|dir| dir.ends_with("strays"))?.parent()?;
    stray.is_dir().then_some((root, TopicPartition { topic: TopicId(topic), partition }))
}

/// Whether a link copies this topic from another cluster.
fn is_mirror(copy: &BrokerCopy, topic: TopicId) -> bool {
    copy.image.links.of_topic(topic).is_some_and(|link| link.state.copies())
}

fn check_releases(copy: Option<&BrokerCopy>) -> Result<(), Failure> {
    let refused = |why| Failure::new(Exit::Refused, format!("{why}; then start this broker once, and try again"));
    let copy =
        copy.ok_or_else(|| refused("the broker has no copy of the metadata: start the controllers".to_owned()))?;
    let old = copy.image.brokers.iter().find(|broker| broker.max_metadata_version < COMPARES_BASES_SINCE);
    old.map_or(Ok(()), |old| Err(refused(format!("broker {} runs a release before 0.4: upgrade or remove it", old.id))))
}

pub(super) fn run(path: &Path, writes: bool, keeps_holes: bool, output: Format) -> Result<Exit, Failure> {
    let stray = std::fs::canonicalize(path).map_err(strays::unreadable(path))?;
    let wrong = || Failure::new(Exit::Usage, format!("{} is not a log that a broker has set aside", stray.display()));
    let (root, at) = origin(&stray).ok_or_else(wrong)?;
    let data = strays::open(root)?;
    let found = DamagedFiles::open(data.storage(), &stray).and_then(|files| files.examine());
    let found = found.map_err(|error| Failure::new(Exit::Other, error.to_string()))?;
    let copy = std::fs::read(root.join(FILE_NAME)).ok().and_then(|bytes| BrokerCopy::decode(&bytes).ok());
    let found = match copy.as_ref().filter(|copy| !keeps_holes && is_mirror(copy, at.topic)) {
        Some(copy) => found.for_mirror(copy.image.topic_config(at.topic).compaction.is_some()),
        None => found,
    };
    if writes {
        check_releases(copy.as_ref())?;
        put_back(&data, at, &stray, &found).map_err(|error| {
            let exit = if matches!(error, SalvageError::Occupied(_)) { Exit::Refused } else { Exit::Other };
            Failure::new(exit, error.to_string())
        })?;
    }
    if output == Format::Json {
        outln!("{}", serde_json::to_string(&View { found: &found, written: writes }).expect("numbers are JSON"));
        return Ok(Exit::Ok);
    }
    print(&found);
    if writes {
        let elect =
            format!("seawall partition elect TOPIC/{} --unclean --broker {}", at.partition, data.identity().node_id);
        outln!("the log is back; start the broker, and run `{elect}`");
    } else {
        outln!("nothing was changed; use --yes to put this log back");
    }
    Ok(Exit::Ok)
}

fn print(found: &Salvage) {
    outln!("the new log starts at offset {} and ends before {}", found.offsets.start, found.offsets.end);
    for (what, ranges) in [
        ("LOST", &found.lost),
        ("LEFT OUT, since their transaction may have been aborted; if it was not, it lacks them", &found.undecided),
        ("NOT ABORTED by a marker, which matters only to a mirror that runs release 0.3", &found.unmarked),
        ("OPEN, and aborted unless a coordinator still knows of their commit", &found.open),
        ("checked batch by batch, but not by their segment's hash", &found.unconfirmed),
    ] {
        ranges.iter().for_each(|offsets| outln!("offsets {} to {}: {what}", offsets.start, offsets.end - 1));
    }
    for abort in &found.aborts {
        outln!("offset {}: an abort marker for producer {}, for mirrors and backups", abort.offset, abort.producer_id);
    }
    if found.may_have_holes || !found.lost.is_empty() {
        outln!("a mirror that is ahead of this log, or has an open transaction, may report link-diverged; resync it");
        outln!("a backup may copy this partition again; pin a cut before the election to keep the LOST records");
    }
    if let Some(rest) = &found.cut_off {
        outln!("offsets {} to {}: CUT OFF, since this mirror's link copies them again", rest.start, rest.end - 1);
        outln!("those that the source lacks, as before a resync, then remain only in the damaged log");
        outln!("if the source is gone, or the link has switched since this broker stopped, use --keep-holes");
        outln!("that choice cannot be changed after --yes");
    } else if !found.is_end_known {
        outln!("the end of the log is damaged or unfinished: later records may be LOST too");
    }
    if found.may_have_holes {
        outln!("a link stops copying this partition until its mirror is resynced, which sets the mirror's log aside");
        outln!("a mirror that runs release 0.3 or earlier may show ABORTED records as committed");
        outln!("if the topic has transactions, upgrade its mirrors before the election");
    }
    if !found.has_state {
        outln!(
            "the state file is gone: deleted records in the first segment come back, and a link may rewind the log again"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::{BrokerId, LinkId};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::features::METADATA_VERSION_MAX;
    use protocol::metadata::image::MetadataImage;
    use protocol::metadata::links::{Link, LinkState, Patterns, Terms};
    use protocol::metadata::record::{ClusterFormed, Fact, TopicCreated, TopicLinked};
    use uuid::Uuid;

    const LINKED: TopicId = TopicId(Uuid::from_u128(1));
    const LOCAL: TopicId = TopicId(Uuid::from_u128(2));

    fn copy_with_link(state: LinkState) -> BrokerCopy {
        let (cluster_id, id) = (Uuid::from_u128(3), LinkId(Uuid::from_u128(4)));
        let created =
            |topic, name: &str| TopicCreated { topic, name: name.to_owned(), replication_factor: 1, created_ms: 1 };
        let terms = Terms { topics: Patterns(vec!["orders".to_owned()]), ..Terms::default() };
        let mut image = MetadataImage::default();
        for fact in [
            Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version: METADATA_VERSION_MAX }),
            Fact::TopicCreated(created(LINKED, "orders")),
            Fact::TopicCreated(created(LOCAL, "notes")),
            Fact::LinkSet(Link { id, name: "dr".to_owned(), state, terms, turn: 1, step: 1, ..Link::default() }),
            Fact::TopicLinked(TopicLinked { topic: LINKED, link: Some(id) }),
        ] {
            image.fold(&fact);
        }
        BrokerCopy { broker: BrokerId(1), complete_at_ms: None, image }
    }

    #[test]
    fn a_log_counts_as_a_mirror_only_while_its_link_would_copy_the_rest_again() {
        let copying = [LinkState::Mirroring, LinkState::Resyncing, LinkState::TakingOver];
        for state in LinkState::ALL {
            let copy = copy_with_link(state);
            assert_eq!(is_mirror(&copy, LINKED), copying.contains(&state), "{state:?}");
            assert!(!is_mirror(&copy, LOCAL), "{state:?}");
        }
    }
}
