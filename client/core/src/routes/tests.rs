//! Each topic follows its own link, and nothing else.

use super::*;
use crate::routing::tests::answer;
use protocol::rpc::pb::data::v1::{RoutingLink, RoutingTopic};

const EAST: u128 = 1;
const WEST: u128 = 2;
const THIRD: u128 = 3;

/// A cluster's answer. Its brokers have the same ids as all others, and its id as their host.
#[derive(Clone)]
struct Said(RoutingResponse);

fn id(number: u128) -> Bytes {
    Uuid::from_u128(number).as_bytes().to_vec().into()
}

fn from(cluster: u128) -> Said {
    let mut said = RoutingResponse { cluster_id: id(cluster), topics: Vec::new(), ..answer(50 / cluster as u64, &[]) };
    said.brokers.iter_mut().flat_map(|broker| &mut broker.client).for_each(|at| at.host = cluster.to_string());
    Said(said)
}

impl Said {
    fn owns(self, link: &'static str, turn: u64, peer: u128) -> Self {
        self.link(link, turn, false, peer)
    }

    fn mirrors(self, link: &'static str, turn: u64, peer: u128) -> Self {
        self.link(link, turn, true, peer)
    }

    fn link(mut self, id: &'static str, turn: u64, is_mirror: bool, peer: u128) -> Self {
        self.0.links.push(RoutingLink {
            id: id.into(),
            turn,
            is_mirror,
            peer_cluster: Uuid::from_u128(peer).to_string(),
            has_transactional_id: false,
            has_group: false,
        });
        self
    }

    /// A topic in the link that was named last, if any.
    fn topic(mut self, name: &str, number: u128) -> Self {
        let RoutingLink { id: link_id, turn: link_turn, is_mirror, .. } =
            self.0.links.last().cloned().unwrap_or_default();
        let plain = answer(1, &[(2, 1)]).topics.remove(0);
        self.0.topics.push(RoutingTopic {
            name: name.into(),
            topic_id: id(number),
            link_id,
            link_turn,
            is_mirror,
            ..plain
        });
        self
    }

    /// The link that was named last has the client's transactional id.
    fn with_transactional_id(mut self) -> Self {
        self.0.links.last_mut().expect("a link").has_transactional_id = true;
        self
    }

    /// The link that was named last has the client's group.
    fn with_group(mut self) -> Self {
        self.0.links.last_mut().expect("a link").has_group = true;
        self
    }

    fn lacks(mut self, name: &str) -> Self {
        self.0.topics.push(RoutingTopic { name: name.into(), error: Some(Default::default()), ..Default::default() });
        self
    }

    /// As release 0.3 says it.
    fn without_links(mut self) -> Self {
        self.0.links.clear();
        self.0.topics.iter_mut().for_each(|topic| topic.link_id.clear());
        self
    }
}

fn hear(routes: &mut Routes, said: Said) {
    routes.apply(said.0).expect("well formed");
}

fn knowing<const N: usize>(answers: [Said; N]) -> Routes {
    let mut routes = Routes::new();
    answers.into_iter().for_each(|said| hear(&mut routes, said));
    routes
}

fn used_in(routes: &Routes, topic: &str) -> u128 {
    routes.leader(topic, 0).expect("a leader").address.host.parse().expect("a cluster")
}

/// East has `local`, and west has taken over `t`. West also has a `local` of its own.
fn split() -> Routes {
    knowing([
        from(EAST).topic("local", 8).owns("dr", 1, WEST).topic("t", 7),
        from(WEST).topic("local", 9).owns("dr", 2, EAST).topic("t", 7),
    ])
}

#[test]
fn a_topic_that_is_in_no_link_stays_even_while_it_is_deleted() {
    let mut routes = split();
    assert_eq!((used_in(&routes, "local"), used_in(&routes, "t"), routes.main()), (EAST, WEST, 0));
    hear(&mut routes, from(EAST).lacks("local"));
    routes.move_coordinator(1);
    hear(&mut routes, from(WEST).topic("local", 9));
    routes.look_elsewhere("local");
    assert_eq!(routes.topic("local"), None);
}

#[test]
fn a_topic_moves_to_the_owner_of_a_later_turn_and_never_back_to_the_old_one() {
    for release in [std::convert::identity::<Said>, Said::without_links] {
        let east = release(from(EAST).owns("dr", 1, WEST).topic("t", 7));
        let west = |turn, is_mirror| release(from(WEST).link("dr", turn, is_mirror, EAST).topic("t", 7));
        let mut routes = knowing([east.clone()]);
        for refused in [from(WEST).topic("t", 7), west(1, true), west(2, true), west(1, false)] {
            assert!(!routes.is_takeover(&refused.0));
        }
        hear(&mut routes, west(2, false));
        hear(&mut routes, east);
        assert!(!routes.follow("t", 0, 2, Some(Endpoint { host: EAST.to_string(), port: 9002 }), 10), "a late hint");
        assert_eq!((used_in(&routes, "t"), routes.main(), routes.is_in_use(0)), (WEST, 1, false));
    }
}

#[test]
fn topics_of_links_with_different_owners_come_to_rest() {
    let east = from(EAST).owns("out", 1, WEST).topic("a", 7).mirrors("in", 1, WEST).topic("b", 8);
    let west = from(WEST).mirrors("out", 1, EAST).topic("a", 7).owns("in", 1, EAST).topic("b", 8);
    let mut routes = knowing([east.clone()]);
    for said in [&west, &east, &west, &east] {
        hear(&mut routes, said.clone());
        assert_eq!((used_in(&routes, "a"), used_in(&routes, "b"), routes.main()), (EAST, WEST, 0));
    }
}

#[test]
fn a_topic_that_is_linked_with_a_third_cluster_follows_only_that_link() {
    let mut routes = knowing([
        from(EAST).owns("dr", 1, WEST).topic("t", 7).topic("lost", 6).owns("far", 1, THIRD).topic("u", 8),
        from(WEST).owns("dr", 2, EAST).topic("t", 7).lacks("lost").owns("other", 9, THIRD).topic("u", 8),
    ]);
    assert_eq!((used_in(&routes, "u"), routes.topic("lost")), (EAST, None));
    hear(&mut routes, from(THIRD).lacks("t").owns("far", 2, EAST).topic("u", 8));
    assert_eq!((used_in(&routes, "t"), used_in(&routes, "u")), (WEST, THIRD));
}

#[test]
fn a_former_owner_gets_neither_a_new_topic_nor_one_whose_link_was_deleted() {
    let mut routes = split();
    let former = from(EAST).owns("dr", 1, WEST).topic("t", 7).topic("new", 5);
    hear(&mut routes, former.clone());
    routes.look_elsewhere("new");
    assert_eq!(routes.topic("new"), None);
    hear(&mut routes, from(WEST).owns("dr", 2, EAST).topic("new", 5));
    hear(&mut routes, from(WEST).topic("t", 7).topic("new", 5));
    hear(&mut routes, former);
    assert_eq!((used_in(&routes, "t"), used_in(&routes, "new")), (WEST, WEST));
}

#[test]
fn a_client_that_knows_no_topic_follows_neither_a_former_owner_nor_the_owner_of_another_clusters_link() {
    let mut routes = knowing([from(EAST).owns("dr", 3, WEST)]);
    let admits = |turn, link, with| routes.is_takeover(&from(WEST).owns(link, turn, with).topic("t", 7).0);
    assert!(!admits(2, "dr", EAST), "a former owner that is cut off");
    assert!(!admits(9, "other", THIRD), "only the topic's name is the same");
    assert!(admits(2, "new", EAST) && !admits(1, "new", EAST), "a link that was created after the last answer");
    assert!(admits(4, "dr", EAST) && !routes.is_takeover(&from(WEST).owns("dr", 4, EAST).0));
    assert!(routes.asks_main_first());
    hear(&mut routes, from(WEST).owns("dr", 4, EAST).topic("t", 7).without_links());
    assert_eq!((used_in(&routes, "t"), routes.main(), routes.asks_main_first()), (WEST, 1, false));
}

#[test]
fn a_client_of_a_mirror_follows_a_takeover_but_no_owner_whose_turn_is_over() {
    for (known, claimed, is_takeover, main) in [(1, 1, false, 1), (3, 2, false, 0), (3, 3, true, 1)] {
        let mut routes = knowing([from(WEST).mirrors("dr", known, EAST)]);
        let owner = from(EAST).owns("dr", claimed, WEST).topic("t", 7);
        assert_eq!(routes.is_takeover(&owner.0), is_takeover);
        hear(&mut routes, owner);
        routes.move_coordinator(1);
        assert_eq!(routes.main(), main);
    }
}

#[test]
fn a_new_name_is_found_in_a_cluster_that_the_client_has_left() {
    let mut routes = split();
    routes.move_coordinator(1);
    hear(&mut routes, from(EAST).topic("late", 4).mirrors("dr", 2, WEST).topic("deleted", 3));
    assert_eq!(routes.topic("late"), None, "the main cluster goes first");
    routes.look_elsewhere("late");
    routes.look_elsewhere("deleted");
    assert_eq!((used_in(&routes, "late"), routes.topic("deleted")), (EAST, None));
}

#[test]
fn a_client_that_has_moved_on_still_means_the_local_topic_of_its_first_cluster() {
    // The second is a topic that was excluded from the link.
    for id_in_east in [4, 5] {
        let mut routes = split();
        routes.move_coordinator(1);
        hear(&mut routes, from(WEST).topic("late", 5).owns("dr", 2, EAST));
        routes.settle_at_home("late");
        assert_eq!((routes.topic("late"), routes.may_be_at_home("late")), (None, true), "east is silent");
        hear(&mut routes, from(EAST).topic("late", id_in_east).mirrors("dr", 2, WEST));
        assert_eq!(used_in(&routes, "late"), EAST);
    }
}

#[test]
fn a_client_that_has_moved_on_uses_a_local_topic_that_its_home_lacks_unless_an_option_names_the_home() {
    for has_home in [false, true] {
        let mut routes = Routes { has_home, ..split() };
        routes.move_coordinator(1);
        hear(&mut routes, from(WEST).topic("late", 5).owns("dr", 2, EAST));
        hear(&mut routes, from(EAST).lacks("late").mirrors("dr", 2, WEST));
        routes.settle_unless_at_home("late");
        assert_eq!(routes.topic("late").is_none(), has_home);
    }
}

#[test]
fn a_client_that_has_followed_a_deleted_link_takes_neither_copy_of_a_new_name() {
    let mut routes = split();
    routes.move_coordinator(1);
    hear(&mut routes, from(WEST).topic("late", 5));
    hear(&mut routes, from(EAST).topic("late", 5));
    routes.settle_at_home("late");
    assert!(matches!(routes.check_home("late"), Err(Error::AmbiguousTopic { .. })));
    assert_eq!(routes.topic("late"), None);
}

#[test]
fn a_transaction_needs_its_topics_at_its_coordinator_and_a_group_at_least_their_copies() {
    let outside = |checked| match checked {
        Err(Error::SpansClusters { topics, .. }) => topics,
        _ => Vec::new(),
    };
    let mut routes = split();
    routes.group_topics = ["t", "local"].map(str::to_owned).into();
    assert_eq!(outside(routes.check_transaction("id", ["t", "local"])), ["t"]);
    assert!(routes.check_group("g").is_ok());
    routes.move_coordinator(1);
    assert_eq!(outside(routes.check_transaction("id", ["t", "local"])), ["local"]);
    assert_eq!(outside(routes.check_group("g")), ["local"]);
}

/// A member of `g` that reads `t` and `local`.
fn member<const N: usize>(answers: [Said; N]) -> Routes {
    let mut routes = Routes::new();
    assert!(!routes.set_group("g"), "no cluster has been asked yet");
    routes.group_topics = ["t", "local"].map(str::to_owned).into();
    answers.into_iter().for_each(|said| hear(&mut routes, said));
    routes
}

fn west_after_failover() -> Said {
    from(WEST).owns("dr", 2, EAST).topic("t", 7)
}

#[test]
fn a_linked_group_follows_a_failover_without_its_local_topic_until_it_returns() {
    let (east, west) = (east_with_local().with_group(), west_after_failover().with_group());
    for (east, west) in
        [(east.clone(), west.clone()), (east.clone().without_links(), west.clone()), (east, west.without_links())]
    {
        let mut routes = member([east.clone()]);
        assert!(routes.left_behind().is_empty());
        // East has not heard of the failover.
        for said in [west, east] {
            hear(&mut routes, said);
            assert_eq!((routes.main(), routes.may_group_be_at_former_owner()), (1, false));
            assert!(matches!(routes.check_group("g"), Err(Error::SpansClusters { topics, .. }) if topics == ["local"]));
        }
        hear(&mut routes, from(EAST).topic("local", 4).owns("dr", 3, WEST).topic("t", 7).with_group());
        assert_eq!((routes.main(), routes.left_behind().len()), (0, 0));
    }
}

#[test]
fn a_linked_group_needs_no_redirect_from_a_former_owner_that_has_heard() {
    let mirror = from(EAST).topic("local", 4).mirrors("dr", 2, WEST).topic("t", 7).with_group();
    assert_eq!(member([east_with_local().with_group(), mirror, west_after_failover().with_group()]).main(), 1);
}

#[test]
fn a_namesake_is_no_copy_even_if_it_has_kept_the_id_of_an_excluded_topic() {
    for number in [4, 9] {
        let west = from(WEST).topic("local", number).owns("dr", 2, EAST).topic("t", 7).with_group();
        let routes = member([east_with_local().with_group(), west]);
        assert_eq!(Vec::from_iter(routes.left_behind()), ["local"]);
    }
}

#[test]
fn a_member_that_was_led_away_means_the_local_topic_of_its_addresses_even_if_it_has_never_had_it() {
    let mut routes = member([]);
    hear(&mut routes, from(EAST).owns("dr", 1, WEST).topic("t", 7).with_group());
    hear(&mut routes, west_after_failover().with_group());
    hear(&mut routes, from(WEST).topic("local", 9).owns("dr", 2, EAST).topic("t", 7).with_group());
    assert_eq!((routes.main(), routes.topic("local")), (1, None));
    hear(&mut routes, from(EAST).topic("local", 4).mirrors("dr", 2, WEST).topic("t", 7).with_group());
    assert_eq!(Vec::from_iter(routes.left_behind()), ["local"]);
}

#[test]
fn a_group_goes_on_at_a_former_owner_unless_the_lost_link_is_known_to_have_it() {
    for answers in [
        [east_with_local(), west_after_failover()],
        [east_with_local().with_group(), west_after_failover()],
        [east_with_local().owns("other", 1, THIRD).with_group(), west_after_failover()],
    ] {
        let routes = member(answers);
        assert_eq!((used_in(&routes, "t"), routes.main()), (WEST, 0));
        assert!(!routes.may_group_be_at_former_owner() && routes.check_group("g").is_ok());
    }
}

#[test]
fn under_release_0_3_a_group_avoids_its_former_owner_until_that_has_heard_of_the_switch() {
    let mut routes = member([east_with_local().without_links(), west_after_failover().without_links()]);
    assert!(routes.holds_back_group(&broker_of(EAST)) && routes.holds_back_group(&broker_of(99)));
    assert!(!routes.holds_back_group(&broker_of(WEST)), "east may be lost for good");
    hear(&mut routes, from(EAST).topic("local", 4).mirrors("dr", 2, WEST).topic("t", 7).without_links());
    assert_eq!((routes.main(), routes.may_group_be_at_former_owner()), (0, false));
}

#[test]
fn a_group_in_no_link_that_a_topic_holds_back_is_not_sought_at_the_peer() {
    let west = broker_of(WEST);
    assert!(!member([east_with_local()]).may_coordinate(&west));
    assert!(!member([east_with_local(), west_after_failover()]).may_coordinate(&west));
    let in_two_links = from(EAST).owns("other", 1, THIRD).topic("local", 4).owns("dr", 1, WEST).topic("t", 7);
    assert!(!member([in_two_links, west_after_failover()]).may_coordinate(&west));
    assert!(member([east_with_local().with_group()]).may_coordinate(&west));
}

#[test]
fn what_was_said_of_one_group_does_not_count_for_the_next() {
    let mut routes = member([east_with_local(), west_after_failover()]);
    assert!(!routes.set_group("g") && !routes.may_group_be_at_former_owner());
    assert!(routes.set_group("linked") && routes.may_group_be_at_former_owner(), "until a cluster has answered");
    hear(&mut routes, west_after_failover().with_group());
    assert_eq!((routes.main(), routes.may_group_be_at_former_owner()), (1, false));
}

#[test]
fn a_transactional_id_follows_its_link_although_a_topic_stays_behind() {
    let mut routes = split();
    for (said, main) in [
        (from(THIRD).owns("other", 9, WEST), 0),
        (from(WEST).owns("dr", 2, EAST), 1),
        (from(EAST).owns("dr", 1, WEST), 1),
        (from(EAST).mirrors("dr", 3, WEST), 1),
        (from(EAST).owns("dr", 3, WEST), 0),
    ] {
        hear(&mut routes, said.with_transactional_id());
        assert_eq!((routes.main(), used_in(&routes, "local")), (main, EAST));
    }
}

#[test]
fn the_clusters_of_a_client_are_bounded() {
    for (mut routes, most) in [(Routes::stationary(), 1), (Routes::new(), CLUSTERS_MAX)] {
        assert_eq!((1..100).filter(|cluster| routes.apply(from(*cluster).0).is_ok()).count(), most);
    }
}

#[test]
fn a_former_owner_gets_no_topic_that_is_first_used_after_the_link_was_deleted() {
    let (owner, former) = (from(EAST).topic("new", 5), from(WEST).owns("dr", 2, EAST).topic("new", 5));
    for answers in [[&owner, &former], [&former, &owner]] {
        let mut routes = split();
        hear(&mut routes, from(EAST).owns("dr", 3, WEST).topic("t", 7));
        hear(&mut routes, from(EAST).topic("t", 7));
        answers.into_iter().for_each(|said| hear(&mut routes, said.clone()));
        assert_eq!(used_in(&routes, "new"), EAST);
    }
}

#[test]
fn a_deleted_local_topic_does_not_hold_the_coordinator_back() {
    let routes = knowing([
        from(EAST).topic("local", 8).owns("dr", 1, WEST).topic("t", 7),
        from(EAST).lacks("local").owns("dr", 1, WEST).topic("t", 7),
        from(WEST).lacks("local").owns("dr", 2, EAST).topic("t", 7),
    ]);
    assert!(routes.check_transaction("id", ["t"]).is_ok());
}

#[test]
fn the_copy_that_a_deleted_link_has_left_behind_does_not_stand_in_for_a_deleted_topic() {
    let mut routes = split();
    routes.move_coordinator(1);
    hear(&mut routes, from(WEST).lacks("deleted"));
    hear(&mut routes, from(EAST).topic("deleted", 3));
    routes.look_elsewhere("deleted");
    assert_eq!(routes.topic("deleted"), None);
}

#[test]
fn nor_does_that_copy_while_a_link_is_left_in_either_cluster() {
    let second_link = (from(WEST).owns("second", 1, EAST), from(EAST).topic("deleted", 3).mirrors("second", 1, WEST));
    let deleted_by_force = (from(WEST).owns("dr", 2, EAST), from(EAST).topic("deleted", 3));
    for (west, east) in [second_link, deleted_by_force] {
        let mut routes = split();
        routes.move_coordinator(1);
        hear(&mut routes, west.lacks("deleted"));
        hear(&mut routes, east);
        routes.look_elsewhere("deleted");
        assert_eq!(routes.topic("deleted"), None);
    }
}

#[test]
fn a_new_name_is_not_that_of_a_local_topic_where_only_a_link_has_led_the_client() {
    let mut routes = split();
    hear(&mut routes, from(WEST).topic("abandoned", 3).owns("dr", 2, EAST));
    routes.look_elsewhere("abandoned");
    assert_eq!(routes.topic("abandoned"), None);
}

#[test]
fn the_memory_of_deleted_links_is_bounded_and_never_costs_an_existing_one() {
    let mut routes = split();
    routes.turns.extend((0..2 * DELETED_LINKS_MAX).map(|number| (id(number as u128), 1)));
    hear(&mut routes, from(EAST).owns("dr", 1, WEST));
    assert_eq!((routes.turns.len(), routes.turns[&Bytes::from("dr")]), (DELETED_LINKS_MAX + 1, 2));
}

fn east_with_local() -> Said {
    from(EAST).topic("local", 4).owns("dr", 1, WEST).topic("t", 7)
}

/// A client with these bootstrap hosts, which has had this first answer.
fn started_at(hosts: [u128; 2], first: Said) -> Routes {
    let mut routes = Routes { home: Home::among(&hosts.map(broker_of)), ..Routes::new() };
    hear(&mut routes, first);
    routes
}

/// Gives the client the answers of some bootstrap hosts, while the others are silent. Returns where it then uses `local`.
fn local_after(routes: &mut Routes, answers: Vec<(u128, Said)>) -> Result<u128, Error> {
    for (host, said) in answers {
        routes.home.hear(Some(&broker_of(host)), &said.0);
    }
    routes.home.note_silence();
    routes.settle_at_home("local");
    routes.look_elsewhere("local");
    let checked = routes.check_home("local");
    assert_eq!(checked.is_ok(), routes.topic("local").is_some());
    checked.map(|()| used_in(routes, "local"))
}

#[test]
fn a_dead_alias_does_not_stop_a_linked_cluster() {
    for first in [east_with_local(), east_with_local().without_links()] {
        let mut routes = started_at([98, 99], first.clone());
        assert_eq!((used_in(&routes, "t"), routes.topic("local")), (EAST, None));
        assert_eq!(local_after(&mut routes, vec![(98, first)]).expect("one cluster has answered"), EAST);
    }
}

#[test]
fn a_silent_address_that_turns_out_to_be_the_peers_stops_only_new_names() {
    let mut routes = started_at([EAST, WEST], east_with_local());
    assert_eq!(local_after(&mut routes, Vec::new()).expect("one cluster has answered"), EAST);
    hear(&mut routes, from(WEST).mirrors("dr", 1, EAST));
    hear(&mut routes, from(EAST).topic("late", 6).owns("dr", 1, WEST));
    assert!(matches!(routes.check_home("late"), Err(Error::AmbiguousTopic { .. })));
    assert_eq!(local_after(&mut routes, Vec::new()).expect("it is in use"), EAST);
}

#[test]
fn addresses_of_two_clusters_give_no_home_whichever_answers_first_and_even_without_a_link() {
    let (east, west) = (from(EAST).topic("local", 4), from(WEST).topic("local", 5));
    for hosts in [[EAST, WEST], [98, 99]] {
        for (first, second) in [(&east, &west), (&west, &east)] {
            let mut routes = started_at(hosts, first.clone());
            let outcome = local_after(&mut routes, vec![(hosts[0], east.clone()), (hosts[1], west.clone())]);
            assert!(matches!(outcome, Err(Error::AmbiguousTopic { .. })));
            hear(&mut routes, second.clone());
            assert!(local_after(&mut routes, Vec::new()).is_err(), "silence changes nothing");
        }
    }
}

#[test]
fn a_dead_address_does_not_stop_a_cluster_without_links_nor_does_a_later_link() {
    let mut routes = started_at([EAST, 99], from(EAST).topic("local", 4));
    assert_eq!(local_after(&mut routes, Vec::new()).expect("it stands alone"), EAST);
    hear(&mut routes, from(EAST).topic("late", 6).owns("dr", 1, WEST));
    assert_eq!(used_in(&routes, "late"), EAST);
}

#[test]
fn addresses_that_one_cluster_advertises_need_not_be_asked() {
    let bootstrap = [broker_of(EAST), Endpoint { port: 9001, ..broker_of(EAST) }];
    let mut routes = Routes { home: Home::among(&bootstrap), ..Routes::new() };
    hear(&mut routes, east_with_local());
    assert_eq!((used_in(&routes, "local"), routes.home.is_certain()), (EAST, true));
}

fn broker_of(cluster: u128) -> Endpoint {
    Endpoint { host: cluster.to_string(), port: 9002 }
}

/// A client whose home is east, which has not answered.
fn at_home_in_east() -> Routes {
    let mut routes = Routes::new();
    routes.set_home(Uuid::from_u128(EAST));
    routes
}

#[test]
fn a_client_whose_home_is_silent_follows_a_link_but_takes_no_namesake() {
    for turn in [1, 2] {
        let mut routes = at_home_in_east();
        assert!(!routes.is_takeover(&from(WEST).topic("local", 9).mirrors("dr", turn, EAST).topic("t", 7).0));
        assert!(!routes.is_takeover(&from(WEST).owns("other", turn, THIRD).topic("t", 7).0));
        let west = from(WEST).topic("local", 9).owns("dr", turn, EAST).topic("t", 7);
        assert!(routes.is_takeover(&west.0));
        // The second answer finds west as the main cluster, and the third comes after the link was deleted.
        for said in [west.clone(), west, from(WEST).topic("local", 9).topic("t", 7)] {
            hear(&mut routes, said);
            routes.settle_at_home("local");
            routes.look_elsewhere("local");
            assert_eq!((used_in(&routes, "t"), routes.main()), (WEST, 1));
            assert_eq!((routes.topic("local"), routes.place("local")), (None, FIRST));
        }
        hear(&mut routes, from(EAST).topic("local", 8));
        assert_eq!(used_in(&routes, "local"), EAST);
    }
}

#[test]
fn a_group_that_has_left_its_home_is_refused_the_namesake_of_a_topic_there() {
    let mut routes = at_home_in_east();
    routes.group_topics = ["t", "local"].map(str::to_owned).into();
    hear(&mut routes, from(WEST).topic("local", 9).owns("dr", 2, EAST).topic("t", 7));
    assert!(matches!(routes.check_group("g"), Err(Error::SpansClusters { topics, .. }) if topics == ["local"]));
}

#[test]
fn a_transactional_id_leaves_a_silent_home_only_along_its_link() {
    let (mut routes, west) = (at_home_in_east(), from(WEST).owns("dr", 2, EAST));
    assert!(!routes.is_takeover(&west.0) && !routes.may_coordinate(&broker_of(WEST)));
    let west = west.with_transactional_id();
    assert!(routes.is_takeover(&west.0));
    hear(&mut routes, west);
    assert!(routes.may_coordinate(&broker_of(WEST)) && !routes.may_coordinate(&broker_of(EAST)));
}

#[test]
fn a_linked_group_is_sought_only_at_the_peer_of_its_own_link() {
    let hub = from(WEST).mirrors("dr", 1, EAST).topic("t", 7).mirrors("other", 1, THIRD).topic("local", 8).with_group();
    let routes = member([hub]);
    for (said, is_owner) in [(from(EAST).owns("dr", 1, WEST), false), (from(THIRD).owns("other", 1, WEST), true)] {
        assert_eq!(routes.may_be_unnamed_owner(&said.0), is_owner);
        assert_eq!(routes.may_have_coordinator(knowing([said]).cluster(FIRST)), is_owner);
    }
}

#[test]
fn a_group_with_only_topics_in_no_link_is_not_sought_in_another_cluster() {
    for (topic, may_leave) in [("local", false), ("t", true)] {
        let mut routes = knowing([east_with_local()]);
        routes.group_topics = [topic.to_owned()].into();
        assert!(routes.may_coordinate(&broker_of(EAST)));
        assert_eq!(routes.may_coordinate(&broker_of(WEST)), may_leave, "{topic}");
    }
}

#[test]
fn a_coordinator_is_sought_neither_at_a_former_owner_nor_across_a_deleted_link() {
    let admits = |routes: &Routes, said: Said| routes.may_have_coordinator(knowing([said]).cluster(FIRST));
    let mut routes = knowing([from(WEST).owns("dr", 2, EAST)]);
    assert!(routes.must_vet(&broker_of(EAST)) && !routes.must_vet(&broker_of(WEST)));
    assert!(!admits(&routes, from(EAST).owns("dr", 1, WEST)), "it is cut off");
    assert!(admits(&routes, from(EAST).owns("dr", 3, WEST)), "it has taken the link back");
    assert!(admits(&routes, from(EAST).owns("dr", 3, WEST).without_links()));
    hear(&mut routes, from(WEST));
    assert!(!admits(&routes, from(EAST)) && !admits(&routes, from(EAST).owns("dr", 1, WEST)));
    assert!(admits(&routes, from(WEST)), "an alias");
    assert!(!knowing([from(WEST)]).must_vet(&broker_of(EAST)), "a client that has heard of no link");
}

#[test]
fn a_mirror_that_names_no_owner_is_left_only_for_the_peer_of_the_link_in_use() {
    let owners = |routes: &Routes| [EAST, WEST, THIRD].map(|cluster| routes.may_be_unnamed_owner(&from(cluster).0));
    let hub = from(WEST).mirrors("dr", 1, EAST).topic("t", 7).mirrors("other", 1, THIRD);
    let mut routes = knowing([hub.clone()]);
    assert_eq!(owners(&routes), [true, false, true]);
    routes.group_topics = ["t".to_owned()].into();
    assert_eq!(owners(&routes), [true, false, false]);
    assert_eq!(owners(&knowing([hub.clone().with_transactional_id()])), [false, false, true]);
    assert_eq!(owners(&knowing([hub.without_links()])), [true, false, true]);
    assert_eq!(owners(&knowing([from(WEST).mirrors("dr", 1, EAST).owns("other", 1, THIRD)])), [true, false, false]);
}
