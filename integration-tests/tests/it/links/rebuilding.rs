//! A region that is lost for good, rebuilt from its backup, and linked again; and one that is set back to snapshots.

use super::{lines, linked};
use crate::backup::Store;
use deploy::dev::process::Signal;
use integration_tests::kit::{CREATE, Pair};
use std::path::Path;
use std::process::Command;

#[test]
fn what_a_rebuilt_region_has_written_is_reported_and_set_aside() {
    let (pair, folder) = (linked(""), tempfile::tempdir().expect("a temporary folder can be made"));
    let Pair { east, west, .. } = &pair;
    let store = Store::start_backup(east, folder.path());
    east.run("backup pin last");
    east.kill_all();
    west.run("link failover dr --yes");
    for numbers in [100..110, 110..130] {
        west.produce_lines("shop.orders", &lines(numbers), &["--partition", "0"]);
    }
    west.run("link delete dr --force --yes");

    let rebuilt = store.restore_with("last", &[("SEAWALL_PEER_WEST_BOOTSTRAP", &west.bootstrap())]);
    rebuilt.produce_lines("shop.orders", &lines(900..910), &["--partition", "0"]);
    rebuilt.run("topic delete shop.orders --yes");
    rebuilt.await_text(&CREATE.replace("east", "west --allow-same-producer-ids"), "link dr created");
    rebuilt.await_text("cluster health", "has diverged from the source at offset 50");
    rebuilt.await_text("link resync dr --yes", "10 records");
    rebuilt.await_text(
        "consume shop.orders --partition 0 --from earliest --until-end",
        &(lines(0..50) + &lines(100..130)),
    );
    rebuilt.await_text("cluster health", "has set acknowledged records aside");
}

#[test]
fn a_mirror_notices_snapshots_of_its_owner_that_have_all_metadata() {
    let (pair, snapshots) = (linked(""), tempfile::tempdir().expect("a temporary folder can be made"));
    let Pair { east, west, .. } = &pair;
    east.run("topic create shop.stock --partitions 1 --config cleanup.policy=compact");
    east.produce_lines("shop.stock", "apples:3\n", &["--key-delimiter", ":"]);
    west.await_caught_up(2);
    let copy = |from: &Path, to: &Path| {
        assert!(Command::new("cp").arg("-aT").args([from, to]).status().expect("it is installed").success());
    };
    let nodes = east.names();
    nodes.iter().for_each(|node| east.signal(*node, Signal::STOP));
    nodes.iter().for_each(|node| copy(&east.data_dir(*node), &snapshots.path().join(node.to_string())));
    nodes.iter().for_each(|node| east.signal(*node, Signal::CONT));
    east.produce("shop.orders", 100..110);
    east.await_link("the mirror has confirmed them", |link| link["lag_records"] == 0);

    east.kill_all();
    for node in nodes {
        east.delete_data(node);
        copy(&snapshots.path().join(node.to_string()), &east.data_dir(node));
    }
    east.start_all();
    west.await_finding("link-diverged");
    west.run_soon("link resync dr --yes");
    west.await_text("cluster health", "shop.stock is copied anew");
    west.await_caught_up(2);
}
