//! Sends the lookups of [`coordinators`], and remembers what they have shown.

use super::layout::{Groups, Layout};
use super::{calls, coordinators};
use crate::limits::PROBE_MS;
use crate::pool::Pool;
use kafka::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use protocol::ids::Millis;
use protocol::metadata::links::Terms;
use protocol::metadata::record::Endpoint;
use transport::clock;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Probed {
    /// The link's login cannot tell whether a coordinator is offline. A failure of Kafka leaves this as it is.
    pub(super) is_unchecked: bool,
    /// Until then, it is enough to look up the groups that are no longer listed.
    pub(super) again_at: Millis,
}

impl Probed {
    /// Passes the listed groups on, unless a coordinator is offline and Metadata has hidden that from the link's login.
    pub(super) async fn check(
        &mut self,
        pool: &Pool,
        layout: &Layout,
        informant: &Endpoint,
        terms: &Terms,
        listed: Result<Groups, String>,
    ) -> Result<Groups, String> {
        if layout.lacks_coordinator.is_some() || terms.groups.0.is_empty() {
            *self = Self::default();
            return listed;
        }
        // Whatever fails here may have taken a coordinator with it.
        let again_at = std::mem::take(&mut self.again_at);
        let groups = listed?;
        if clock::now() < again_at {
            self.again_at = again_at;
        } else {
            self.is_unchecked = !probe(pool, informant, &groups, terms).await?;
            // The first group that is listed makes probes possible.
            self.again_at = if groups.is_empty() && self.is_unchecked { 0 } else { clock::now() + PROBE_MS };
        }
        Ok(groups)
    }
}

/// Whether all coordinators that may have groups of the link were checked. Fails if one of them is offline.
async fn probe(pool: &Pool, informant: &Endpoint, groups: &Groups, terms: &Terms) -> Result<bool, String> {
    let topic = calls::at(pool, informant, coordinators::about_offsets_topic()).await.map_err(|error| error.message)?;
    if !coordinators::is_denied(&topic) {
        return Ok(true);
    }
    // The topic may not exist. A lookup would make Kafka create it, and a link changes nothing there.
    if groups.is_empty() {
        return Ok(false);
    }
    look_up(pool, informant, coordinators::unlisted(groups, terms)).await?;
    let trials = coordinators::trial_probes(groups, terms);
    if trials.is_empty() {
        return Ok(true);
    }
    let tried = look_up(pool, informant, trials).await?;
    let Some(probes) = coordinators::found(&tried).next().map(coordinators::all_probes) else { return Ok(false) };
    let asked = probes.len();
    Ok(coordinators::found(&look_up(pool, informant, probes).await?).count() == asked)
}

/// Fails if one of these groups lacks a coordinator.
pub(super) async fn look_up(
    pool: &Pool,
    informant: &Endpoint,
    groups: Vec<String>,
) -> Result<FindCoordinatorResponse, String> {
    if groups.is_empty() {
        return Ok(FindCoordinatorResponse::default());
    }
    let question = FindCoordinatorRequest { coordinator_keys: groups, ..Default::default() };
    let answer = calls::at(pool, informant, question).await.map_err(|error| error.message)?;
    coordinators::check(&answer).map(|()| answer)
}
