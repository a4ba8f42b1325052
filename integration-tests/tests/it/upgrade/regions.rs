//! The two regions that 4c47c90 has left, with their link and their backup: a rolling upgrade of both, a failover, and restores.

use super::{assert_copy_of_stored, await_output, released_program, unpack, upgrade_order, wait_until_in_sync};
use crate::backup::Store;
use crate::program;
use deploy::dev::cluster::Cluster;
use integration_tests::kit::linked::Region;
use integration_tests::kit::slots::Slot;
use integration_tests::kit::wait::{PATIENCE, eventually};
use std::path::Path;

/// The folder in which they ran.
const STORED_IN: &str = "/var/tmp/released-regions";

/// Starts a region with the released program. Nodes that are started later use the new one.
fn start(root: &Path, released: &Path) -> Region {
    let [old, new] = [released, Path::new(program())].map(|it| Cluster::new(root, it).expect("the path is absolute"));
    let region = Region::of(&new);
    let names = region.names();
    old.start(&names).and_then(|()| old.wait_ready(&names, PATIENCE, |_| ())).expect("it opens its own data");
    region
}

#[test]
fn a_link_and_a_backup_of_the_third_release_go_on_through_a_rolling_upgrade() {
    let (_slot, folder) = (Slot::alone(), tempfile::tempdir().expect("a temporary folder can be made"));
    let (packed, root) = (folder.path().join("packed"), folder.path().join("regions"));
    let Some(released) = released_program("4c47c90", folder.path()) else { return };
    if !unpack("regions-4c47c90.tar.zst", &packed) {
        return;
    }
    super::extract(&packed, &root);
    let [east, west] = ["east", "west"].map(|name| {
        super::correct_paths(&root.join(name), STORED_IN, &root);
        start(&root.join(name), &released)
    });
    east.run_soon("topic create live --partitions 3");
    let mut written = 0;
    let mut write_and_await_copy = || {
        east.produce("live", written..written + 10);
        written += 10;
        eventually("west has copied it", || {
            let (ours, theirs) = (east.records("live")?, west.records("live")?);
            if ours == theirs { Ok(()) } else { Err(format!("{} of {} records", theirs.len(), ours.len())) }
        });
    };

    // In turns, so that a new mirror meets an old owner, and an old mirror a new owner.
    for (of_east, of_west) in upgrade_order(&east).into_iter().zip(upgrade_order(&west)) {
        for (region, name) in [(&east, of_east), (&west, of_west)] {
            region.stop(name);
            region.start_nodes(&[name]);
            wait_until_in_sync(region);
        }
        write_and_await_copy();
    }
    for region in [&west, &east] {
        region.run_soon("cluster upgrade --yes");
        write_and_await_copy();
    }
    east.run_soon("backup pin upgraded");

    east.kill_all();
    west.run_soon("link failover dr --dry-run");
    west.run("link failover dr --yes");
    assert_copy_of_stored(&west.bootstrap(), true);
    west.produce("live", written..written + 1);
    assert_eq!(west.consume_all("live"), Vec::from_iter(0..=written));
    west.kill_all();

    for pin in ["released", "upgraded"] {
        let place = tempfile::tempdir().expect("a temporary folder can be made");
        let node = Store::at(&root.join("store"), &root.join("backup.key"), place.path()).restore_all(pin);
        assert_copy_of_stored(&node.address, true);
        if pin == "upgraded" {
            await_output(&node.address, "consume live --from earliest --until-end", |read| {
                read.lines().count() as u64 == written
            });
        }
    }
}
