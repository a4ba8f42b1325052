//! Names the nodes of earlier incarnations that have neither joined this one nor been replaced. Only they can have begun a rival.

use protocol::limits::RECOVERY_GAP;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::epoch_floor;
use protocol::rpc::pb::recovery::v1::{Lineage, Voter};

/// `voters` are the present ones.
pub(crate) fn absentees(image: &MetadataImage, lineage: &Lineage, voters: &[Voter]) -> Vec<String> {
    let brokers = image.brokers.iter().filter(|broker| is_left_behind(image, broker));
    let mut names = controllers(image, lineage, voters);
    names.extend(brokers.map(|broker| format!("broker {}", broker.id)));
    names
}

/// Whether a broker has not registered since the last recovery or failover.
pub(crate) fn is_left_behind(image: &MetadataImage, broker: &Broker) -> bool {
    // An older program's recovery has skipped only one gap, and may have stayed below the floor.
    let skipped = image.cluster.last_broker_epoch.0 / u64::from(RECOVERY_GAP) * u64::from(RECOVERY_GAP);
    broker.epoch.0 < skipped.min(epoch_floor(image.cluster.incarnation).0.into())
}

fn controllers(image: &MetadataImage, lineage: &Lineage, voters: &[Voter]) -> Vec<String> {
    // Their replacements may have other ids and addresses.
    if voters.len() >= usize::from(image.cluster.former_voters) {
        return Vec::new();
    }
    let former = lineage.controllers.iter();
    if !lineage.lost.is_empty() {
        let absent = former.filter(|former| voters.iter().all(|voter| voter.id != former.id));
        return absent.map(|former| format!("controller {}", former.id)).collect();
    }
    let absent = former.filter(|former| voters.iter().all(|voter| voter.endpoint != former.endpoint));
    let addresses = absent.filter_map(|former| former.endpoint.as_ref());
    let names: Vec<_> = addresses.map(|at| format!("the controller at {}:{}", at.host, at.port)).collect();
    if names.is_empty() { vec!["controllers with unknown addresses".to_owned()] } else { names }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::recovery::{begin_again, next_incarnation};
    use protocol::rpc::pb::common::v1::Endpoint;
    use protocol::testing::{FactGen, applied};

    fn voters(ids: &[u32]) -> Vec<Voter> {
        let endpoint = |id| Some(Endpoint { host: format!("c{id}"), port: 9 });
        ids.iter().map(|&id| Voter { id, endpoint: endpoint(id), ..Voter::default() }).collect()
    }

    #[test]
    fn controllers_are_absent_until_they_vote_again_or_are_replaced() {
        let mut image = MetadataImage::default();
        image.cluster.former_voters = 2;
        let recovery = Lineage { controllers: voters(&[1, 2]), ..Lineage::default() };
        let failover = Lineage { lost: "eu/dc1".to_owned(), ..recovery.clone() };
        let absent = |lineage, ids: &[u32]| absentees(&image, lineage, &voters(ids)).join(", ");
        assert_eq!([absent(&failover, &[2]), absent(&failover, &[2, 3])], ["controller 1", ""]);
        assert_eq!([absent(&recovery, &[2]), absent(&recovery, &[2, 3])], ["the controller at c1:9", ""]);
    }

    #[test]
    fn brokers_are_absent_only_if_they_have_not_registered_in_this_incarnation() {
        let first = applied(&MetadataImage::default(), &FactGen::history(7, 400)).0;
        let second = begin_again(&first, next_incarnation(first.cluster.incarnation, 7), 0);
        let counts = [&first, &second].map(|image| absentees(image, &Lineage::default(), &[]).len());
        assert_eq!(counts, [0, first.brokers.iter().count().max(1)]);
    }
}
