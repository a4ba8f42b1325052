//! The two regions that 4c47c90 has left, with their link and their backup: a rolling upgrade of both, a failover, and restores.

use super::{assert_copy_of_stored, await_output, released_program, unpack, upgrade_order};
use crate::backup::Store;
use crate::program;
use integration_tests::kit::Pair;

/// The folder in which they ran.
const STORED_IN: &str = "/var/tmp/released-regions";

#[test]
fn a_link_and_a_backup_of_the_third_release_go_on_through_a_rolling_upgrade() {
    let folder = tempfile::tempdir().expect("a temporary folder can be made");
    let packed = folder.path().join("packed");
    let Some(released) = released_program("4c47c90", folder.path()) else { return };
    if !unpack("regions-4c47c90.tar.zst", &packed) {
        return;
    }
    let pair = Pair::stored(program(), |root| {
        super::extract(&packed, root);
        ["east", "west"].iter().for_each(|name| super::correct_paths(&root.join(name), STORED_IN, root));
    });
    let ([east, west], root) = (pair.both(), pair.root());
    east.start_all_with(&released);
    west.start_all_with(&released);
    east.run_soon("topic create live --partitions 3");
    let mut written = 0;
    let mut write_and_await_copy = || {
        east.produce("live", written..written + 10);
        written += 10;
        pair.await_equal("live");
    };

    // In turns, so that a new mirror meets an old owner, and an old mirror a new owner.
    for (of_east, of_west) in upgrade_order(east).into_iter().zip(upgrade_order(west)) {
        for (region, name) in [(east, of_east), (west, of_west)] {
            region.stop(name);
            region.start_nodes(&[name]);
            region.await_in_sync(3);
        }
        write_and_await_copy();
    }
    for region in [west, east] {
        region.run_soon("cluster upgrade --yes");
        write_and_await_copy();
    }
    east.run_soon("backup pin upgraded");

    east.kill_all();
    west.run_soon("link failover dr --dry-run");
    west.run("link failover dr --yes");
    assert_copy_of_stored(west, true);
    west.produce("live", written..written + 1);
    assert_eq!(west.consume_all("live"), Vec::from_iter(0..=written));
    west.kill_all();

    for pin in ["released", "upgraded"] {
        let place = tempfile::tempdir().expect("a temporary folder can be made");
        let node = Store::at(&root.join("store"), &root.join("backup.key"), place.path()).restore_all(pin);
        assert_copy_of_stored(&node, true);
        if pin == "upgraded" {
            await_output(&node, "consume live --from earliest --until-end", |read| {
                read.lines().count() as u64 == written
            });
        }
    }
}
