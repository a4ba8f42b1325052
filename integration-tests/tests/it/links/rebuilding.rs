//! A region that is lost for good, rebuilt from its backup, and linked again.

use super::{lines, linked};
use crate::backup::Store;
use crate::standalone::{ok, run};
use integration_tests::kit::linked::{CREATE, Pair};
use integration_tests::kit::wait::eventually;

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
    let prints = |line: &str, expected: &str| {
        eventually(&format!("`{line}` prints {expected}"), || {
            let output = run(&rebuilt.address, line, "");
            if String::from_utf8_lossy(&output.stdout).contains(expected) { Ok(()) } else { Err(format!("{output:?}")) }
        });
    };
    ok(&rebuilt.address, "produce shop.orders --partition 0", &lines(900..910));
    ok(&rebuilt.address, "topic delete shop.orders --yes", "");
    prints(&CREATE.replace("east", "west"), "link dr created");
    prints("cluster health", "has diverged from the source at offset 50");
    prints("link resync dr --yes", "10 records");
    prints("consume shop.orders --partition 0 --from earliest --until-end", &(lines(0..50) + &lines(100..130)));
    prints("cluster health", "has set acknowledged records aside");
}
