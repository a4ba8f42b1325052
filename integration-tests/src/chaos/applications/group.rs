//! The members of a consumer group, which read the input topic and commit their offsets, and a client that watches
//! these offsets. Members never commit automatically, because the history could not say what they commit and when.

use super::worker::Incarnation;
use super::{Applications, Feature, GROUP};
use crate::checker::event::{Answer, KeyId, NO_ANSWER, Op, Process};
use client::{Admin, Consumer, Error};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The client sends a commit again if it has given up on the first attempt, which takes longer than this.
const RETRIED_AFTER: Duration = Duration::from_secs(1);

/// After how many of its polls a member commits, in percent. The others leave records that its successor reads again.
const COMMIT_PERCENT: u64 = 40;

pub(super) async fn member(applications: &Applications, me: &mut Incarnation) -> Result<(), String> {
    let Some(mut consumer) = me.join(applications, GROUP).await? else { return Ok(()) };
    // For each partition with records that are not committed yet: the offset that follows them.
    let mut uncommitted = BTreeMap::new();
    while me.goes_on(applications) {
        let records = applications.poll(me.process, Op::Consume { group: GROUP.to_owned() }, &mut consumer).await?;
        uncommitted.extend(records.iter().map(|record| (record.key, record.offset + 1)));
        if !uncommitted.is_empty()
            && me.random.chance(COMMIT_PERCENT)
            && let Err(error) = commit(applications, me.process, &consumer, &mut uncommitted).await
        {
            me.log(applications, error);
        }
        me.pause_ms(20, 150).await;
    }
    consumer.close().await.map_err(|error| error.to_string())
}

/// Commits the member's positions.
///
/// The client commits only the partitions that the member still owns, and does not say which these are. So the history
/// counts the commit as acknowledged for those whose position is the same before and after it.
async fn commit(
    applications: &Applications,
    process: Process,
    consumer: &Consumer,
    uncommitted: &mut BTreeMap<KeyId, u64>,
) -> Result<(), Error> {
    let setup = &applications.setup;
    let positions = || -> BTreeMap<KeyId, u64> {
        let position = |(partition, key): (u32, &KeyId)| Some((*key, consumer.position(setup.input, partition)?));
        (0..).zip(&setup.input_keys).filter_map(position).collect()
    };
    let mut offsets = positions();
    // The client also commits the start of a partition for which the group has no offset yet.
    offsets.retain(|key, position| *position == uncommitted.get(key).copied().unwrap_or(0));
    let op = Op::CommitOffsets { group: GROUP.to_owned(), offsets: offsets.clone().into_iter().collect() };
    let (of, began) = (setup.recorder.invoke(process, op), Instant::now());
    consumer.commit().await.inspect_err(|_| setup.recorder.info(process, of, NO_ANSWER))?;
    let after = positions();
    offsets.retain(|key, offset| after.get(key) == Some(offset));
    if offsets.values().any(|offset| *offset > 0) {
        applications.made_progress(Feature::Group);
    }
    let (keys, maybe_retried) = (offsets.into_keys().collect(), began.elapsed() >= RETRIED_AFTER);
    setup.recorder.ok(process, of, Answer::Committed { keys, maybe_retried });
    uncommitted.clear();
    Ok(())
}

/// Fetches the group's offsets more often than members commit, to see a lost commit before the next one hides it.
pub(super) async fn observer(applications: &Applications, me: &mut Incarnation) -> Result<(), String> {
    let admin = applications.admin().with_timeout(Duration::from_millis(500));
    while me.goes_on(applications) {
        if let Err(error) = fetch_offsets(applications, me.process, &admin, GROUP).await {
            me.log(applications, error);
        }
        me.pause_ms(40, 120).await;
    }
    Ok(())
}

/// Fetches and records a group's committed offset of each input partition.
pub(super) async fn fetch_offsets(
    applications: &Applications,
    process: Process,
    admin: &Admin,
    group: &str,
) -> Result<Vec<u64>, Error> {
    let setup = &applications.setup;
    let of = setup.recorder.invoke(process, Op::FetchOffsets { group: group.to_owned() });
    let found = admin.committed_offsets(group).await.inspect_err(|_| setup.recorder.info(process, of, NO_ANSWER))?;
    let mut offsets = vec![0; setup.input_keys.len()];
    for committed in found {
        offsets[committed.partition as usize] = committed.offset;
    }
    setup.recorder.ok(process, of, Answer::Offsets(setup.input_keys.iter().copied().zip(offsets.clone()).collect()));
    Ok(offsets)
}
