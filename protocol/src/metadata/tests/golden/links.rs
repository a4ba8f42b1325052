//! The examples of the facts about links.

use super::topic;
use crate::ids::{LeaderEpoch, LinkId, TopicPartition};
use crate::metadata::links::*;
use crate::metadata::record::*;
use crate::metadata::snapshot::Restored;
use access::{Acl, Effect, Host, Operation, Pattern, PatternType, Principal, ResourceType};
use uuid::Uuid;

const LINK: LinkId = LinkId(Uuid::from_u128(0x11c));

fn link() -> Link {
    let list = |patterns: &[&str]| Patterns(patterns.iter().map(|pattern| (*pattern).to_owned()).collect());
    let terms = Terms {
        revision: 300,
        topics: list(&["orders.*", "stock"]),
        excluded_topics: list(&["orders.tmp"]),
        groups: list(&["billing"]),
        transactional_ids: list(&["*"]),
        users: list(&["ann"]),
        max_lag_ms: Some(30_000),
        throttle: Some(1 << 40),
        redirects: true,
        is_paused: false,
    };
    Link {
        id: LINK,
        name: "dr".to_owned(),
        peer: "east".to_owned(),
        peer_cluster: "ASNFZ4mrze8BI0VniavN7w".to_owned(),
        peer_kind: PeerKind::Kafka,
        terms,
        state: LinkState::Draining,
        turn: 3,
        step: 70_000,
        is_mirrored: false,
        holds_back: true,
        access: LinkAccess::default(),
        is_unchecked: false,
        awaited: AwaitedCoordinators::default(),
    }
}

fn guarded_link() -> Link {
    let acl = |user: &str| Acl {
        pattern: Pattern { resource: ResourceType::Topic, kind: PatternType::Prefixed, name: "o".to_owned() },
        principal: Principal::user(user),
        host: Host::Any,
        operation: Operation::Read,
        effect: Effect::Allow,
    };
    let accepted = WiderRights { is_open: false, allows_without_acl: true, acls: vec![acl("ann")] };
    let suspended = WiderRights { is_open: true, allows_without_acl: false, acls: vec![acl("eve")] };
    let access = LinkAccess { is_guarded: true, accepted, suspended, awaits_acls: false };
    let awaited = AwaitedCoordinators { groups: vec![false, true], transactions: vec![true] };
    Link { access, awaited, is_unchecked: true, ..link() }
}

fn linked() -> TopicLinked {
    TopicLinked { topic: topic(), link: Some(LINK) }
}

pub(super) fn mirrored_restore() -> RestoreMirrored {
    RestoreMirrored {
        topic: topic(),
        restored_below: vec![LeaderEpoch(2), LeaderEpoch(300)],
        renamed_below: vec![LeaderEpoch(5)],
    }
}

pub(super) fn shown() -> Fact {
    let partitions = vec![ShownPartition { partition: 300, epoch: LeaderEpoch(1 << 20) }];
    Fact::EpochsShown(EpochsShown { topic: topic(), partitions })
}

pub(super) fn chosen() -> ConfigChosen {
    ConfigChosen { topic: topic(), key: "retention.ms".to_owned() }
}

pub(super) fn known_prefix() -> KnownPrefix {
    KnownPrefix { cluster: "east".to_owned(), prefix: 2_000 }
}

pub(super) fn facts() -> [Fact; 8] {
    let raised = RaisedEpoch { partition: 300, own_from: LeaderEpoch(1 << 20) };
    let rewound = |partition, number, to| RewoundPartition { partition, rewind: Rewind { number, to } };
    let partitions = vec![rewound(300, 1, RewindTo::End(1 << 40)), rewound(0, 200, RewindTo::Empty(7))];
    [
        Fact::LinkSet(link()),
        Fact::LinkSet(guarded_link()),
        Fact::LinkRemoved(LinkRemoved { link: LINK }),
        Fact::TopicLinked(linked()),
        Fact::EpochsRaised(EpochsRaised { topic: topic(), partitions: vec![raised] }),
        Fact::PartitionsRewound(PartitionsRewound { topic: topic(), partitions }),
        Fact::PartitionsWaiting(PartitionsWaiting { topic: topic(), partitions: vec![2, 300], is_waiting: true }),
        Fact::ProducerPrefixChosen(ProducerPrefixChosen { prefix: 2_000 }),
    ]
}

pub(super) fn restored() -> [Restored; 7] {
    let rewind = Some(Rewind { number: 2, to: RewindTo::End(1 << 40) });
    let log = ForeignLog { own_from: LeaderEpoch(1 << 20), rewind, is_waiting: true, ..ForeignLog::default() };
    let at = TopicPartition { topic: topic(), partition: 300 };
    [
        Restored::LinkRestored(link()),
        Restored::LinkRestored(guarded_link()),
        Restored::LinkedTopicRestored(linked()),
        Restored::ForeignLogRestored(ForeignLogRestored { at, log }),
        Restored::ForeignLogRestored(ForeignLogRestored {
            at,
            log: ForeignLog { restored_below: LeaderEpoch(300), ..log },
        }),
        Restored::ForeignLogRestored(ForeignLogRestored {
            at,
            log: ForeignLog {
                restored_below: LeaderEpoch(300),
                shown: LeaderEpoch(7),
                reported_rewind: 2,
                renamed_below: LeaderEpoch(5),
                ..log
            },
        }),
        Restored::PrefixRestored(ProducerPrefixChosen { prefix: 2_000 }),
    ]
}

#[test]
fn every_state_of_a_link_keeps_its_byte() {
    let names = ["mirroring", "resyncing", "taking-over", "stopping", "owning", "draining", "closed", "fenced"];
    for state in LinkState::ALL {
        let bytes = Fact::LinkSet(Link { state, step: 1, ..link() }).to_envelope().bytes;
        // Turn, step and two flags follow it.
        assert_eq!(names[usize::from(bytes[bytes.len() - 5])], state.name());
    }
}
