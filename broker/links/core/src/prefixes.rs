//! Keeps apart the producer ids of all clusters that links have ever connected, directly or through others.
//!
//! Transactional ids and running producers keep their ids through switches, and outlast links. So each cluster remembers every prefix
//! that a peer names, and names them all in its identity. Nothing here changes an id that was given out: two of them can only be kept
//! from meeting, by refusing the link.

use protocol::limits::KNOWN_PREFIXES_MAX;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::KnownPrefix;
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1::{self as wire, ChangeLinkRequest};
use protocol::rpc::pb::link::v1::Identity;
use std::collections::BTreeSet;

/// The prefixes that the producers of a cluster may have.
fn named_by(image: &MetadataImage, identity: &Identity) -> Vec<KnownPrefix> {
    let own = wire::KnownPrefix {
        cluster_id: KnownPrefix::cluster_name(&identity.cluster_id, identity.life.unwrap_or(0)),
        prefix: identity.producer_prefix,
    };
    let named = links::named_prefixes(&own, &identity.known_prefixes);
    if identity.life.is_some() {
        return named;
    }
    let ours = image.cluster.all_prefixes();
    named.into_iter().flat_map(|one| meant_by(one, &ours)).collect()
}

/// Which of `ours` a program means that knows no lives, and so remembers its peers by their ids alone. Otherwise this cluster would
/// take each of its own prefixes for a namesake's as soon as such a peer has learned it, and move on until none is left.
fn meant_by(named: KnownPrefix, ours: &BTreeSet<KnownPrefix>) -> Vec<KnownPrefix> {
    let is_meant = |known: &&KnownPrefix| known.prefix == named.prefix && known.cluster_id() == named.cluster;
    let meant: Vec<_> = ours.iter().filter(is_meant).cloned().collect();
    if meant.is_empty() { vec![named] } else { meant }
}

/// Two clusters with one prefix, whose producers a link to `peer` would bring together.
pub(crate) fn clash(image: &MetadataImage, peer: &Identity) -> Option<(KnownPrefix, KnownPrefix)> {
    image.cluster.clash_with(&named_by(image, peer))
}

/// Whether `peer` knows this cluster's id only as that of another cluster, with which it has then made its link.
pub(crate) fn knows_only_namesake(image: &MetadataImage, peer: &Identity) -> bool {
    let (own, named) = (image.cluster.present_prefix(), named_by(image, peer));
    named.iter().any(|one| one.is_of_namesake(&own)) && named.iter().all(|one| one.cluster != own.cluster)
}

/// Whether one of the clusters knows so many prefixes that it may have ignored the one that clashes.
pub(crate) fn may_be_incomplete(image: &MetadataImage, peer: &Identity) -> bool {
    image.cluster.other_prefixes().len().max(peer.known_prefixes.len()) >= KNOWN_PREFIXES_MAX
}

/// The command, without its link, by which this cluster remembers what `peer` names, and leaves a prefix that another one has had.
pub(crate) fn command(image: &MetadataImage, peer: &Identity) -> Option<ChangeLinkRequest> {
    let (own, named) = (image.cluster.present_prefix(), named_by(image, peer));
    let is_taken = named
        .iter()
        .chain(&image.cluster.known_prefixes)
        .any(|one| one.prefix == own.prefix && one.cluster != own.cluster);
    let prefixes: Vec<_> = image.cluster.prefixes_to_learn(named).iter().map(wire::KnownPrefix::from).collect();
    let peer_prefix = if is_taken { u32::from(own.prefix) } else { 0 };
    (is_taken || !prefixes.is_empty()).then(|| ChangeLinkRequest {
        peer_prefix,
        prefixes,
        ..ChangeLinkRequest::default()
    })
}

/// The [`command`] that goes with the creation of a mirror's end, so that producers which start once the link exists get no clashing id.
/// None if the owner runs release 0.3, which leaves a prefix only if its mirror still has it in their first exchange.
pub(crate) fn at_creation(image: &MetadataImage, owner: &Identity) -> Option<ChangeLinkRequest> {
    command(image, owner).filter(|command| command.peer_prefix != 0 && owner.life.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::Cluster;
    use crate::inspect;
    use protocol::metadata::cluster::ClusterImage;
    use protocol::metadata::recovery::{begin_again, next_incarnation};
    use uuid::Uuid;

    /// Lets two clusters hear each other until neither has anything left to do.
    fn link(one: &mut Cluster, other: &mut Cluster) {
        let hear = |cluster: &mut Cluster, peer: &Cluster| {
            command(&cluster.image, &inspect::identity(&peer.image)).map(|it| cluster.note_prefixes(&it)).is_some()
        };
        while hear(one, other) || hear(other, one) {}
    }

    fn is_refused(mirror: &Cluster, source: &Cluster) -> bool {
        clash(&mirror.image, &inspect::identity(&source.image)).is_some()
    }

    #[test]
    fn a_prefix_that_a_cluster_has_left_before_its_first_link_still_clashes() {
        let [mut moved, mut other] = [5, 1].map(Cluster::new);
        other.image.cluster.chosen_prefix = Some(moved.image.cluster.producer_prefix());
        moved.image.cluster.chosen_prefix = moved.image.cluster.next_prefix();
        assert!(is_refused(&other, &moved) && is_refused(&moved, &other));
        let unlisted = Identity { known_prefixes: Vec::new(), ..inspect::identity(&moved.image) };
        assert!(clash(&other.image, &unlisted).is_some(), "although release 0.3 does not name it");
    }

    #[test]
    fn a_new_mirror_leaves_its_prefix_at_once_only_if_the_owner_still_notices_the_clash() {
        let [owner, mut mirror] = [5, 1].map(Cluster::new);
        let (heard, shared) = (inspect::identity(&owner.image), owner.image.cluster.producer_prefix());
        assert!(at_creation(&mirror.image, &heard).is_none(), "nothing clashes");
        let with_id = |number| ClusterImage { cluster_id: Uuid::from_u128(number), ..mirror.image.cluster.clone() };
        let twin = (1_000..100_000).map(with_id).find(|it| it.producer_prefix() == shared);
        mirror.image.cluster = twin.expect("one id in 1,920 has that prefix");
        assert!(at_creation(&mirror.image, &Identity { life: None, ..heard.clone() }).is_none(), "release 0.3");
        let leaving = at_creation(&mirror.image, &heard).expect("they have the same prefix");
        mirror.note_prefixes(&leaving);
        assert!(mirror.image.cluster.producer_prefix() > shared);
        let answer = command(&owner.image, &inspect::identity(&mirror.image));
        assert_eq!(answer.map(|it| it.peer_prefix), Some(u32::from(shared)), "the owner leaves it too");
    }

    fn formed(number: u8, life: u64) -> Cluster {
        let mut cluster = Cluster::new(number);
        cluster.image.cluster.life = life;
        cluster
    }

    #[test]
    fn a_cluster_that_was_rebuilt_with_its_old_id_clashes_with_the_old_one_until_that_is_accepted() {
        // The old one has no life if release 0.3 has formed it.
        for old_life in [0, 1] {
            let (mut old, mut peer, mut rebuilt) = (formed(1, old_life), formed(2, 2), formed(1, 3));
            assert!(!is_refused(&rebuilt, &peer), "the peer has none of the old one's producers");
            link(&mut old, &mut peer);
            assert!(is_refused(&rebuilt, &peer) && is_refused(&peer, &rebuilt));
            assert!(knows_only_namesake(&rebuilt.image, &inspect::identity(&peer.image)));
            link(&mut rebuilt, &mut peer);
            assert!(rebuilt.image.cluster.producer_prefix() > old.image.cluster.producer_prefix());
            assert!(!is_refused(&rebuilt, &peer) && !is_refused(&peer, &rebuilt));
            assert!(!knows_only_namesake(&rebuilt.image, &inspect::identity(&peer.image)));
        }
    }

    #[test]
    fn a_cluster_recognises_itself_at_a_peer_whose_program_knows_no_lives() {
        let (mut one, mut peer) = (formed(1, 1), formed(2, 0));
        link(&mut formed(1, 0), &mut peer);
        let heard = Identity { life: None, ..inspect::identity(&peer.image) };
        let prefix = one.image.cluster.producer_prefix();
        let learning = command(&one.image, &heard).expect("it learns the peer's prefix");
        one.note_prefixes(&learning);
        assert_eq!(one.image.cluster.producer_prefix(), prefix);
        assert!(command(&one.image, &heard).is_none() && clash(&one.image, &heard).is_none());
        assert!(!knows_only_namesake(&one.image, &heard));
    }

    #[test]
    fn a_cluster_is_linked_again_after_a_recovery_that_has_lost_all_it_had_learned() {
        let (mut one, mut peer) = (formed(1, 1), formed(2, 2));
        let survivor = one.image.clone();
        link(&mut one, &mut peer);
        one.image = begin_again(&survivor, next_incarnation(1, 7), 3);
        assert!(!is_refused(&one, &peer) && !is_refused(&peer, &one));
        assert!(!knows_only_namesake(&one.image, &inspect::identity(&peer.image)));
    }

    #[test]
    fn a_prefix_is_followed_through_a_chain_of_clusters_and_its_clash_is_accepted_once() {
        let [mut first, mut second, mut third, mut last] = [1, 2, 3, 4].map(Cluster::new);
        for (cluster, prefix) in [(&mut first, 100), (&mut second, 200), (&mut third, 300), (&mut last, 100)] {
            cluster.image.cluster.chosen_prefix = Some(prefix);
        }
        assert!(!is_refused(&last, &third));
        link(&mut first, &mut second);
        assert!(!is_refused(&first, &second), "a cluster does not clash with itself");
        link(&mut second, &mut third);
        assert!(is_refused(&last, &third) && is_refused(&third, &last));
        link(&mut third, &mut last);
        assert!(last.image.cluster.producer_prefix() > 100);
        assert!(!is_refused(&last, &third));
    }
}
