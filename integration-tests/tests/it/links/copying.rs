//! Copying while brokers die on both sides, and what a client may see of it.

use super::{lines, linked, numbers};
use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{CREATE, Pair, TestCluster, eventually, runtime};
use integration_tests::wire::ask;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::links::v1::DescribeLinksRequest;
use serde_json::Value;
use std::net::SocketAddr;
use transport::channel::{Dialer, Traffic, links_client};
use transport::tls::ExpectedPeer;

fn broker(id: &Value) -> NodeName {
    NodeName::broker(id.as_u64().and_then(|id| u32::try_from(id).ok()).expect("the id of a broker"))
}

/// Waits until partition 0 of a topic has a leader and this many replicas in sync, and returns it.
fn await_in_sync(region: &TestCluster, topic: &str, replicas: usize) -> Value {
    let first = |described: &Value| described["topics"][0]["partitions"][0].clone();
    first(&region.await_report(&format!("topic describe {topic}"), &format!("{replicas} are in sync"), |described| {
        first(described)["leader"].is_u64()
            && first(described)["isr"].as_array().is_some_and(|isr| isr.len() == replicas)
    }))
}

#[test]
fn a_mirror_stays_exact_when_leaders_die_and_keeps_what_an_unclean_election_removes() {
    let pair = Pair::start(program(), 3);
    let Pair { east, west, .. } = &pair;
    east.run("topic create shop.orders --partitions 3");
    east.run("topic create shop.frail --partitions 1 --replicas 2 --config min.insync.replicas=1");
    east.produce("shop.orders", 0..1_000);
    east.produce("shop.frail", 0..10);
    west.run(CREATE);
    west.await_caught_up(2);

    let leaders = pair.both().map(|region| (region, broker(&await_in_sync(region, "shop.orders", 3)["leader"])));
    std::thread::scope(|scope| {
        let write = |first: u64| east.produce_lines("shop.orders", &lines(first..first + 1_000), &["-z", "zstd"]);
        scope.spawn(move || (1..10).for_each(|round| write(round * 1_000)));
        leaders.iter().for_each(|(region, leader)| region.kill(*leader));
    });
    assert_eq!(pair.await_equal("shop.orders"), 10_000);
    assert_eq!(west.consume_all("shop.orders"), numbers(0..10_000));
    leaders.iter().for_each(|(region, leader)| region.start_nodes(&[*leader]));
    for region in pair.both() {
        await_in_sync(region, "shop.orders", 3);
    }
    east.await_sound("owning");
    west.await_sound("mirroring");

    let frail = await_in_sync(east, "shop.frail", 2);
    let leader = broker(&frail["leader"]);
    let follower = frail["replicas"].as_array().into_iter().flatten().map(broker).find(|replica| *replica != leader);
    let follower = follower.expect("it has two replicas");
    east.stop(follower);
    east.produce("shop.frail", 777_000..777_005);
    assert_eq!(pair.await_equal("shop.frail"), 15);
    east.kill(leader);
    east.start_nodes(&[follower]);
    // Until the dead leader is fenced, the command finds nothing to do.
    east.await_report("topic describe shop.frail", "it has no leader", |described| {
        !described["topics"][0]["partitions"][0]["leader"].is_u64()
    });
    east.run_soon("partition elect shop.frail/0 --unclean --now --yes");
    east.produce("shop.frail", 10..20);

    assert!(west.await_finding("link-diverged").to_string().contains("shop.frail"));
    assert_eq!(
        west.consume_all("shop.frail"),
        [numbers(0..10), numbers(777_000..777_005)].concat(),
        "it may be the only copy"
    );
    east.produce("shop.orders", 10_000..10_010);
    assert_eq!(pair.await_equal("shop.orders"), 10_010, "the other partitions go on");
    assert_eq!(west.json("link resync dr --yes")["rewound_records"], 5);
    assert_eq!(pair.await_equal("shop.frail"), 20);
    west.await_sound("mirroring");
}

#[test]
fn a_client_does_not_get_the_offsets_of_a_cut() {
    let pair = linked("");
    let at: SocketAddr = pair.west.bootstrap().parse().expect("the region has one broker");
    let at = Endpoint { host: at.ip().to_string(), port: at.port() };
    let describe = async || {
        let channel = Dialer::plain().lazy(&at, ExpectedPeer::Host, Traffic::Control)?;
        let request = DescribeLinksRequest { with_cut_offsets: true, ..Default::default() };
        ask(links_client(channel).describe_links(request)).await
    };
    let shown = eventually("the mirror answers", || runtime().block_on(describe()).map_err(|error| error.to_string()));
    assert!(shown.links[0].topic_status[0].is_complete && shown.links[0].cut_offsets.is_none(), "{shown:?}");
}
