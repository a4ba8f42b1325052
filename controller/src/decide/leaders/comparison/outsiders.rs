//! Replicas outside the ISR and ELR, after a recovery that may have lost their joining.
//!
//! The members may have left in the same lost changes, so their agreement proves nothing. An *outsider* with a better log leads instead,
//! even an observer.

use super::{Logs, is_starting, is_well};
use crate::decide::command::{Now, ReportedEnd};
use crate::decide::leaders::electorate::Electorate;
use crate::decide::leaders::unclean::reported;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, LeaderEpoch};
use protocol::limits::RECOVERY_GAP;
use protocol::metadata::recovery::{epoch_floor, is_across_recovery};

/// The outsiders of one partition, measured against the longest log of a member.
pub(super) struct Outsiders<'a> {
    pub(super) logs: &'a Logs<'a>,
    pub(super) sessions: &'a Sessions,
    pub(super) member: BrokerId,
    /// The member's log.
    pub(super) own: ReportedEnd,
}

impl Outsiders<'_> {
    /// The active outsider with the best log, or else `candidate`. A replica goes before an observer with the same log.
    pub(super) fn best_or(&self, candidate: BrokerId, electorate: &Electorate<'_>) -> Option<(BrokerId, ReportedEnd)> {
        let logs = self.logs;
        let may_lead = |b: BrokerId| logs.image.brokers.is_active(b) && is_well(self.sessions, b);
        let reports = self.all().filter_map(|(b, end)| Some((b, end?)));
        let mut better: Vec<_> = reports.filter(|(b, end)| may_lead(*b) && self.is_better(end)).collect();
        better.push((candidate, logs.end(candidate)?));
        let top = better.iter().map(|(_, end)| logs.rank(end)).max()?;
        better.retain(|(_, end)| logs.rank(end) == top);
        let brokers: Vec<_> = better.iter().map(|(b, _)| *b).collect();
        let replica = electorate.fittest(logs.old, &brokers);
        better.into_iter().find(|(b, _)| replica.is_none_or(|replica| replica == *b))
    }

    /// The running outsiders that may yet beat the `best` log.
    pub(super) fn arriving(&self, now: Now, best: &ReportedEnd) -> Vec<BrokerId> {
        let logs = self.logs;
        let may_win = |end: ReportedEnd| self.is_better(&end) && logs.rank(&end) > logs.rank(best);
        let is_arriving = |(b, end): &(BrokerId, Option<ReportedEnd>)| match logs.image.brokers.is_active(*b) {
            true => end.is_none(),
            false => is_starting(logs.image, self.sessions, now, *b) && end.is_none_or(may_win),
        };
        self.all().filter(is_arriving).map(|(b, _)| b).collect()
    }

    /// Whether an outsider may have more than the `best` log. The mark on that election also keeps it from winning a later one.
    /// An empty partition may be newer than the recovery, so silence does not count there. A broker reports its lost records anyway.
    pub(super) fn may_refute(&self, best: &ReportedEnd) -> bool {
        self.all().any(|(_, end)| end.map_or(best.log_end > 0, |end| self.logs.rank(&end) > self.logs.rank(best)))
    }

    /// The outsiders and their reports. There are none once the member has records from after the recovery, or an
    /// election was marked since.
    fn all(&self) -> impl Iterator<Item = (BrokerId, Option<ReportedEnd>)> {
        let logs = self.logs;
        let settled = self.own.last_epoch.map(LeaderEpoch).max(logs.old.unclean_epoch).unwrap_or_default();
        let may_be_outdated = self.predates_lossy_recovery(settled.max(self.own_from()));
        let outsiders =
            logs.old.hosts().filter(move |b| may_be_outdated && !logs.is_member(*b) && !self.is_beyond_failover(*b));
        outsiders.map(move |b| (b, reported(self.sessions, self.own.at, self.logs.old, b)))
    }

    /// Whether a failover has separated the broker from the member. What the other site wrote meanwhile was given up on purpose.
    fn is_beyond_failover(&self, broker: BrokerId) -> bool {
        let image = self.logs.image;
        let site = |b: BrokerId| image.brokers.get(b).map(|b| b.locality.data_centre());
        image.cluster.began_with_failover() && site(broker) != site(self.member)
    }

    /// Whether a log has records that were possibly committed in the lost changes, and lacks none that are known to have been.
    fn is_better(&self, end: &ReportedEnd) -> bool {
        let Some(last) = end.last_epoch.map(LeaderEpoch) else { return false };
        let supersedes = end.last_epoch > self.own.last_epoch
            && has_no_known_successor(last, self.logs.old.leader_epoch)
            && self.logs.may_replace(end, &self.own);
        last >= self.own_from()
            && self.predates_lossy_recovery(last)
            && self.is_of_ancestor(last)
            && (supersedes || self.logs.extends(end, &self.own))
    }

    /// Whether the cluster descends from the incarnation that gave out this epoch. The records of a rival were overruled on purpose.
    fn is_of_ancestor(&self, epoch: LeaderEpoch) -> bool {
        let cluster = &self.logs.image.cluster;
        let gaps = |epoch: u32| {
            self.logs.old.leader_epoch.0.saturating_sub(epoch).saturating_add(RECOVERY_GAP / 2) / RECOVERY_GAP
        };
        let floor = epoch_floor(cluster.incarnation).0.saturating_sub(gaps(epoch.0) * RECOVERY_GAP);
        floor == 0
            || self.own.last_epoch.map(gaps) == Some(gaps(epoch.0))
            || cluster.lineage().any(|ancestor| epoch_floor(ancestor).0 == floor)
    }

    /// Lower epochs are those of a link's source or of a backup, and say nothing about this cluster's elections.
    fn own_from(&self) -> LeaderEpoch {
        self.logs.image.links.foreign_log(self.own.at).own_from
    }

    fn predates_lossy_recovery(&self, epoch: LeaderEpoch) -> bool {
        let cluster = &self.logs.image.cluster;
        epoch_floor(cluster.incarnation) > LeaderEpoch(0)
            && is_across_recovery(epoch, self.logs.old.leader_epoch)
            && cluster.lossless_since.is_none_or(|since| epoch < since)
    }
}

/// Whether the metadata knows of no leader after that of the epoch `last`. Only such a leader can have committed older records that the
/// leader of `last` lacked. Recoveries add multiples of [`RECOVERY_GAP`] to the epoch, so the remainder counts the known elections.
fn has_no_known_successor(last: LeaderEpoch, leaderless: LeaderEpoch) -> bool {
    let known_since = leaderless.0.saturating_sub(last.0) % RECOVERY_GAP;
    // One change has ended the leadership. A count just below the gap stands for lost elections.
    known_since <= 1 || known_since > RECOVERY_GAP / 2
}
