//! Cluster links between real processes, through the command line and Seawall's client.

mod changes;
mod copying;
mod failover;
mod following;
mod mixed_clients;
mod rebuilding;
mod setup;
mod switchover;

use crate::program;
use integration_tests::kit::{CREATE, Pair};
use std::ops::Range;

/// Two regions with one broker each, and a link with these further options. `shop.orders` has two partitions with the numbers below 100,
/// which west has copied.
fn linked(options: &str) -> Pair {
    let pair = Pair::start(program(), 1);
    pair.east.run("topic create shop.orders --partitions 2");
    for partition in 0..2 {
        let lines = lines(partition * 50..partition * 50 + 50);
        pair.east.produce_lines("shop.orders", &lines, &["--partition", &partition.to_string()]);
    }
    pair.west.run(format!("{CREATE} {options}").trim_end());
    pair.west.await_caught_up(1);
    assert_eq!(pair.await_equal("shop.orders"), 100);
    pair
}

fn lines(numbers: Range<u64>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

fn numbers(range: Range<u64>) -> Vec<u64> {
    range.collect()
}
