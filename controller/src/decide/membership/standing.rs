//! What elections need to know about the brokers beyond the image: which are unwell, which lag, and which are known to be gone.
//!
//! All of it comes from heartbeats, and is only in memory. It decides which of several safe changes is made, never whether one is safe.

use super::avoidance::Cases;
use crate::decide::changes::Work;
use crate::decide::limits::PREFERRED_HOLD_MS;
use crate::decide::sessions::Sessions;
use crate::decide::survival::sites::{self, Presence};
use protocol::ids::{BrokerId, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// How fit an active broker is to lead, the fittest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Well,
    /// It was unwell a short while ago. It keeps what it has, and gets more only where it is needed.
    Recovering,
    /// Its disk is much slower than those of the others.
    Slow,
    /// It is demoted, sends too slowly, or is behind the metadata. It is as good a follower as any.
    Reluctant,
    /// It is unwell, but so are too many others. It gains nothing, and keeps what it has unless [`Triage`] finds a way without it.
    Ailing,
    /// Its disk is full.
    Full,
    /// It hangs or is cut off, so nothing is committed while it is in the ISR.
    Blocked,
}

/// The ailing brokers that take no writes, and the brokers that are clearly better off. Both are empty if either would be.
///
/// An ailing broker does not count as out, so no rule is degraded because of it. It only gives up partitions whose rule the sound brokers
/// satisfy. Trouble that all brokers share therefore moves nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Triage {
    /// Each with the fitness that it would have if it were the only one: [`Fitness::Full`] or [`Fitness::Blocked`].
    pub(crate) stopped: BTreeMap<BrokerId, Fitness>,
    pub(crate) sound: BTreeSet<BrokerId>,
}

/// The judgement about the brokers that one batch is decided on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// Inactive brokers that are gone while the cluster goes on. Others may be starting or stopping with the whole cluster.
    pub(crate) absent: BTreeSet<BrokerId>,
    pub(crate) unwell: BTreeMap<BrokerId, Fitness>,
    pub(crate) triage: Triage,
    pub(crate) lagging: BTreeSet<BrokerId>,
    /// Brokers that were behind the metadata within the last [`PREFERRED_HOLD_MS`].
    pub(crate) lagged_recently: BTreeSet<BrokerId>,
    /// Lagging brokers that give way even to those that lagged recently.
    pub(crate) far_behind: BTreeSet<BrokerId>,
    /// Brokers that send too slowly to lead.
    pub(crate) slow_senders: BTreeSet<BrokerId>,
    /// Partitions whose slow or demoted leader gives way to the ELR, as long as they have this epoch.
    pub(crate) to_relieve: BTreeMap<TopicPartition, PartitionEpoch>,
    /// Brokers failed a moment ago, so observers that were promoted in their place still have time to join the ISR.
    pub(crate) expects_observers: bool,
}

impl Standing {
    /// Nothing is known against any broker.
    pub(crate) const fn unknown() -> Self {
        Self {
            absent: BTreeSet::new(),
            unwell: BTreeMap::new(),
            triage: Triage { stopped: BTreeMap::new(), sound: BTreeSet::new() },
            lagging: BTreeSet::new(),
            lagged_recently: BTreeSet::new(),
            far_behind: BTreeSet::new(),
            slow_senders: BTreeSet::new(),
            to_relieve: BTreeMap::new(),
            expects_observers: false,
        }
    }
}

/// What the controller remembers between batches in order to judge the brokers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Watch {
    pub(crate) presence: Presence,
    pub(in crate::decide) cases: Cases,
    pub(crate) standing: Standing,
    /// The brokers that could not be counted on in the last batch.
    failed: BTreeSet<BrokerId>,
    /// When each broker was last found behind the metadata.
    lagged_at: BTreeMap<BrokerId, Millis>,
    observers_due_at: Millis,
}

/// Judges the brokers and data centres anew, and records which data centres are lost.
pub(in crate::decide) fn update(work: &mut Work<'_>) {
    let now = work.now.mono;
    let mut watch = std::mem::take(&mut work.sessions.watch);
    watch.presence.update(work.draft.state(), work.sessions, now);
    watch.cases.update(work.draft.state(), work.sessions, &watch.presence, now);
    sites::record_losses(work, &watch.presence, watch.cases.cut_off_site());

    let image = work.draft.state();
    let (absent, unwell) = (watch.presence.absent().clone(), watch.cases.fitness());
    let in_lost_sites = image.brokers.iter().map(|b| b.id).filter(|b| image.loss_around(*b).is_some());
    let stopped = unwell.iter().filter(|(_, fitness)| **fitness >= Fitness::Full).map(|(b, _)| *b);
    let failed: BTreeSet<_> = absent.iter().copied().chain(in_lost_sites).chain(stopped).collect();
    if !failed.is_subset(&watch.failed) {
        watch.observers_due_at = now + work.sessions.timers().session_timeout_ms / 2;
    }
    let (triage, lagging) = (watch.cases.triage().clone(), work.sessions.lagging(image, now));
    for broker in failed.iter().chain(unwell.keys()) {
        work.sessions.restart_hold(*broker, now);
    }
    watch.lagged_at.extend(lagging.iter().map(|broker| (*broker, now)));
    watch.lagged_at.retain(|_, at| now.saturating_sub(*at) < PREFERRED_HOLD_MS);
    let (slow_senders, to_relieve) = (watch.cases.slow_links.brokers(), watch.cases.slow_links.to_relieve.clone());
    watch.standing = Standing {
        absent,
        unwell,
        triage,
        lagging,
        lagged_recently: watch.lagged_at.keys().copied().collect(),
        far_behind: work.sessions.far_behind(image, now),
        slow_senders,
        to_relieve,
        expects_observers: now < watch.observers_due_at,
    };
    watch.failed = failed;
    work.sessions.watch = watch;
}

impl Sessions {
    /// The judgement that the latest batch was decided on.
    pub(crate) fn standing(&self) -> &Standing {
        &self.watch.standing
    }

    /// The brokers that should get no leaderships: those that lag, are unwell or demoted, or are in a lost data centre.
    pub fn avoided(&self, image: &MetadataImage, now: Millis) -> BTreeSet<BrokerId> {
        let is_avoided = |b: &BrokerId| {
            self.watch.standing.unwell.contains_key(b)
                || self.watch.standing.slow_senders.contains(b)
                || image.is_demoted(*b)
                || image.loss_around(*b).is_some()
        };
        image.brokers.iter().map(|b| b.id).filter(is_avoided).chain(self.lagging(image, now)).collect()
    }
}
