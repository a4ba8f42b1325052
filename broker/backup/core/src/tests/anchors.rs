//! Clones that were copied with their memory: they have the same terms, tenures and leader epochs as their originals.

use archive::store::StoreError;
use archive::testing::{Fault, Scribe, block_on};
use futures_util::future::BoxFuture;
use protocol::error::ApiError;
use protocol::extract::{Extract, ExtractRequest};
use protocol::limits::ANCHORS_KEPT;
use protocol::metadata::backup::Anchor;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::archive::v1 as pb;
use protocol::rpc::pb::archivist::v1::{PartitionUpload, Upload};

use super::world::{Running, SMALL, World, at};
use crate::entry::{Entry, Taken};
use crate::limits::ANCHOR_MS;
use crate::proven::KnownAnchors;
use crate::{Leader, Logs, Throttle, upload};

/// Lets the archivist ask for an anchor, and does what the controller does.
fn anchor(world: &mut World, running: &mut Running) {
    world.run(running, ANCHOR_MS);
    world.record_anchor(running);
}

/// An original and its clone. They differ in offsets 42 to 44 of 80, which the original uploads while its anchor is on the way.
fn parted() -> (World, Running, World) {
    let mut original = World::new(1, SMALL);
    original.produce(0, 40);
    let mut running = original.appoint();
    anchor(&mut original, &mut running);
    original.produce(0, 40);
    original.round(&mut running);
    let mut clone = World { next_term_id: 200, ..original.clone() };
    clone.log(0).others = 42..45;
    (original, running, clone)
}

#[test]
fn a_clone_that_differs_only_in_the_middle_of_a_log_halts_and_the_original_reads_only_what_is_unanchored() {
    let (mut original, _, mut clone) = parted();
    let stopped = clone.appoint();
    assert!(clone.halted(&stopped).contains("partition 0 of orders lacks records"));
    original.log(0).damaged_below = 40;
    let running = original.appoint();
    assert_eq!((original.problems(&running).len(), original.copy(0).generation), (0, 1));
    original.assert_backed_up();
}

#[test]
fn a_clone_that_lacks_the_anchor_halts_or_uploads_everything_if_its_metadata_cannot_tell() {
    let (mut original, mut running, mut clone) = parted();
    anchor(&mut original, &mut running);
    original.run(&mut running, 2 * ANCHOR_MS);
    assert_eq!((original.copy(0).unanchored, running.archivist.wanted_anchor()), (None, None), "it is idle");
    let stopped = clone.appoint();
    assert!(clone.halted(&stopped).contains("written by another cluster"));
    clone.image.backup.anchors[0].after = original.image.batch_no;
    clone.appoint();
    clone.assert_backed_up();
}

#[test]
fn records_that_can_no_longer_be_compared_are_uploaded_again() {
    let (_, _, mut clone) = parted();
    clone.log(0).start = 41;
    let running = clone.appoint();
    assert_eq!(clone.problems(&running).len(), 0);
    clone.assert_backed_up();
}

#[test]
fn a_copy_is_neither_exact_nor_anchored_until_it_is_compared() {
    let (_, _, mut clone) = parted();
    clone.log(0).damaged_below = 41;
    let mut running = clone.appoint();
    clone.run(&mut running, 2 * ANCHOR_MS);
    let report = running.archivist.report(clone.now);
    assert_eq!((report.rpo_ms, report.anchor), (Some(2 * ANCHOR_MS), None));
    clone.log(0).damaged_below = 0;
    let stopped = clone.appoint();
    clone.halted(&stopped);
}

#[test]
fn after_a_recovery_that_has_lost_anchors_only_the_later_uploads_are_compared() {
    for differs in [false, true] {
        let (mut world, mut running, _) = parted();
        for _ in 0..2 {
            world.produce(0, 5);
            world.anchor_all(&mut running);
        }
        assert_eq!((world.copy(0).unanchored, world.image.backup.anchors.len()), (None, 3));
        world.image.backup.anchors.truncate(1);
        if differs {
            world.log(0).others = 86..87;
        } else {
            world.log(0).damaged_below = 40;
        }
        let running = world.recover();
        assert_eq!((world.problems(&running).len(), world.copy(0).generation > 1), (0, differs));
        world.assert_backed_up();
    }
}

#[test]
fn the_search_for_the_last_known_anchor_does_not_step_over_all_that_are_kept() {
    let (mut scribe, mut image, kept) = (Scribe::new(false), World::new(1, SMALL).image, ANCHORS_KEPT as u64);
    scribe.cut(true);
    let cut = |number: u64| {
        let author = Some(pb::Author { incarnation: 1, anchor: Some(number), ..Default::default() });
        pb::Cut { number, full: number, author, ..scribe.state.head().clone() }
    };
    // Steps that kept doubling would go from cut `2 * kept + 21` to cut `kept + 11`.
    let (newest, last_known) = (4 * kept + 20, 2 * kept + 15);
    for number in 2..=newest {
        block_on(scribe.archive.write_cut(&scribe.archive.encode_cut(&cut(number), &[]).unwrap())).unwrap();
    }
    image.backup.anchors =
        (last_known + 1 - kept..=last_known).map(|id| Anchor { id, after: image.batch_no }).collect();
    image.cluster.incarnation += 1 << 40;
    let found = block_on(KnownAnchors::of(&image).before_loss(&scribe.archive, &cut(newest))).unwrap();
    assert_eq!(found.map(|state| state.head().number), Some(last_known));
}

#[test]
fn a_copy_that_was_sealed_since_the_anchor_keeps_its_earlier_stretches() {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.seal.bytes", "8192");
    world.produce(0, 150);
    let mut running = world.appoint();
    world.anchor_all(&mut running);
    let anchored = world.copy(0).index;
    world.produce(0, 150);
    (0..3).for_each(|_| world.round(&mut running));
    assert_eq!(archive::tail_base(&world.copy(0)), 300);
    world.log(0).epochs.truncate(200);
    world.elect(0, true);
    world.log(0).damaged_below = 150;
    let away = || Fault::Before(StoreError::Unreachable("no answer".to_owned()));
    world.store.set_faults(move |_, name| name.contains("/indexes/").then(away));
    let mut running = world.appoint();
    world.store.set_faults(|_, _| None);
    world.round(&mut running);
    assert!(anchored.is_some() && world.copy(0).index == anchored);
    world.assert_backed_up();
}

struct SlowLogs<'a>(&'a World);

impl Logs for SlowLogs<'_> {
    fn extract(&self, requests: Vec<ExtractRequest>, room: usize) -> BoxFuture<'_, Vec<Result<Extract, ApiError>>> {
        block_on(self.0.archive.host().pause(1_000));
        self.0.logs.extract(requests, room)
    }
}

#[test]
fn a_comparison_that_outlasts_its_order_goes_on_in_the_next() {
    let ((world, ..), throttle) = (parted(), Throttle::default());
    let (state, logs) = (block_on(world.archive.load(world.newest_cut())).unwrap(), SlowLogs(&world));
    let (mut entry, mut orders) = (Entry::loaded(state.row(at(0)).unwrap(), 0, false), 0);
    while !entry.is_checked {
        let (topic_id, copy, compared) = (topic_id_bytes(at(0).topic), Some(entry.copy.clone()), entry.compared);
        let partitions = vec![PartitionUpload { topic_id, copy, upto: 80, compared, ..Default::default() }];
        let order = Upload { within_ms: 3_000, partitions, ..Default::default() };
        let report = block_on(upload(Leader { logs: &logs, ..world.leader(&throttle) }, order)).partitions.remove(0);
        assert_eq!(
            entry.take(entry.mark(), report, world.image.topics.partition(at(0)).unwrap(), Default::default()),
            Taken::Progress
        );
        orders += 1;
    }
    assert!(orders > 2 && !entry.is_new, "{orders}");
}
