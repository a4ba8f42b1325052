//! Checks that every running broker can read the backup, and that their disks can take it.

use futures_util::future::join_all;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, HistoryId};
use protocol::metadata::configs::Placement;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::archivist::v1::CheckStore;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::backup::v1::PlannedTopic;

use super::draft::Draft;
use crate::cluster::{about, broker_request};

/// The free bytes of the running brokers that take replicas, least first.
pub(super) async fn survey(
    draft: &Draft<'_>,
    store: &str,
    history: HistoryId,
) -> Result<Vec<(u64, BrokerId)>, ApiError> {
    let check = CheckStore { store: store.to_owned(), history: uuid_bytes(history.0), writes: false };
    let request = broker_request(draft.image, Request::CheckStore(check));
    let brokers: Vec<_> = draft.image.brokers.iter().filter(|one| one.is_active()).map(|one| one.id).collect();
    let asked: Vec<_> = brokers.iter().map(|id| draft.cluster.ask_broker(*id, request.clone())).collect();
    let (answers, mut free) = (join_all(asked).await, Vec::new());
    for (id, answer) in brokers.into_iter().zip(answers) {
        let mismatch = || ApiError::new(ErrorCode::Internal, "it has answered another request");
        let checked = answer.and_then(|answer| answer.store_checked.ok_or_else(mismatch));
        let checked = checked.map_err(|error| about(&format!("broker {id} cannot read the backup"), error))?;
        free.extend((draft.image.placement(id) == Placement::Open).then_some((checked.free_bytes, id)));
    }
    free.sort_unstable();
    Ok(free)
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

fn too_small(what: &str, needed: u64, place: &str, free: u64) -> Result<(), ApiError> {
    if needed <= free {
        return Ok(());
    }
    let message = format!("too little disk space: {what} about {}, and {place} {} free", mib(needed), mib(free));
    Err(ApiError { message, ..ApiError::bad(ErrorCode::UnfitForRestore, "bytes", needed, format!("at most {free}")) })
}

/// Refuses what cannot fit wherever the replicas go, and warns of what may not. Each topic comes with its largest partition's bytes.
pub(super) fn check(
    draft: &mut Draft<'_>,
    free: &[(u64, BrokerId)],
    topics: &[(&PlannedTopic, u64)],
) -> Result<(), ApiError> {
    let Some(&(least, fullest)) = free.first() else { return Ok(()) };
    let (mut total, mut everywhere) = (0_u64, 0_u64);
    for (topic, largest) in topics {
        let copies = (topic.replicas as usize).clamp(1, free.len());
        total = total.saturating_add(topic.bytes.saturating_mul(copies as u64));
        everywhere = everywhere.saturating_add(if copies == free.len() { topic.bytes } else { 0 });
        let (room, broker) = free[free.len() - copies];
        too_small(
            &format!("a partition of {} needs", topic.new_name),
            *largest,
            &format!("broker {broker} has"),
            room,
        )?;
    }
    too_small("each broker needs", everywhere, &format!("broker {fullest} has"), least)?;
    let all = free.iter().fold(0_u64, |sum, (bytes, _)| sum.saturating_add(*bytes));
    too_small("all replicas together need", total, "the brokers have", all)?;
    let share = total / free.len() as u64;
    if share > least {
        let (share, least) = (mib(share), mib(least));
        draft.report.warn(&format!(
            "broker {fullest} may run out of disk space: its share is about {share}, and it has {least} free"
        ));
    }
    Ok(())
}
