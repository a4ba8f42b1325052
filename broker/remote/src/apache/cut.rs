//! Takes a cut from Kafka in three round trips: the offsets of groups, then the ends of partitions, and last what shows whether those
//! can be relied on. In this order no group is ahead of the records. Kafka cannot hold its commits, so the cut may tear transactions.
//! Topics with offsets or schemas each take another round trip, before and after the other ends.

use super::calls;
use super::catalog::Configs;
use super::ends::{self, Answers, Mark, Marks};
use super::layout::{self, Groups, Layout};
use super::offsets::{self, Quiet, Requests};
use super::survey::Survey;
use crate::errors::some_of;
use crate::limits::KAFKA_CUT;
use crate::pool::Pool;
use bytes::Bytes;
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::rpc::pb::cuts::v1::Cut;
use protocol::rpc::pb::link::v1::SyncRequest;
use std::collections::BTreeMap;
use tokio::time::{Instant, timeout_at};
use transport::machine;
use uuid::Uuid;

/// The orders that the mirror has chosen, by topic id.
#[derive(Debug, Default)]
pub(super) struct Orders(BTreeMap<Bytes, CutOrder>);

impl Orders {
    pub(super) fn asked_for(request: &SyncRequest) -> Self {
        let before = request.topics_before.iter().map(|id| (id.clone(), CutOrder::Before));
        Self(before.chain(request.topics_after.iter().map(|id| (id.clone(), CutOrder::After))).collect())
    }

    /// The default also serves a topic that the mirror has yet to create.
    fn of(&self, configs: &Configs, id: &Uuid, name: &str) -> CutOrder {
        self.0.get(&id.as_bytes()[..]).copied().unwrap_or_else(|| configs.cut_order(id, name))
    }
}

/// The error says why there is no cut.
pub(super) async fn take(
    pool: &Pool,
    survey: &Survey,
    orders: &Orders,
    is_switching: bool,
    deadline: Instant,
) -> Result<Cut, String> {
    let late = |_| format!("Kafka's brokers have not reported their offsets within {KAFKA_CUT:?}");
    let answers = timeout_at(deadline, ask(pool, survey, orders, is_switching)).await.map_err(late)??;
    answers.cut(machine::random().max(1), &survey.layout, &survey.terms)
}

async fn ask(pool: &Pool, survey: &Survey, orders: &Orders, is_switching: bool) -> Result<Answers, String> {
    let Survey { layout, terms, .. } = survey;
    // A cut without such a topic would pass for a complete one.
    let hidden = survey.absent.hidden();
    if !hidden.is_empty() {
        let topics = some_of(&hidden, ", ");
        return Err(format!(
            "the link's login may no longer see {topics}; allow it Read there, or exclude them from the link"
        ));
    }
    if is_switching && !survey.catalog.groups_unchecked.is_empty() {
        return Err(survey.catalog.groups_unchecked.clone());
    }
    // Stable offsets are refused while any transaction has one pending, which in a running pipeline is most of the time. The others are
    // the last committed ones, and only a switchover needs to know that none will follow.
    let requests = match &survey.groups {
        Ok(groups) if is_switching => stable_offsets(pool, survey, groups).await?,
        Ok(groups) => offsets::committed(groups, terms),
        Err(_) if terms.groups.0.is_empty() => Vec::new(),
        Err(why) => return Err(why.clone()),
    };
    let offsets = calls::each(pool, layout, requests).await?;
    let (starts, high_watermarks) =
        tokio::join!(marks(pool, layout, Mark::Start), high_watermarks(pool, survey, orders));
    let (starts, high_watermarks) = (starts?, high_watermarks?);
    let by_id = layout::by_id(layout.topics.keys());
    let (last_stable, log_ends, transactions, topics) = tokio::join!(
        marks(pool, layout, Mark::LastStable),
        log_ends(pool, layout, is_switching),
        calls::each(pool, layout, ends::list_transactions(layout, terms)),
        calls::at(pool, &survey.informant, by_id),
    );
    let topics = topics.map_err(|error| error.message)?;
    let transactions = transactions?;
    if is_switching {
        ends::check_transactions(&transactions)?;
    }
    Ok(Answers { offsets, starts, high_watermarks, last_stable: last_stable?, log_ends, transactions, topics })
}

/// If the link is too large to name every partition for every group, `__consumer_offsets` shows which groups have nothing pending.
async fn stable_offsets(pool: &Pool, survey: &Survey, groups: &Groups) -> Result<Requests, String> {
    let Survey { layout, terms, .. } = survey;
    if let Ok(requests) = offsets::stable(layout, groups, terms, &Quiet::default()) {
        return Ok(requests);
    }
    let topics = layout.offsets_topic.iter().cloned().collect();
    let part = Layout { topics, brokers: layout.brokers.clone(), ..Layout::default() };
    let high_watermarks = marks(pool, &part, Mark::HighWatermark).await?;
    let last_stable = marks(pool, &part, Mark::LastStable).await?;
    offsets::stable(layout, groups, terms, &Quiet::read(layout, &high_watermarks, &last_stable))
}

async fn high_watermarks(pool: &Pool, survey: &Survey, orders: &Orders) -> Result<Marks, String> {
    let (Survey { layout, configs, .. }, mut all) = (survey, Marks::new());
    for order in CutOrder::ALL {
        let topics = layout.topics.iter().filter(|(id, topic)| orders.of(configs, id, &topic.name) == order);
        let topics = topics.map(|(id, topic)| (*id, topic.clone())).collect();
        let part = Layout { topics, ..Layout::default() };
        let requests = ends::list_offsets(&part, Mark::HighWatermark)?;
        all.extend(ends::marks(&part, &calls::each(pool, layout, requests).await?)?);
    }
    Ok(all)
}

async fn marks(pool: &Pool, layout: &Layout, mark: Mark) -> Result<Marks, String> {
    let requests = ends::list_offsets(layout, mark)?;
    ends::marks(layout, &calls::each(pool, layout, requests).await?)
}

/// Producers with `acks=1` have been told that records beyond the high watermark are written, so a switchover waits for those. Services
/// that only imitate Kafka may not tell the log end; then the high watermark is all that is known.
async fn log_ends(pool: &Pool, layout: &Layout, is_switching: bool) -> Marks {
    if !is_switching {
        return Marks::new();
    }
    marks(pool, layout, Mark::LogEnd).await.unwrap_or_else(|why| {
        tracing::warn!(why, "the switchover goes by Kafka's high watermarks, since its log ends are not known");
        Marks::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::convert::uuid_bytes;

    #[test]
    fn the_mirrors_choice_of_an_order_goes_before_the_default() {
        let [topics_before, topics_after] = [1, 2].map(|id| vec![uuid_bytes(Uuid::from_u128(id))]);
        let orders = Orders::asked_for(&SyncRequest { topics_before, topics_after, ..SyncRequest::default() });
        let found = [(1, "positions"), (2, "formats"), (3, "_schemas"), (4, "orders")]
            .map(|(id, name)| orders.of(&Configs::default(), &Uuid::from_u128(id), name));
        assert_eq!(found, [CutOrder::Before, CutOrder::After, CutOrder::After, CutOrder::Normal]);
    }
}
