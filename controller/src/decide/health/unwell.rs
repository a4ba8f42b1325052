//! Findings about active brokers that are unwell or demoted.

use super::finding::{Finding, Kind};
use crate::decide::limits::SHARED_STALL_NOTED_MS;
use crate::decide::membership::avoidance::{Cause, Unwell};
use crate::decide::text::{broker_list, counted};
use protocol::ids::BrokerId;
use protocol::locality::DataCentre;
use protocol::metadata::image::MetadataImage;

pub(super) fn findings(image: &MetadataImage, unwell: &[Unwell], found: &mut Vec<Finding>) {
    let active = unwell.iter().filter(|unwell| image.brokers.is_active(unwell.broker));
    found.extend(active.filter_map(|unwell| finding(image, unwell)));
    found.extend(image.brokers.iter().filter(|b| image.is_demoted(b.id)).map(|b| demoted(image, b.id)));
}

/// What the broker has, the evidence, and what to do about it.
fn describe(cause: &Cause) -> (&'static str, String, &'static str) {
    let check_disk = "check its disk and the kernel's log";
    match cause {
        Cause::SlowDisk { sync_ms, usual_ms } => (
            "a slow disk",
            format!("its syncs take {sync_ms} ms, and those of other brokers {usual_ms} ms"),
            check_disk,
        ),
        Cause::SlowLinks { peers, .. } => (
            "slow links to other brokers",
            match peers.as_slice() {
                [] => "its followers could not keep up under an earlier active controller".to_owned(),
                peers => format!("broker {} could not keep up with partitions that were led there", broker_list(peers)),
            },
            "compare the bandwidth out of this broker and its data centre with the traffic",
        ),
        Cause::FullDisk => ("a full disk", "it refused records from producers".to_owned(), "free space on its disk"),
        Cause::CutOff { peers } => (
            "broken links to other brokers",
            match peers.as_slice() {
                [] => "its data centre could not replicate with another one".to_owned(),
                peers => format!("it reaches the controllers, but cannot replicate with broker {}", broker_list(peers)),
            },
            "check the firewalls between the brokers, and its `internal.advertise`",
        ),
        Cause::HangingDisk { for_ms } => {
            ("a hanging disk", format!("a write or sync has not finished for {} s", for_ms / 1_000), check_disk)
        }
        Cause::StalledShard { for_ms } => (
            "a stalled shard",
            format!("a shard has made no progress for {} s", for_ms / 1_000),
            "check whether its file system is frozen or its processors are overloaded, or restart it",
        ),
    }
}

fn finding(image: &MetadataImage, unwell: &Unwell) -> Option<Finding> {
    let (id, name) = (unwell.broker, format!("broker {}", unwell.broker));
    let (trouble, why, next) = describe(&unwell.cause);
    if let Some(hold_ms) = unwell.hold_ms {
        return Some(Finding {
            why: format!("it had {trouble}"),
            cost: "it rejoins only ISRs that need it".to_owned(),
            next: format!("nothing: it is taken back once it has been well for {} s", hold_ms / 1_000),
            ..Finding::of(Kind::BrokerUnwell, &name, "is recovering")
        });
    }
    if let Cause::SlowLinks { retry_ms, .. } = unwell.cause {
        let site = DataCentre::of(&image.brokers.get(id)?.locality);
        return Some(Finding {
            why,
            cost: match image.topics.led_count(id) {
                0 => "other brokers lead its partitions, under the same durability rules".to_owned(),
                count => {
                    format!(
                        "it still leads {} that no other broker can take over yet, and may refuse acks=1 too until a follower has caught up",
                        counted(count, "partition")
                    )
                }
            },
            next: format!(
                "{next}. It leads again {} s after the lag has ended, if its links pass a test. `seawall broker demote {id}` prevents that, and promoting it afterwards skips the test",
                retry_ms / 1_000
            ),
            ..Finding::of(Kind::BrokerUnwell, &name, &format!("in {site} has {trouble}"))
        });
    }
    // A full disk has a finding of its own.
    if unwell.cause == Cause::FullDisk {
        return None;
    }
    if !unwell.is_avoided && unwell.is_brief_stall {
        return Some(Finding {
            why,
            cost: "acks=all may wait meanwhile".to_owned(),
            next: format!("nothing if it ends within {} s; otherwise {next}", SHARED_STALL_NOTED_MS / 1_000),
            ..Finding::of(Kind::BrokerPaused, &name, &format!("has {trouble}"))
        });
    }
    let is_needed = image.topics.in_sync_replicas_on(id).next().is_some();
    let (kind, cost) = match (unwell.cause.is_stall() && is_needed, unwell.is_avoided) {
        (true, _) => (Kind::BrokerStalled, "acks=all waits on partitions that still have it as leader or in their ISR"),
        (false, true) => {
            (Kind::BrokerUnwell, "other brokers lead its partitions, and it leaves ISRs that can spare it")
        }
        (false, false) if matches!(unwell.cause, Cause::SlowDisk { .. }) => {
            (Kind::BrokerUnwell, "it keeps its leaderships, because other brokers are unwell too")
        }
        (false, false) => (
            Kind::BrokerUnwell,
            "other brokers are unwell too, so it gives up only partitions that can go on without it",
        ),
    };
    let finding = Finding::of(kind, &name, &format!("has {trouble}"));
    Some(Finding { why, cost: cost.to_owned(), next: next.to_owned(), ..finding })
}

fn demoted(image: &MetadataImage, id: BrokerId) -> Finding {
    Finding {
        why: "its config `leadership` is `demoted`".to_owned(),
        cost: match image.topics.led_count(id) {
            0 => String::new(),
            count => format!("it still leads {} that no other broker can take over", counted(count, "partition")),
        },
        next: format!("when it should lead again, `seawall broker promote {id}`"),
        ..Finding::of(Kind::BrokerDemoted, &format!("broker {id}"), "is demoted")
    }
}
