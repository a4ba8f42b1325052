//! What the broker's script does, step by step. It has every kind of change at least once.

use log::registry::Event;
use protocol::metadata::configs::FlushPolicy;

use super::{Node, PARTITIONS, Stop};

/// Goes on if the disk was full.
pub(super) fn or_full(step: Result<(), Stop>) -> Result<(), Stop> {
    match step {
        Err(Stop::Full) => Ok(()),
        other => other,
    }
}

pub(super) fn first_run(node: &mut Node<'_>) -> Result<(), Stop> {
    or_full(node.store_epoch(5))?;
    for partition in 0..PARTITIONS {
        or_full(node.record_event(partition, Event::DirCreated))?;
        node.open(partition)?;
        or_full(node.append(partition, 3, 1))?;
        or_full(node.flush(partition))?;
    }
    or_full(node.record_event(1, Event::PolicySaved(FlushPolicy::Interval)))?;
    or_full(node.append(0, 9, 1))?;
    or_full(node.flush(0))?;
    or_full(node.append(0, 4, 2))?;
    or_full(node.append(2, 12, 2))?;
    or_full(node.flush(2))?;
    or_full(node.truncate(2, 6))?;
    or_full(node.append(2, 2, 3))?;
    or_full(node.flush(2))?;
    or_full(node.compact(2))?;
    or_full(node.flush(0))?;
    or_full(node.drop_head(0, 9))?;
    // These records go into the segment files that were just freed.
    or_full(node.append(0, 8, 3))?;
    or_full(node.flush(0))?;
    or_full(node.append(0, 2, 3))?;
    or_full(node.idle(0))?;
    or_full(node.append(1, 7, 2))?;
    or_full(node.flush(1))?;
    or_full(node.truncate(1, 2))?;
    or_full(node.append(1, 1, 4))?;
    or_full(node.idle(1))
}

pub(super) fn second_run(node: &mut Node<'_>) -> Result<(), Stop> {
    or_full(node.store_epoch(9))?;
    for partition in 0..PARTITIONS {
        node.open(partition)?;
    }
    or_full(node.append(0, 3, 4))?;
    or_full(node.flush(0))?;
    or_full(node.append(0, 2, 4))?;
    or_full(node.flush(0))?;
    or_full(node.append(3, 1, 4))?;
    or_full(node.flush(3))?;
    or_full(node.append(3, 1, 4))?;
    or_full(node.flush(3))?;
    node.begin_anew(3)?;
    or_full(node.append(3, 2, 4))?;
    or_full(node.flush(3))?;
    or_full(node.record_event(2, Event::PolicySaved(FlushPolicy::Sync)))?;
    or_full(node.append(2, 8, 4))?;
    or_full(node.flush(2))?;
    or_full(node.compact(2))?;
    or_full(node.drop_head(2, 3))?;
    or_full(node.reset(2, 40))?;
    or_full(node.append(2, 3, 5))?;
    or_full(node.flush(2))?;
    // The script ends with an unflushed append, so that there are usually records above the last end mark.
    or_full(node.append(1, 2, 5))?;
    or_full(node.flush(1))?;
    or_full(node.append(1, 1, 5))
}
