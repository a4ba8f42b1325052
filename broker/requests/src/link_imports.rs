//! Stores the group offsets and transactional ids that a link brings from its other cluster, or a restore from a backup.
//! `broker_coordinators::imports` decides; this only asks the coordinators.
//!
//! A mirror may never have had a group or a transaction, so an import creates the internal topic first. One that names nothing does only
//! that, on any broker.

use protocol::error::ApiError;
use protocol::ids::LinkId;
use protocol::rpc::pb::archivist::v1::RestoreOffsets;
use protocol::rpc::pb::links::v1::{ImportOffsets, ImportTransactions};

use crate::Caller;
use crate::admin::Admin;
use crate::coordinators::coordinator_routing;
use crate::cuts::ask_all;
use crate::transaction_coordinators::Transactions;
use broker_coordinators::{Coordinators, imports};

/// Returns once the offsets are committed. `coordinator_epoch` is that of the link's coordinator.
pub async fn offsets(
    groups: &Coordinators,
    admin: &Admin,
    (link, coordinator_epoch): (LinkId, u32),
    import: ImportOffsets,
) -> Result<(), ApiError> {
    imports::expect_closed(&groups.images.load(), link)?;
    let image = coordinator_routing(groups, admin, &Caller::own()).await?.image;
    let questions = imports::offsets(&image, groups.me, (link, coordinator_epoch), import)?;
    ask_all(groups, questions).await.into_iter().try_for_each(|(at, answer)| imports::offsets_answered(at, answer))
}

/// Commits offsets in the topics of the running restore. Returns once they are committed.
pub async fn restored_offsets(groups: &Coordinators, admin: &Admin, request: RestoreOffsets) -> Result<(), ApiError> {
    imports::expect_restore(&groups.images.load(), &request)?;
    let image = coordinator_routing(groups, admin, &Caller::own()).await?.image;
    let questions = imports::restored(&image, groups.me, request)?;
    ask_all(groups, questions).await.into_iter().try_for_each(|(at, answer)| imports::offsets_answered(at, answer))
}

/// Returns once the ids are committed.
pub async fn transactions(
    transactions: &Transactions,
    admin: &Admin,
    link: LinkId,
    import: ImportTransactions,
) -> Result<(), ApiError> {
    let coordinators = &transactions.coordinators;
    imports::expect_closed(&coordinators.images.load(), link)?;
    let image = coordinator_routing(coordinators, admin, &Caller::own()).await?.image;
    let questions = imports::transactions(&image, coordinators.me, link, import)?;
    let answers = ask_all(coordinators, questions).await;
    answers.into_iter().try_for_each(|(at, answer)| imports::transactions_answered(at, answer))
}
