//! Compacted logs with replicas that copy them, were away, or had other records.

use super::super::truncation::Truncation;
use super::foreign::plain;
use super::*;
use crate::limits::LOSS_NOTED_MS;
use broker_replica::limits::ABORTED_PER_PAGE;
use log::Progress;
use protocol::batch::{batches, records};
use protocol::metadata::configs::{CompactionConfig, TopicConfig};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::RewindTo;
use protocol::metadata::time::{Gap, Gaps};
use std::sync::atomic::AtomicU64;

/// Compacts whatever can be, and keeps no tombstones.
pub(super) fn compacted_topic() -> TopicConfig {
    let compaction = CompactionConfig { dirty_millionths: 0, lag_ms: 0, lag_max_ms: u64::MAX, delete_retention_ms: 0 };
    TopicConfig { compaction: Some(compaction), deletes: false, ..MetadataImage::default().topic_config(AT.topic) }
}

/// The value of each key.
type Values = BTreeMap<String, String>;

impl Trio {
    /// A topic that is compacted, in a cluster whose nodes all know gaps.
    pub(super) fn compacted() -> Self {
        let mut trio = Self::new();
        trio.commit(|view| (view.config.compacts, view.config.takes_gaps) = (true, true));
        trio
    }

    /// Writes a record through the leader. Without a value it deletes the key.
    pub(super) fn put(&mut self, key: &str, value: Option<&str>) {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(1_000, Some(key.as_bytes()), value.map(str::as_bytes), &[]).expect("small");
        let leader = self.view.leader.expect("somebody leads").0;
        self.produce_batch(leader, Bytes::from(builder.build().expect("not empty")), Acks::All);
        self.settle();
    }

    /// Ends the newest segment everywhere, so that it can be compacted.
    pub(super) fn finalize_segment(&mut self) {
        for id in ids() {
            self.with(id.0, |p, _, _| p.log.roll()).expect("room");
        }
        self.put("newest", Some("0"));
    }

    pub(super) fn begin(&mut self, id: u32, wall_ms: i64) -> Option<log::Compaction> {
        self.with(id, |p, now, out| p.begin_compaction(&compacted_topic(), ExpiryTime::exactly(wall_ms), now, out))
    }

    /// Steps a compaction to its end. False: it had to end earlier.
    pub(super) fn finish(&mut self, id: u32, mut compaction: log::Compaction) -> bool {
        let is_done = loop {
            match compaction.step(1 << 20).expect("a sound disk") {
                Progress::Working(_) => {}
                Progress::Ready if self.with(id, |p, now, out| p.switch(&mut compaction, now, out)) => {}
                Progress::Ready => break false,
                Progress::Done => break true,
            }
        };
        drop(compaction);
        self.with(id, |p, now, out| p.compacted(Ok(()), now, out));
        self.settle();
        is_done
    }

    pub(super) fn compact(&mut self, id: u32, wall_ms: i64) {
        let compaction = self.begin(id, wall_ms).expect("there is something to compact");
        assert!(self.finish(id, compaction));
    }

    fn values(&self, id: u32) -> Values {
        let mut values = Values::new();
        for batch in batches(&self.log(id).2) {
            for stored in records(&batch.expect("whole"), &Limits::default()).expect("readable") {
                let record = stored.expect("readable").record;
                let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).expect("text");
                let key = text(record.key.as_ref().expect("every record has one"));
                match &record.value {
                    Some(value) => values.insert(key, text(value)),
                    None => values.remove(&key),
                };
            }
        }
        values
    }

    fn notices(&mut self, id: u32) -> Vec<notices::Kind> {
        self.with(id, |p, now, out| {
            p.keep_flaws(out);
            p.compaction_notices(out.wall_ms, now.at).map(|notice| notice.kind).collect()
        })
    }

    fn forgotten(&self, id: u32) -> u64 {
        self.nodes[&BrokerId(id)].partition.log.forgotten()
    }

    fn is_in_sync(&self, id: u32) -> bool {
        self.view.isr.contains(&BrokerId(id))
    }

    fn assert_same_values(&self) {
        let end = self.log(1).1;
        for id in 1..=3 {
            assert_eq!((self.log(id).1, self.values(id)), (end, self.values(1)), "broker {id} and 1");
            let fatal = &self.nodes[&BrokerId(id)].out.fatal;
            assert!(fatal.is_none(), "broker {id}: {fatal:?}");
        }
    }

    /// A broker gets an empty disk, and is no member of the ISR until it has copied the log.
    pub(super) fn replace_disk(&mut self, id: u32) {
        self.commit(|view| {
            view.isr.remove(&BrokerId(id));
            view.members.get_mut(&BrokerId(id)).expect("a member").broker_epoch = Some(BrokerEpoch(9));
        });
        self.format(BrokerId(id));
        self.assign_all();
        self.wait(1_000);
    }

    /// Broker 3 is away, and the others go on without it. Its stream to the leader has ended.
    fn lose_3(&mut self) {
        self.cut_off = [BrokerId(3)].into();
        self.lead(1);
        self.wait(600);
        assert!(!self.is_in_sync(3));
    }

    /// Everybody takes over the log of this broker, which was not in the ISR.
    fn elect_uncleanly(&mut self, id: u32) {
        self.commit(|view| {
            (view.leader, view.leader_epoch) = (Some(BrokerId(id)), view.leader_epoch.next());
            view.isr = [BrokerId(id)].into();
        });
        self.reconnect();
        (0..3).for_each(|_| self.wait(1_000));
    }

    /// A key that is deleted while broker 3 is away, which still has its value.
    fn deleted_without_3() -> Self {
        let mut trio = Self::compacted();
        trio.put("deleted", Some("old"));
        trio.put("kept", Some("old"));
        trio.lose_3();
        trio.put("deleted", None);
        trio.finalize_segment();
        trio
    }
}

#[test]
fn a_new_replica_copies_a_compacted_log_once_every_node_takes_gaps() {
    let mut trio = Trio::compacted();
    for n in 0..100 {
        trio.put(&format!("key {}", n % 7), Some(&format!("{n:0>1000}")));
    }
    trio.finalize_segment();
    let before = trio.log(1).2.len();
    trio.compact(1, 0);
    assert!(trio.log(1).2.len() < before / 5);
    trio.assert_same_values();

    trio.commit(|view| view.config.takes_gaps = false);
    trio.replace_disk(3);
    assert!(!trio.is_in_sync(3) && trio.log(3).1 < trio.log(1).1, "its image is of before the upgrade");
    trio.commit(|view| view.config.takes_gaps = true);
    (0..3).for_each(|_| trio.wait(1_000));
    assert!(trio.is_in_sync(3));
    trio.assert_same_values();
    trio.power_cycle(3);
    trio.assign_all();
    trio.wait(1_000);
    trio.lead(3);
    trio.settle();
    trio.put("key 1", Some("new"));
    trio.assert_same_values();
}

#[test]
fn a_deleted_key_does_not_come_back_with_a_replica_that_was_away_for_too_long() {
    let mut trio = Trio::deleted_without_3();
    trio.compact(1, 1);
    trio.finalize_segment();
    trio.compact(1, 2);
    assert_eq!(trio.forgotten(1), 3, "the tombstone had offset 2");
    assert_eq!(trio.values(3).get("deleted").map(String::as_str), Some("old"));
    trio.reconnect();
    trio.wait(1_000);
    assert!(trio.is_in_sync(3));
    assert_eq!(trio.forgotten(3), 3);
    trio.lead(3);
    trio.settle();
    trio.assert_same_values();
    assert!(!trio.values(3).contains_key("deleted"));

    trio.lead(1);
    trio.settle();
    trio.replace_disk(3);
    assert!(trio.is_in_sync(3));
    assert_eq!(trio.forgotten(3), 3, "an empty replica has to know it as well, for when it leads");
    trio.assert_same_values();
}

#[test]
fn overruled_records_are_reported_though_the_leader_has_forgotten_later_tombstones() {
    let mut trio = Trio::compacted();
    trio.put("deleted", Some("old"));
    trio.lose_3();
    trio.put("overruled", Some("old"));
    trio.recover_with_3(None);
    trio.commit(|view| view.elr.clear());
    trio.put("kept", Some("new"));
    trio.put("deleted", None);
    for wall_ms in [1, 2] {
        trio.finalize_segment();
        trio.compact(3, wall_ms);
    }
    assert_eq!((trio.forgotten(3), trio.log(1).1), (3, 2));
    trio.reconnect();
    (0..3).for_each(|_| trio.wait(1_000));
    trio.assert_same_values();
    assert_eq!(trio.kept(1), (1, 0));
}

#[test]
fn a_leap_of_all_clocks_does_not_shorten_the_stay_of_a_tombstone() {
    let mut config = compacted_topic();
    config.compaction.as_mut().expect("compacted").delete_retention_ms = 100;
    let (mut trio, gaps) = (Trio::deleted_without_3(), Gaps::of([Gap { from_ms: 50, to_ms: 5_000 }]));
    for (ms, forgotten) in [(1, 0), (5_050, 0), (5_051, 3)] {
        let compaction = trio.with(1, |p, now, out| {
            out.wall_ms = ms;
            p.begin_compaction(&config, ExpiryTime { ms, gaps }, now, out)
        });
        assert!(trio.finish(1, compaction.expect("there is something to compact")));
        assert_eq!(trio.forgotten(1), forgotten, "{ms}");
        trio.finalize_segment();
    }
}

#[test]
fn a_tombstone_that_is_compacted_under_a_slow_clock_stays_for_its_time_after_the_correction() {
    let mut config = compacted_topic();
    config.compaction.as_mut().expect("compacted").delete_retention_ms = 100;
    // The wall clock is corrected but not yet believed, or only the controller's is right.
    for clocks in [(5_000, 0), (1, 4_999)] {
        let mut trio = Trio::deleted_without_3();
        for (believed_ms, forgotten) in [(1, 0), (5_099, 0), (5_100, 3)] {
            let compaction = trio.with(1, |p, now, out| {
                (out.wall_ms, out.ahead_ms) = clocks;
                p.begin_compaction(&config, ExpiryTime::exactly(believed_ms), now, out)
            });
            assert!(trio.finish(1, compaction.expect("there is something to compact")));
            assert_eq!(trio.forgotten(1), forgotten, "{clocks:?}, {believed_ms}");
            trio.finalize_segment();
        }
    }
}

#[test]
fn a_replica_that_comes_back_in_time_goes_on_where_it_was() {
    let mut trio = Trio::deleted_without_3();
    trio.compact(1, 1);
    assert_eq!(trio.forgotten(1), 0, "the tombstone has to stay for a while");
    let generation = |trio: &Trio| trio.nodes[&BrokerId(3)].partition.log.generation();
    let before = generation(&trio);
    trio.reconnect();
    trio.wait(1_000);
    assert!(trio.is_in_sync(3));
    assert_eq!(generation(&trio), before, "nothing was cut");
    trio.finalize_segment();
    trio.assert_same_values();
}

/// The leader has copied a compacted log, and filled its gaps with batches that are larger than those of the others.
#[test]
fn a_replica_whose_log_ends_within_a_gap_of_its_leader_goes_on_there() {
    let mut trio = Trio::compacted();
    (0..5).for_each(|_| trio.put("key", Some("old")));
    trio.cut_off = [BrokerId(3)].into();
    (0..5).for_each(|_| trio.put("key", Some("new")));
    trio.wait(600);
    trio.finalize_segment();
    trio.compact(1, 1);
    trio.replace_disk(2);
    assert!(trio.is_in_sync(2) && !trio.is_in_sync(3));
    trio.lead(2);
    let first = trio.with(2, |p, _, _| p.log.read(5, 1, 10, true)).expect("readable");
    assert!(Header::parse(&first).expect("a batch").base_offset < trio.log(3).1, "the log of broker 3 ends at 5");
    trio.reconnect();
    trio.wait(1_000);
    assert!(trio.is_in_sync(3));
    trio.assert_same_values();
}

#[test]
fn a_compaction_ends_when_a_follower_comes_that_still_needs_the_tombstones() {
    let mut trio = Trio::deleted_without_3();
    trio.compact(1, 1);
    trio.finalize_segment();
    let compaction = trio.begin(1, 2).expect("there is something to compact");
    trio.reconnect();
    assert!(!trio.finish(1, compaction), "it would remove a tombstone that is on its way");
    assert_eq!(trio.forgotten(1), 0);
    trio.wait(1_000);
    trio.assert_same_values();
    trio.finalize_segment();
    trio.compact(1, 3);
    assert_eq!(trio.forgotten(1), 3, "the next one can");
    trio.assert_same_values();
}

/// Compaction has removed older values for the sake of newer ones, which an unclean election then takes back.
#[test]
fn after_an_unclean_election_a_compacted_log_has_the_older_values_again() {
    let mut trio = Trio::compacted();
    trio.put("key", Some("old"));
    trio.lose_3();
    trio.put("key", Some("lost"));
    trio.finalize_segment();
    trio.compact(2, 0);
    trio.elect_uncleanly(3);
    trio.assert_same_values();
    assert_eq!(trio.values(2).get("key").map(String::as_str), Some("old"));
}

#[test]
fn a_replica_that_has_forgotten_its_high_watermark_gets_the_older_values_again_too() {
    let mut trio = Trio::compacted();
    trio.put("key", Some("old"));
    trio.lose_3();
    trio.put("key", Some("lost"));
    trio.finalize_segment();
    trio.compact(2, 0);
    trio.power_cycle(2);
    trio.elect_uncleanly(3);
    trio.assert_same_values();
    assert_eq!(trio.values(2)["key"], "old");
}

/// Broker 3 never compacts, and has its gaps from the leader.
#[test]
fn after_a_rewind_below_a_compaction_all_replicas_have_the_leaders_values() {
    for (leader, expected) in [(1, None), (2, Some("old")), (3, None)] {
        let mut trio = Trio::compacted();
        for (key, value) in [("key", "old"), ("other", "kept"), ("key", "lost")] {
            trio.put(key, Some(value));
        }
        trio.finalize_segment();
        trio.compact(1, 0);
        trio.replace_disk(3);
        trio.power_cycle(3);
        trio.lead(leader);
        trio.rewind_to(RewindTo::End(2));
        trio.wait(1_000);
        trio.assert_same_values();
        assert_eq!((trio.values(1).get("key").map(String::as_str), trio.view.isr.len()), (expected, 3));
        assert_eq!(trio.kept(2).0 > 0, expected.is_none(), "the last copy of the value is set aside");
        assert_eq!(trio.notices(leader) == [notices::Kind::ValuesLost], expected.is_none());
        let mut is_noted_after = |ms: u64| {
            let corrected_ms = 400 * 86_400_000;
            trio.with(leader, |p, now, out| p.compaction_notices(out.wall_ms + corrected_ms, now.at + ms).count() > 0)
        };
        assert_eq!(is_noted_after(LOSS_NOTED_MS - 1), expected.is_none(), "a corrected clock does not end the note");
        assert!(!is_noted_after(LOSS_NOTED_MS));

        let generations = |trio: &Trio| ids().map(|id| trio.nodes[&id].partition.log.generation());
        let before = generations(&trio);
        trio.lead(leader % 3 + 1);
        trio.wait(1_000);
        assert_eq!(generations(&trio), before, "one copy is enough");
    }
}

#[test]
fn lost_values_are_reported_although_the_leader_restarts_before_any_housekeeping() {
    let mut trio = before_a_loss();
    trio.rewind_to(RewindTo::End(2));
    trio.wait(1_000);
    trio.with(1, |p, _, _| p.log.store_basis(p.replica.basis())).expect("room");
    trio.lead(2);
    trio.power_cycle(1);
    assert_eq!(trio.notices(1), [notices::Kind::ValuesLost]);
}

/// Broker 1 leads, and is about to lose the only value that it has of a key.
fn before_a_loss() -> Trio {
    let mut trio = Trio::compacted();
    for (key, value) in [("key", "old"), ("other", "kept"), ("key", "lost")] {
        trio.put(key, Some(value));
    }
    trio.finalize_segment();
    trio.compact(1, 0);
    trio.lead(1);
    trio
}

/// Makes this operation on broker 1's page of flaws fail with an error of the operating system.
fn refuse_flaws(trio: &Trio, op: Op, code: i32) {
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let is_refused = call.op == op && call.path.to_string_lossy().contains("flaws");
        is_refused.then(|| Fault::Fail(std::io::Error::from_raw_os_error(code)))
    })));
}

#[test]
fn an_edition_is_neither_stored_nor_copied_while_a_full_disk_refuses_the_note_about_lost_values() {
    let mut trio = before_a_loss();
    refuse_flaws(&trio, Op::Create, 28);
    trio.rewind_to(RewindTo::End(2));
    trio.wait(1_000);
    trio.with(1, |p, _, _| p.renew_copy()).expect("a full disk is no error");
    assert!(trio.with(1, |p, _, _| p.log.basis() != p.replica.basis()), "a restart would find the loss again");
    let has_copied = |id: &u32| trio.log(*id).1 == 2 && !trio.values(*id).contains_key("key");
    assert_eq!([2, 3].into_iter().find(has_copied), None);
    assert_eq!(trio.notices(1), [notices::Kind::ValuesLost]);

    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    trio.with(1, |p, _, out| {
        p.keep_flaws(out);
        p.retry_flush()
    });
    trio.settle();
    trio.wait(2_000);
    trio.assert_same_values();
    trio.lead(2);
    trio.power_cycle(1);
    assert_eq!(trio.notices(1), [notices::Kind::ValuesLost]);
}

#[test]
fn the_note_about_lost_values_outlasts_a_start_that_is_short_of_descriptors() {
    let mut trio = before_a_loss();
    trio.rewind_to(RewindTo::End(2));
    trio.wait(1_000);
    trio.lead(2);
    trio.power_cycle(1);
    refuse_flaws(&trio, Op::Open, 24);
    assert_eq!(trio.notices(1), []);
    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    assert_eq!(trio.notices(1), [notices::Kind::ValuesLost]);
}

#[test]
fn a_mirror_that_compacts_its_copy_of_a_salvaged_log_has_lost_no_values() {
    let mut trio = Trio::mirror();
    trio.offer_salvaged(0, &[plain(0, 1, 10)], 5);
    trio.settle();
    let basis = trio.with(1, |p, _, _| {
        p.replica.will_compact(1);
        p.replica.basis()
    });
    assert_eq!((basis.end, basis.edition), (1, trio.view.leader_epoch.0));
    assert!(trio.notices(1).is_empty());
}

/// An unclean election takes back what the others have compacted, and then one of them leads again.
#[test]
fn a_log_that_copies_a_shorter_one_has_forgotten_no_more_than_that() {
    let mut trio = Trio::deleted_without_3();
    for now_ms in [1, 2] {
        trio.compact(1, now_ms);
        trio.finalize_segment();
    }
    assert_eq!(trio.forgotten(1), 3);
    trio.elect_uncleanly(3);
    assert_eq!((trio.log(1).1, trio.forgotten(1)), (2, 0));
    trio.assert_same_values();
    // Nobody has told it what is committed.
    trio.power_cycle(1);
    trio.lead(1);
    trio.wait(1_000);
    trio.put("key", Some("new"));
    trio.assert_same_values();
    assert_eq!(trio.nodes[&BrokerId(1)].partition.replica.high_watermark(), 3);
}

/// A broker that has lost its last records in a restart is in the ELR, and fenced, until the controller knows of it.
#[test]
fn a_deleted_key_does_not_come_back_with_a_member_that_lost_the_tombstone() {
    let mut trio = Trio::deleted_without_3();
    trio.compact(1, 1);
    trio.finalize_segment();
    trio.compact(1, 2);
    let fence =
        |view: &mut PartitionView, fenced| view.members.get_mut(&BrokerId(3)).expect("a member").fenced = fenced;
    trio.commit(|view| {
        fence(view, true);
        view.elr.insert(BrokerId(3));
    });
    trio.reconnect();
    trio.wait(1_000);
    assert!(!trio.is_in_sync(3), "it lacks the tombstone");
    trio.commit(|view| {
        view.elr.clear();
        fence(view, false);
    });
    (0..5).for_each(|_| trio.wait(1_000));
    assert!(trio.is_in_sync(3));
    trio.assert_same_values();
    assert!(!trio.values(3).contains_key("deleted"));
}

#[test]
fn what_a_copy_replaces_stays_until_the_copy_is_in_sync_if_only_the_leader_has_it_as_well() {
    let mut trio = Trio::deleted_without_3();
    trio.compact(1, 1);
    trio.finalize_segment();
    trio.compact(1, 2);
    trio.cut_off.insert(BrokerId(2));
    trio.lead(1);
    trio.wait(600);
    assert_eq!(trio.view.isr, [BrokerId(1)].into());
    trio.cut_off.remove(&BrokerId(3));
    trio.lead(1);
    trio.wait(1_000);
    assert!(trio.is_in_sync(3));
    let kept = trio.former(3).expect("the leader was alone in the ISR");
    let retain =
        |trio: &mut Trio| trio.with(3, |p, now, out| p.retain(&compacted_topic(), ExpiryTime::exactly(3), now, out));
    retain(&mut trio);
    assert_eq!(trio.former(3), None);
    assert!(!trio.nodes[&BrokerId(3)].storage.exists(&kept).expect("a sound disk"));
}

impl Trio {
    /// Like [`Trio::elect_uncleanly`], with the mark in the image, and while the other brokers are away.
    fn elect_alone(&mut self, id: u32) {
        self.cut_off = ids().into_iter().filter(|other| other.0 != id).collect();
        self.commit(|view| {
            (view.leader, view.leader_epoch) = (Some(BrokerId(id)), view.leader_epoch.next());
            (view.isr, view.elr) = ([BrokerId(id)].into(), [].into());
            (view.rule.min_replicas, view.unclean.epoch) = (1, Some(view.leader_epoch));
        });
        self.settle();
    }

    /// Broker 1 has four records. Broker 2 is elected with three of them, and is lost as soon as broker 1 has reset its log to copy
    /// it anew. Broker 3 has the first `third_has` records.
    fn copying_anew(third_has: usize) -> Self {
        let mut trio = Self::compacted();
        trio.commit(|view| view.rule.min_replicas = 1);
        for n in 0..4 {
            trio.cut_off.extend((n == third_has).then_some(BrokerId(3)));
            trio.cut_off.extend((n == 3).then_some(BrokerId(2)));
            trio.put(&format!("key {n}"), Some("value"));
            trio.wait(600);
        }
        trio.elect_alone(2);
        trio.cut_off.remove(&BrokerId(1));
        trio.lead(2);
        for _ in 0..100 {
            if trio.former(1).is_none() {
                trio.turn(BrokerId(2));
                trio.turn(BrokerId(1));
            }
        }
        assert_eq!((trio.former(1).is_some(), trio.log(1).1, trio.kept(1).0), (true, 0, 1));
        trio
    }

    fn former(&self, id: u32) -> Option<std::path::PathBuf> {
        self.nodes[&BrokerId(id)].partition.log.former()
    }

    fn finish_copy(&mut self, id: u32) {
        self.reconnect();
        (0..5).for_each(|_| self.wait(1_000));
        assert!(self.is_in_sync(id));
        self.with(id, |p, _, _| p.remove_former()).expect("a sound disk");
        assert_eq!(self.former(id), None);
    }

    /// The offsets that a broker reports as lacking once it has compared its strays with the leader's log.
    fn lacking(&self, id: u32) -> Vec<String> {
        let (data, image) = (&self.nodes[&BrokerId(id)].partition.data, MetadataImage::default());
        let leader = &self.nodes[&self.view.leader.expect("somebody leads")].partition;
        let history = leader.history(self.view.leader_epoch).expect("it knows its high watermark");
        for moved in moved_logs::list(data).expect("a sound disk") {
            moved.compare(data, &image, &history).expect("a sound disk");
        }
        let noticed = notices::of_set_aside(data, &image).expect("a sound disk");
        let describe = |notice: notices::Notice| match notice.kind {
            notices::Kind::Lacking => notice.offsets,
            other => format!("{} ({other:?})", notice.offsets),
        };
        let mut all: Vec<_> = noticed.into_iter().map(describe).collect();
        all.sort();
        all
    }
}

#[test]
fn what_a_second_unclean_election_loses_during_a_copy_is_set_aside() {
    for (third_has, elected, also_lost) in
        [(1, 3, Some("offsets 1 to 2")), (1, 1, Some("offsets 0 to 2")), (3, 3, None)]
    {
        let mut trio = Trio::copying_anew(third_has);
        trio.power_cycle(1);
        trio.elect_alone(elected);
        trio.put("other", Some("new"));
        trio.finish_copy(1);
        let expected: Vec<_> = also_lost.into_iter().chain(["offsets 3 to 3"]).collect();
        assert_eq!(trio.lacking(1), expected, "broker {elected} was elected");
    }
}

impl Trio {
    /// Broker 3 has two records, and has missed a tombstone that the leader has removed since. The others are in sync.
    fn outdated_3() -> Self {
        let mut trio = Self::deleted_without_3();
        trio.compact(1, 1);
        trio.finalize_segment();
        trio.compact(1, 2);
        trio
    }

    /// Unlike [`Trio::reconnect`], it lets no time pass, in which broker 2 would leave the ISR.
    fn return_3(&mut self) {
        self.cut_off.clear();
        self.lead(1);
    }

    /// Broker 3 returns, and is left alone as soon as it has reset its log.
    fn begin_copy_on_3(&mut self) {
        self.return_3();
        for _ in 0..100 {
            if self.log(3).1 > 0 {
                self.turn(BrokerId(1));
                self.turn(BrokerId(3));
            }
        }
        assert_eq!((self.log(3).1, self.view.isr.len()), (0, 2));
    }

    fn earmarked(&self, id: u32) -> u64 {
        self.nodes[&BrokerId(id)].partition.data.earmarked()
    }

    /// The end of the log that a broker keeps during its copy.
    fn former_end(&self, id: u32) -> Option<u64> {
        let partition = &self.nodes[&BrokerId(id)].partition;
        former::Agreement::of(&partition.log, &partition.data).expect("a sound disk").map(|kept| kept.offsets.end)
    }
}

#[test]
fn an_old_log_is_set_aside_if_the_whole_isr_is_lost_during_its_copy() {
    let mut trio = Trio::outdated_3();
    let old = trio.log(3).2;
    trio.begin_copy_on_3();
    trio.with(3, |p, _, _| p.remove_former()).expect("a sound disk");
    trio.power_cycle(3);
    [1, 2].into_iter().for_each(|id| trio.format(BrokerId(id)));
    trio.elect_alone(3);
    trio.put("other", Some("new"));
    trio.finish_copy(3);
    assert_eq!(trio.lacking(3), ["offsets 0 to 1"]);
    assert!(trio.aside(3) == old);
}

#[test]
fn an_old_log_that_is_not_needed_is_deleted_if_other_copies_leave_no_room_for_it() {
    let mut trio = Trio::outdated_3();
    let node = &trio.nodes[&BrokerId(3)];
    node.storage.set_free_space(1 << 30);
    let other_copy = node.partition.data.earmark((1 << 30) - crate::limits::DISK_FLOOR_BYTES);
    trio.begin_copy_on_3();
    drop(other_copy);
    assert_eq!((trio.former_end(3), trio.earmarked(3)), (None, 0));
}

#[test]
fn an_old_log_makes_way_on_a_disk_that_fills_up_unless_the_partition_needs_it() {
    for (min_replicas, kept_end) in [(2, None), (3, Some(2))] {
        let mut trio = Trio::outdated_3();
        trio.commit(|view| view.rule.min_replicas = min_replicas);
        trio.begin_copy_on_3();
        assert_eq!(trio.former_end(3), Some(2));
        trio.nodes[&BrokerId(3)].storage.set_free_space(crate::limits::DISK_FLOOR_BYTES);
        trio.with(3, |p, _, _| p.remove_former()).expect("a sound disk");
        assert_eq!(trio.former_end(3), kept_end);
    }
}

#[test]
fn a_copy_holds_its_room_until_it_is_done() {
    let mut trio = Trio::outdated_3();
    let bytes = trio.log(3).2.len() as u64;
    trio.begin_copy_on_3();
    assert_eq!(trio.earmarked(3), bytes);
    trio.finish_copy(3);
    assert_eq!((trio.earmarked(3), trio.kept(3)), (0, (0, 0)));
}

#[test]
fn an_old_log_that_the_partition_needs_is_kept_without_room() {
    let mut trio = Trio::outdated_3();
    let node = &trio.nodes[&BrokerId(3)];
    node.storage.set_free_space(1 << 30);
    let _other_copy = node.partition.data.earmark(1 << 30);
    trio.commit(|view| view.rule.min_replicas = 3);
    trio.begin_copy_on_3();
    assert_eq!(trio.former_end(3), Some(2));
}

#[test]
fn an_unfinished_copy_has_its_room_after_a_restart() {
    let mut trio = Trio::outdated_3();
    let bytes = trio.log(3).2.len() as u64;
    trio.begin_copy_on_3();
    trio.power_cycle(3);
    assert!(trio.earmarked(3) >= bytes);
}

#[test]
fn a_finished_copy_replaces_its_old_log_if_it_has_to_be_copied_anew_itself() {
    let mut trio = Trio::outdated_3();
    trio.reconnect();
    assert_eq!((trio.is_in_sync(3), trio.former_end(3)), (true, Some(2)));
    let acknowledged = trio.log(3).1;
    trio.lose_3();
    trio.put("kept", None);
    for wall_ms in [3, 4] {
        trio.finalize_segment();
        trio.compact(1, wall_ms);
    }
    trio.begin_copy_on_3();
    assert_eq!(trio.former_end(3), Some(acknowledged));
}

#[test]
fn a_copy_that_no_election_interrupts_keeps_nothing_more() {
    let mut trio = Trio::copying_anew(1);
    trio.finish_copy(1);
    assert_eq!(trio.kept(1), (1, 0));
}

#[test]
fn an_old_log_that_an_earlier_release_has_kept_is_compared_as_a_whole() {
    let mut trio = Trio::copying_anew(1);
    trio.with(1, |p, _, _| p.log.remove_snapshot_page("former-agreed")).expect("a sound disk");
    trio.elect_alone(3);
    trio.finish_copy(1);
    assert_eq!(trio.lacking(1), ["offsets 1 to 3", "offsets 3 to 3"]);
}

#[test]
fn an_unfinished_copy_that_has_led_and_its_old_log_are_both_compared_after_a_third_election() {
    let mut trio = Trio::copying_anew(1);
    trio.elect_alone(1);
    trio.put("first", Some("new"));
    trio.put("second", Some("new"));
    trio.elect_alone(3);
    trio.finish_copy(1);
    assert_eq!(trio.lacking(1), ["offsets 0 to 1 (Uncompared)", "offsets 1 to 2", "offsets 3 to 3"]);
}

#[test]
fn a_log_that_is_both_kept_and_set_aside_is_stored_once_and_reported_whenever_the_power_fails() {
    let begin_copy = |trio: &mut Trio| {
        let all = Truncation::ForCopy { forgotten: 0, overruled: Some(0) };
        trio.with(2, |p, _, out| matches!(p.truncate(0, all, true, out), Ok(Some(Input::Truncated { .. }))))
    };
    for every in [1, 2, 3, usize::MAX] {
        for changes in 0.. {
            let mut trio = Trio::compacted();
            ["a", "b", "c"].into_iter().for_each(|key| trio.put(key, Some("value")));
            trio.with(2, |p, _, _| p.log.sync()).expect("a sound disk");
            let (batches, made, mut asked) = (trio.log(2).2, AtomicU64::new(0), 0);
            trio.nodes[&BrokerId(2)].storage.set_hook(Some(Box::new(move |call: &Call<'_>| {
                let is_dead = call.op.changes_disk() && made.fetch_add(1, Ordering::Relaxed) >= changes;
                is_dead.then(|| Fault::Fail(std::io::Error::other("no power")))
            })));
            let is_done = begin_copy(&mut trio);
            let Node { storage, partition, policy, directory, .. } = trio.nodes.remove(&BrokerId(2)).expect("there");
            drop(partition);
            storage.set_hook(None);
            storage.crash(&mut || {
                asked += 1;
                asked % every == 0
            });
            trio.start(BrokerId(2), storage, policy, directory);
            trio.with(2, |p, _, _| p.settle_former()).expect("a sound disk");
            assert!(trio.log(2).1 == 0 || begin_copy(&mut trio));
            assert_eq!((trio.former(2), trio.kept(2)), (None, (3, 0)), "after {changes} changes, 1 in {every} kept");
            assert!(trio.aside(2) == batches, "after {changes} changes, 1 in {every} kept");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_log_is_not_compacted_again_before_that_can_bring_anything() {
    let mut trio = Trio::compacted();
    trio.put("key", Some("old"));
    trio.put("key", Some("new"));
    trio.write(1, 7, "in a transaction");
    trio.settle();
    for id in 1..=3 {
        trio.with(id, |p, _, _| p.log.roll()).expect("room");
    }
    trio.mark(1, 7, true);
    trio.settle();
    let need = |trio: &mut Trio| trio.with(1, |p, _, _| p.compaction_need(&compacted_topic(), ExpiryTime::exactly(5)));
    trio.compact(1, 1);
    // The marker is in the active segment, so nobody can tell yet whether the transaction counts.
    trio.compact(1, 2);
    assert!(need(&mut trio).is_none() && trio.begin(1, 3).is_none());
    trio.finalize_segment();
    assert!(need(&mut trio).is_some());
}

#[test]
fn a_compaction_goes_on_if_there_is_no_descriptor_for_a_page_of_aborted_transactions() {
    let mut trio = Trio::compacted();
    for _ in 0..ABORTED_PER_PAGE {
        trio.write(1, 7, "aborted");
        trio.mark(1, 7, false);
    }
    trio.settle();
    trio.with(1, |p, _, _| p.renew_snapshot(0)).expect("there is room");
    // The first one removes the records, and the second one notes until when their markers stay.
    for now_ms in [1, 2] {
        trio.compact(1, now_ms);
        trio.finalize_segment();
    }
    let used_up = |call: &Call<'_>| {
        let is_page = call.op == Op::Open && call.path.to_string_lossy().contains("aborted");
        is_page.then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
    };
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(used_up)));
    trio.compact(1, 3);
    assert!(trio.forgotten(1) > 0, "markers are gone");
    assert!(trio.nodes[&BrokerId(1)].out.fatal.is_none());
}

#[test]
fn a_compaction_ends_when_its_topic_keeps_more_from_now_on() {
    let topic = compacted_topic();
    let with = |change: fn(&mut CompactionConfig)| {
        let mut config = topic.compaction.expect("it is compacted");
        change(&mut config);
        TopicConfig { compaction: Some(config), ..topic }
    };
    let cases = [
        ("nothing is compacted", TopicConfig { compaction: None, deletes: true, ..topic }, false),
        ("young records stay", with(|config| config.lag_ms = 1), false),
        ("tombstones stay longer", with(|config| config.delete_retention_ms = 1), false),
        ("it is compacted later", with(|config| config.dirty_millionths = 1), true),
    ];
    for (what, changed, goes_on) in cases {
        let mut trio = Trio::compacted();
        trio.put("key", Some("old"));
        trio.put("key", Some("new"));
        trio.finalize_segment();
        let compaction = trio.begin(1, 1).expect("there is something to compact");
        trio.with(1, |p, _, _| p.configure(&changed));
        assert_eq!(trio.finish(1, compaction), goes_on, "{what}");
    }
}

#[test]
fn a_batch_that_compaction_skips_is_reported_over_a_restart_until_it_is_deleted() {
    let mut trio = Trio::compacted();
    let mut builder = BatchBuilder::new(Compression::None);
    (0..3).for_each(|_| builder.push(1_000, Some(b"key"), Some(b"secret"), &[]).expect("small"));
    let mut batch = builder.build().expect("not empty");
    batch[Header::LEN..][..2].fill(0xff);
    let crc = crc32c::crc32c(&batch[Header::CRC_FROM..]);
    batch[Header::CRC_FROM - 4..Header::CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    trio.produce_batch(1, batch.into(), Acks::All);
    trio.put("key", None);
    trio.finalize_segment();
    trio.compact(1, 0);
    trio.power_cycle(1);
    trio.lead(1);
    trio.wait(1_000);
    assert_eq!(trio.notices(1), [notices::Kind::BatchSkipped]);
    for (upto, left) in [(0, Some("offsets 0 to 2")), (2, Some("offsets 2 to 2")), (3, None)] {
        trio.with(1, |p, now, out| p.step(Input::Retain { upto }, now, out));
        let notice = trio.with(1, |p, now, out| p.compaction_notices(out.wall_ms, now.at).next());
        assert_eq!(notice.map(|notice| notice.offsets).as_deref(), left, "deleted before {upto}");
    }
}
