//! Where logs may start. Only retention and requests remove records, and a mirror that this overtakes has to report it.

use super::logs::Tree;
use super::{LinkLaws, link_in};
use crate::cluster::Cluster;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::linked::outside::{LinkOutcome, LinkResponse};
use crate::plan::{INPUT, LEDGER, TABLE};
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::world::World;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Rewind;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::link::v1::{PeerResponse, peer_response};

/// What has been removed from a partition, in either cluster.
#[derive(Debug, Default)]
pub(super) struct Trimmed {
    start: u64,
    asked: u64,
    led: [Option<Led>; 2],
    /// It had no record yet when its topic was in the mirror's cut, so the link has to copy it from offset 0.
    is_linked_from_zero: bool,
    /// Where it began at most when the mirror had stored a cut that showed its start, even if the mirror lacked the topic then.
    owed_from: Option<u64>,
}

/// The log of a cluster's leader, when one last knew its high watermark.
#[derive(Debug, Clone, Copy)]
struct Led {
    rewind: Option<Rewind>,
    high_watermark: u64,
    end: u64,
}

/// Whether the last records before the start of a log are older than `retention.ms`, in some history.
fn has_expired(tree: &Tree, process: &Process, partition: &Partition, now: Millis) -> bool {
    let limit = process.image().topic_config(partition.at().topic).retention_ms;
    let Some(limit) = limit.filter(|ms| *ms <= crate::plan::DURATION_MAX_MS) else { return false };
    let (time, start) = (process.setup.clock.latest_for_retention(now), partition.log().start_offset());
    (0..tree.batches.len()).filter(|last| tree.batches[*last].header.next_offset() == start).any(|last| {
        let records = tree.back_from(Some(last)).map(|it| &tree.batches[it]).find(|it| it.commits.is_none());
        records.is_none_or(|batch| batch.header.max_timestamp <= time.saturating_sub_unsigned(limit))
    })
}

impl LinkLaws {
    /// A replica has had its turn.
    pub(super) fn judge_start(
        &mut self,
        side: Side,
        world: &World,
        process: &Process,
        partition: &Partition,
    ) -> Result<(), String> {
        let (at, start, image) = (partition.at(), partition.log().start_offset(), process.image());
        let (tree, known, asked) =
            (&self.trees[&at], self.trimmed.entry(at).or_default(), world.laws.deletion_asked(at));
        if asked > known.asked.max(known.start) {
            let link = image.links.of_topic(at.topic).filter(|_| process.links.spares_mirror);
            let waits = link.is_some_and(|it| it.is_mirrored && it.holds_back && !it.terms.is_paused);
            let copied = tree.highest[side.other()];
            let what = || format!("{at}: the records before {asked} are deleted, and the mirror has got to {copied}");
            holds(Law::MirrorIsAPrefix, !waits || asked <= copied, what)?;
            let name = image.topics.get(at.topic).map_or("", |topic| &topic.name);
            self.tally.saw_if(name == INPUT, Sometimes::InputTrimmed);
            self.tally.saw_if([LEDGER, TABLE].contains(&name), Sometimes::OutputTrimmed);
        }
        known.asked = known.asked.max(asked);
        if start > known.start.max(known.asked) {
            let (limit, kept) = (image.topic_config(at.topic).retention_bytes, tree.most_bytes_from(start));
            let what = || format!("{at} starts at {start}, which leaves {kept} bytes; retention.bytes is {limit:?}");
            let has_expired = has_expired(tree, process, partition, world.now);
            self.tally.saw_if(has_expired, Sometimes::LinkedRecordsExpired);
            holds(Law::TrimsAreCommitted, has_expired || limit.is_some_and(|limit| kept >= limit), what)?;
        }
        known.start = known.start.max(start);
        let (replica, state) = (partition.replica(), world.quorum.image.topics.partition(at));
        let leads = state.is_some_and(|state| replica.role() == RoleName::Leader(state.leader_epoch));
        if let Some(high_watermark) = replica.wire_state().high_watermark.filter(|_| leads) {
            let (rewind, end) = (replica.foreign().log.rewind, replica.log_end());
            known.led[side] = Some(Led { rewind, high_watermark, end });
        }
        Ok(())
    }

    /// A broker answers the other cluster. Only topics that are never deleted or excluded count, since the others begin anew.
    pub(in crate::linked) fn answers(&mut self, side: Side, image: &MetadataImage, outcome: &LinkOutcome) {
        let Ok(LinkResponse::Peer(PeerResponse { response: Some(peer_response::Response::Sync(sync)) })) = outcome
        else {
            return;
        };
        let Some(cut) = sync.cut.as_ref().filter(|cut| side == self.owner() && cut.inexact.is_none()) else { return };
        let shown = cut.topics.iter().filter(|it| !it.partitions.is_empty());
        let shown = shown.filter_map(|it| image.topics.get(topic_id(&it.topic_id).ok()?));
        let lasting = shown.filter(|topic| [INPUT, LEDGER, TABLE].contains(&topic.name.as_str()));
        self.shown_starts.insert(cut.id, lasting.map(|topic| topic.id).collect());
    }

    /// The mirror confirms a cut, and so has seen the starts in it.
    pub(super) fn note_starts_seen(&mut self, cut: u64) {
        let Some(topics) = self.shown_starts.remove(&cut) else { return };
        for (_, known) in self.trimmed.iter_mut().filter(|(at, _)| topics.contains(&at.topic)) {
            known.owed_from = known.owed_from.or(Some(known.start.max(known.asked)));
        }
    }

    /// What a mirror has seen counts only while both clusters keep their roles.
    pub(super) fn follow_starts_seen(&mut self, worlds: &[Cluster; 2], has_switched: bool) {
        let [owner, mirror] = [self.owner(), self.owner().other()].map(|side| link_in(&worlds[side].quorum.image));
        let runs = owner.zip(mirror).is_some_and(|(owner, mirror)| owner.state.owns() && mirror.state.copies());
        if has_switched || !runs {
            self.shown_starts.clear();
            self.trimmed.values_mut().for_each(|known| known.owed_from = None);
        }
    }

    /// Topics may have joined the mirror's cut, left the link or got partitions.
    pub(super) fn note_empty_logs(&mut self) {
        for (at, tree) in &self.trees {
            let known = self.trimmed.entry(*at).or_default();
            known.is_linked_from_zero =
                self.bounds.has_begun(at.topic) && (known.is_linked_from_zero || tree.batches.is_empty());
        }
    }

    /// The controllers order a mirror's log to begin anew at `start`. It was overtaken if it ends earlier, unless this is the first copy
    /// of a log, and the mirror may never have seen it begin below `start`. Then it only has to say where the copy begins (`unstated_start`).
    pub(super) fn note_overtaking(&mut self, side: Side, before: &MetadataImage, at: TopicPartition, start: u64) {
        let Some(known) = self.trimmed.get(&at) else { return };
        let Some(led) = known.led[side].filter(|led| led.rewind == before.links.foreign_log(at).rewind) else { return };
        let is_owed = known.is_linked_from_zero || known.owed_from.is_some_and(|from| from < start);
        if (led.high_watermark > 0 || is_owed) && led.end < start {
            self.tally.saw_if(led.high_watermark == 0, Sometimes::EmptyLogOvertaken);
            self.overtaken[side] = Some(at);
            // Neither cluster has the earlier records now, so a connector's offsets among them survive no failover.
            let gone = self.trees[&at].batches.iter().filter(|batch| batch.header.next_offset() <= start);
            gone.flat_map(|batch| &batch.values).for_each(|(_, value)| _ = self.connected.remove(value));
        }
    }
}
