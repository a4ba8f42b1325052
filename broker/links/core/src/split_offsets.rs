//! Words what a switch costs the link's groups that have offsets in the topics of another link.
//!
//! No link carries those offsets: the group's link cannot tell whether the other one has copied the records before them, or will rewind
//! them, and the topic's link does not own the group.

use cuts::limits::SPLIT_OFFSETS_NAMED_MAX;
use protocol::rpc::pb::cuts::v1::{GroupAndTopic, SplitOffsets};

use crate::catalog::findings::shown;
use crate::limits::REFUSAL_LIST_BYTES_MAX;

const COST: &str = "no link carries the offsets that its groups have in another link's topics, so they may skip records \
                    here or read them again";

/// What a mirror keeps of the owner's list.
pub(crate) fn bounded(split: &SplitOffsets) -> SplitOffsets {
    let first = split.named.iter().take(SPLIT_OFFSETS_NAMED_MAX);
    let named = first.map(|it| GroupAndTopic { group: shown(&it.group), topic: shown(&it.topic) }).collect();
    SplitOffsets { named, count: split.count }
}

/// Why a switchover is refused.
pub(crate) fn refusal(split: &SplitOffsets) -> String {
    format!(
        "{COST}: {}; delete those offsets at the owner if they are unused, or use --allow-split-offsets and set them here afterwards",
        list(split, REFUSAL_LIST_BYTES_MAX)
    )
}

/// Puts the warning among those of a report, in place of an earlier one.
pub(crate) fn warn(warnings: &mut Vec<String>, split: Option<&SplitOffsets>) {
    warnings.retain(|warning| !warning.starts_with(COST));
    warnings.extend(split.map(|split| format!("{COST}, unless you set those offsets: {}", list(split, usize::MAX))));
}

/// Names the pairs that fit, but at least one, and counts the others.
fn list(split: &SplitOffsets, bytes_max: usize) -> String {
    let mut names: Vec<_> = split.named.iter().map(|it| format!("group {} in topic {}", it.group, it.topic)).collect();
    while names.len() > 1 && names.join(", ").len() > bytes_max {
        names.pop();
    }
    match split.count.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        rest => format!("{} (and {rest} more)", names.join(", ")),
    }
}
