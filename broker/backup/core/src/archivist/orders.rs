//! Uploads and keeps: what the archivist asks of every broker.
//!
//! Invariants: a broker has one upload at a time, which ends at the newest cut that was taken. While it makes progress and has more to
//! do, it gets the next at once. A keep names only what a written cut has stored.

use protocol::error::ApiError;
use protocol::ids::{BrokerEpoch, BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::outline::Outline;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{Keep, PartitionKeep, PartitionUpload, PartitionUploaded, TopicKeep};
use protocol::rpc::pb::archivist::v1::{RestartCause, Upload, Uploaded};
use std::collections::{BTreeMap, VecDeque};
use std::mem;

use super::status::{self, Trouble};
use super::{Archivist, Asked, Now, named};
use crate::entry::{Mark, Taken};
use crate::limits::{ALL_KEEPS_MS, PLACES_MAX, UPLOAD_MS, UPLOAD_PARTITIONS_MAX};

/// What the archivist has going on with a broker.
#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) is_uploading: bool,
    /// A cut was taken since its last upload was ordered.
    has_new_ends: bool,
    /// Why it cannot use the store.
    pub(super) trouble: Option<Trouble>,
    pub(super) seals_running: usize,
    pub(super) seals_waiting: VecDeque<TopicPartition>,
    has_keeps_in_flight: bool,
    /// The broker's epoch and the time when it was last sent all its keeps. None: it may have missed some.
    all_keeps_sent: Option<(BrokerEpoch, Millis)>,
}

impl Archivist {
    /// After a cut was taken. A broker that is still busy with earlier records does not spread these.
    pub(super) fn order_uploads(&mut self, spread_ms: u32) {
        let running = self.image.brokers.iter().filter(|broker| !broker.is_fenced());
        for to in running.map(|broker| broker.id).collect::<Vec<_>>() {
            self.work.peers.entry(to).or_default().has_new_ends = true;
            self.order_upload(to, spread_ms);
        }
    }

    fn order_upload(&mut self, to: BrokerId, spread_ms: u32) {
        let (image, work) = (&self.image, &mut self.work);
        let peer = work.peers.entry(to).or_default();
        if peer.is_uploading || work.waiting_places >= PLACES_MAX {
            return;
        }
        // A copy that is ahead of the cut's end, or has another epoch there, is compared with the log once in a round.
        let is_first = mem::take(&mut peer.has_new_ends);
        let seal_ms = image.backup_settings().seal_ms;
        let (mut partitions, mut marks) = (Vec::new(), BTreeMap::new());
        let topics = live_outlines(image).filter(|(_, outline)| outline.leaders.contains(&Some(to)));
        let all = topics.flat_map(|(topic, outline)| {
            (0..).map(move |partition| TopicPartition { topic, partition }).zip(&outline.partitions)
        });
        for (at, state) in all.filter(|(_, state)| state.leader == Some(to)) {
            let Some(entry) = work.entries.get(&at) else { continue };
            // Compaction also changes a log that nobody writes to, and may have been switched off since.
            let is_report_due = || {
                work.head.elapsed_ms.saturating_sub(entry.reported_ms) >= seal_ms
                    && entry.copy.index.is_some()
                    && entry.was_compacted
            };
            let has_work = if is_first { !entry.is_at_end() || is_report_due() } else { entry.is_behind() };
            let is_current = entry.is_current_in(state.leader_epoch, state.rewinds);
            if has_work || !is_current {
                let (copy, upto) = (Some(entry.copy.clone()), entry.end.offset);
                partitions.push(PartitionUpload {
                    topic_id: topic_id_bytes(at.topic),
                    partition: at.partition,
                    copy,
                    upto,
                    compared_in: is_current.then_some(entry.leader_epoch),
                    compared: entry.compared,
                    rewound: entry.rewound(image.links.foreign_log(at).rewind),
                });
                marks.insert(at, entry.mark());
            }
            if partitions.len() == UPLOAD_PARTITIONS_MAX {
                break;
            }
        }
        if partitions.is_empty() {
            peer.trouble = None;
            return;
        }
        peer.is_uploading = true;
        let round = work.head.number + 1;
        self.ask(
            to,
            Request::Upload(Upload { round, within_ms: UPLOAD_MS, partitions, spread_ms }),
            Asked::Upload { to, round, marks },
        );
    }

    pub(super) fn uploaded(
        &mut self,
        from: BrokerId,
        marks: &BTreeMap<TopicPartition, Mark>,
        answer: Result<Uploaded, ApiError>,
        now: Now,
    ) {
        let (reports, failure) = match answer {
            Ok(Uploaded { partitions, store_error }) => (partitions, store_error.map(ApiError::from)),
            Err(error) => (Vec::new(), Some(error)),
        };
        let mut has_progress = false;
        for report in reports {
            match self.take_report(marks, report) {
                Ok(is_progress) => has_progress |= is_progress,
                Err(reason) => return self.halt_for_lost_records(reason, now),
            }
        }
        let peer = self.work.peers.entry(from).or_default();
        assert!(peer.is_uploading, "a broker has one upload at a time");
        peer.is_uploading = false;
        match failure {
            Some(error) if status::is_about_store(error.code) => status::note(&mut peer.trouble, error, now.mono),
            Some(error) => self.status.obstacle = Some(format!("broker {from} does not upload: {}", error.message)),
            None => peer.trouble = None,
        }
        if has_progress || peer.has_new_ends {
            self.order_upload(from, 0);
        }
        self.draft_once_uploaded(now);
    }

    /// Returns whether the partition has made progress, or why the backup has to halt.
    fn take_report(
        &mut self,
        marks: &BTreeMap<TopicPartition, Mark>,
        mut report: PartitionUploaded,
    ) -> Result<bool, String> {
        let Ok(topic) = topic_id(&report.topic_id) else { return Ok(false) };
        let at = TopicPartition { topic, partition: report.partition };
        let (Some(mark), Some(entry), Some(state)) =
            (marks.get(&at), self.work.entries.get_mut(&at), self.image.topics.partition(at))
        else {
            return Ok(false);
        };
        if let Some(error) = report.error.as_ref().filter(|error| !error.message.is_empty()) {
            let error = ApiError::from(error.clone());
            self.status.obstacle = Some(format!("{} cannot be read: {error}", named(&self.image, at)));
        }
        entry.follow_topic(self.image.topics.get(topic).map_or(0, |topic| topic.created_ms));
        if report.error.is_none() {
            entry.reported_ms = self.work.head.elapsed_ms;
        }
        // Without anchors, a digest would come to cover the whole log.
        report.digest = report.digest.filter(|_| self.image.cluster.allows(Feature::Tenures));
        let places = report.places.len();
        let (own_from, restarts) = (self.image.links.foreign_log(at).own_from, entry.restarts);
        let has_diverged = report.restart.is_some_and(|restart| restart.cause() == RestartCause::Diverged);
        let is_lost = has_diverged && entry.is_recovered_since_check(&report, own_from);
        let taken = entry.take(*mark, report, state, own_from);
        if is_lost && entry.restarts != restarts {
            self.note_superseded();
        }
        match taken {
            Taken::Progress => {
                self.work.waiting_places += places;
                Ok(true)
            }
            Taken::Nothing => Ok(false),
            Taken::Unexplained => Err(format!(
                "{} lacks records that the backup has, without an unclean election, a rewind or a recovery: this cluster may be \
                 a clone, or run on older copies of its disks",
                named(&self.image, at)
            )),
        }
    }

    /// After a cut was written.
    pub(super) fn send_keeps(&mut self, now: Millis) {
        let (image, work) = (&self.image, &mut self.work);
        // For each broker that can be told now: whether it gets all its keeps, and the message.
        let mut keeps: BTreeMap<BrokerId, (bool, Keep)> = BTreeMap::new();
        for broker in image.brokers.iter() {
            let peer = work.peers.entry(broker.id).or_default();
            if broker.is_fenced() || peer.has_keeps_in_flight {
                peer.all_keeps_sent = None;
                continue;
            }
            let gets_all =
                peer.all_keeps_sent.is_none_or(|(epoch, at)| epoch != broker.epoch || now >= at + ALL_KEEPS_MS);
            if gets_all {
                peer.all_keeps_sent = Some((broker.epoch, now));
            }
            keeps.insert(broker.id, (gets_all, Keep::default()));
        }
        let anybody_gets_all = keeps.values().any(|(gets_all, _)| *gets_all);
        let rows = live_outlines(image).flat_map(|(topic, outline)| {
            let at = |partition| TopicPartition { topic, partition };
            let rows = work.state.rows().range(at(0)..=at(u32::MAX));
            rows.filter_map(|(at, row)| Some((at, row, outline.partition(at.partition)?)))
        });
        for (at, row, state) in rows {
            let Some(entry) = work.entries.get_mut(at) else { continue };
            let held = work.seals.get(at).and_then(|seal| seal.keep);
            let stored = held.or(row.copy.as_ref().and_then(|copy| copy.stored));
            // A new replica has no keep, and a rewind makes replicas forget theirs.
            let keep_sent = Some((stored.unwrap_or_default(), state.partition_epoch));
            let has_changed = mem::replace(&mut entry.keep_sent, keep_sent) != keep_sent;
            if !has_changed && !anybody_gets_all {
                continue;
            }
            for host in image.topics.partition(*at).into_iter().flat_map(|state| state.hosts()) {
                if let Some((_, keep)) = keeps.get_mut(&host).filter(|(gets_all, _)| *gets_all || has_changed) {
                    add(keep, *at, PartitionKeep { partition: at.partition, stored });
                }
            }
        }
        for (to, (_, keep)) in keeps.into_iter().filter(|(_, (_, keep))| !keep.topics.is_empty()) {
            self.work.peers.entry(to).or_default().has_keeps_in_flight = true;
            self.ask(to, Request::Keep(keep), Asked::Keep(to));
        }
    }

    pub(super) fn keeps_answered(&mut self, by: BrokerId, has_arrived: bool) {
        let peer = self.work.peers.entry(by).or_default();
        assert!(peer.has_keeps_in_flight, "a broker is sent one list of keeps at a time");
        peer.has_keeps_in_flight = false;
        peer.all_keeps_sent = peer.all_keeps_sent.filter(|_| has_arrived);
    }
}

fn live_outlines(image: &MetadataImage) -> impl Iterator<Item = (TopicId, &Outline)> {
    image.topics.iter().filter(|topic| topic.is_live()).map(|topic| (topic.id, image.outline(topic.id)))
}

fn add(keep: &mut Keep, at: TopicPartition, partition: PartitionKeep) {
    match keep.topics.last_mut().filter(|topic| topic.topic_id[..] == at.topic.0.as_bytes()[..]) {
        Some(topic) => topic.partitions.push(partition),
        None => keep.topics.push(TopicKeep { topic_id: topic_id_bytes(at.topic), partitions: vec![partition] }),
    }
}
