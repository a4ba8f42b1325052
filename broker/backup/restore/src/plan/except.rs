//! Topics that a whole restore leaves out. It names those that hold up a newer cut, but only the operator can give them up.

use archive::{Archive, Chosen, Moment, Topics, Wanted};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use std::collections::BTreeSet;

use super::report::Report;
use super::request::is_whole;
use crate::limits::EXCEPT_SUGGESTED_MAX;

pub(super) fn report(report: &mut Report, chosen: &Chosen, request: &RestoreBackupRequest) {
    let live: BTreeSet<&String> = chosen.state.live_topics().map(|(_, topic)| &topic.name).collect();
    for name in &request.except_topics {
        let text = match live.contains(name) {
            true => "these topics are left out, with the groups' offsets in them and their parts of transactions",
            false => "--except names topics that the cut does not have",
        };
        report.warn_of(name, text);
    }
}

/// Says what would have to be left out for a cut that is newer than `used`. It is only advice, so a store that fails gives none.
pub(super) async fn advice(
    archive: &Archive,
    request: &RestoreBackupRequest,
    wanted: Wanted,
    used: u64,
) -> Option<String> {
    if !is_whole(request) || request.inexact {
        return None;
    }
    let moment = match wanted.moment {
        // The uploads of the newest cut may trail in any topic.
        Moment::Latest => Moment::Cut(archive.newest_cut().await.ok()??.saturating_sub(1).max(1)),
        other => other,
    };
    let newer = archive.choose(&Wanted { moment, topics: Topics::All, groups: true, inexact: true }).await.ok()?;
    let head = newer.state.head();
    let inexact = head.inexact.clone().unwrap_or_default();
    let ids =
        inexact.topic_ids.iter().filter_map(|id| topic_id(id).ok()).chain(newer.lacks.iter().map(|lack| lack.at.topic));
    let names: BTreeSet<&str> = ids.filter_map(|id| Some(newer.state.topic(id)?.name.as_str())).collect();
    if head.number <= used || inexact.everything || inexact.groups || !(1..newer.topics.len()).contains(&names.len()) {
        return None;
    }
    let (number, time, count) = (head.number, archive::time_text(head.time_ms), names.len());
    let more = if count > EXCEPT_SUGGESTED_MAX { ",..." } else { "" };
    let names = Vec::from_iter(names.into_iter().take(EXCEPT_SUGGESTED_MAX)).join(",");
    Some(format!(
        "cut {number} at {time} has all but {count} topic(s); to do without those, give --except {names}{more}"
    ))
}
