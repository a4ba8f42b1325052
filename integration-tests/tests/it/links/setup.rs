//! Links between secured clusters: what goes wrong when they are set up, and what happens to passwords.

use crate::program;
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::secure;
use integration_tests::kit::{CREATE, Pair, TestCluster, eventually};
use std::io::Write;
use std::path::{Path, PathBuf};

const BROKER: NodeName = NodeName { role: Role::Broker, id: 1 };
const PASSWORDS: [&str; 3] = ["first-secret-of-the-link", "second-secret-of-the-link", "secret-of-the-shop"];

/// Gives the broker another peer, with the CA and the login that it has for its first.
fn add_peer(region: &TestCluster, name: &str, address: &str) {
    let file = region.config_file(BROKER);
    let text = std::fs::read_to_string(&file).expect("the test's own file");
    let copied = text.lines().filter(|line| line.starts_with("\"peer.east.") && !line.contains("bootstrap"));
    let copied: String = copied.map(|line| line.replacen("east", name, 1) + "\n").collect();
    let mut file = std::fs::File::options().append(true).open(file).expect("the test's own file");
    file.write_all(format!("\"peer.{name}.bootstrap\" = [\"{address}\"]\n{copied}").as_bytes())
        .expect("it can be written");
}

/// Writes a password to a file outside the clusters' folders.
fn password_file(region: &TestCluster, password: &str) -> String {
    let file = region.folder().join("password");
    std::fs::write(&file, password).expect("the test's own folder");
    file.display().to_string()
}

fn set_password(region: &TestCluster, user: &str, password: &str) {
    region.run(&format!("user set {user} --new-password-file {}", password_file(region, password)));
}

/// The file with the password that a region logs in with at its peer.
fn link_password_file(region: &TestCluster) -> PathBuf {
    secure::login(region.cluster.root()).password_file.with_file_name("link.password")
}

fn allow_link(region: &TestCluster) {
    region.run("acl allow link cluster-action --cluster");
    region.run("acl allow link read,describe --topic shop. --prefixed");
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Each mistake in turn. Leaves both clusters without a link, and with what one needs.
fn make_every_mistake(Pair { east, west, .. }: &Pair) {
    let create = |peer: &str| CREATE.replace("east", peer);
    west.refuses(&create("north"), &["north", "peer"]);
    set_password(east, "link", "another-password");
    west.refuses(CREATE, &["peer east", "wrong user or password"]);
    set_password(east, "link", PASSWORDS[0]);
    eventually("the missing permission is named", || match west.try_run(CREATE) {
        Err(said) if said.contains("User:link may not") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    set_password(west, "link", PASSWORDS[0]);
    allow_link(east);
    allow_link(west);

    // The port after a controller's own two belongs to this test, and nothing listens there.
    let unused = west.node(NodeName::controller(1)).metrics_port + 1;
    add_peer(west, "gone", &format!("127.0.0.1:{unused}"));
    add_peer(west, "west", &west.bootstrap());
    for (peer, cause) in [("gone", "cannot be reached"), ("west", "this cluster itself")] {
        eventually(&format!("the cause is named: {cause}"), || match west.try_run(&create(peer)) {
            Err(said) if said.contains(cause) && said.contains(&format!("peer {peer}")) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    west.run("topic create shop.orders");
    west.refuses(CREATE, &["topic shop.orders", "of that name"]);
    west.run("topic delete shop.orders --yes");
    for region in [east, west] {
        assert_eq!(region.json("link list")["links"], serde_json::json!([]), "nothing has changed");
    }
}

#[test]
fn neither_a_mirror_nor_another_name_opens_a_closed_topic() {
    let pair = Pair::secure(program());
    let Pair { east, west, .. } = &pair;
    for region in pair.both() {
        std::fs::write(link_password_file(region), PASSWORDS[0]).expect("the test's own file");
        set_password(region, "link", PASSWORDS[0]);
        set_password(region, "guest", PASSWORDS[2]);
        allow_link(region);
        region.run("acl remove app");
        region.run("config set allow.everyone.if.no.acl.found=true");
    }
    // Only the ACLs of the link's login, which are not copied, close the topic.
    west.run("acl remove link read,describe --topic shop. --prefixed");
    east.run("topic create shop.orders");
    east.produce("shop.orders", 0..10);
    west.run_soon(CREATE);
    assert_eq!(pair.await_equal("shop.orders"), 10);
    for region in pair.both() {
        let login = format!("--user guest --password-file {}", password_file(region, PASSWORDS[2]));
        let read = region.try_run(&format!("{login} consume shop.orders --from earliest --until-end"));
        assert!(read.as_ref().is_err_and(|said| said.contains("you may not see it")), "{read:?}");
    }

    let login = format!("--user guest --password-file {}", password_file(west, PASSWORDS[2]));
    let as_guest = format!("{login} consume shop.orders --from earliest --until-end");
    west.run("acl allow guest read --topic sh --prefixed");
    assert!(west.try_run(&as_guest).is_err(), "it never counts");
    west.await_finding("link-access-suspended");
    east.produce("shop.orders", 10..20);
    assert_eq!(pair.await_equal("shop.orders"), 20, "copying goes on");
    let read = west.try_run(&as_guest);
    assert!(read.as_ref().is_err_and(|said| said.contains("you may not see it")), "{read:?}");
    west.run("link alter dr --allow-wider-access");
    assert_eq!(west.run_soon(&as_guest).lines().count(), 20);
    west.await_report("link describe dr", "the acceptance is stored", |link| {
        link["accepted_access"].to_string().contains("User:guest")
    });

    east.run("topic delete shop.orders --yes");
    let restored = east.try_run("topic restore shop.orders --as rescued");
    assert!(restored.as_ref().is_err_and(|said| said.contains("any user may read rescued")), "{restored:?}");
    east.run("acl allow admin all --topic rescued");
    east.run("topic restore shop.orders --as rescued");
}

#[test]
fn each_mistake_in_the_setup_is_named_users_follow_and_no_password_is_stored() {
    let pair = Pair::secure(program());
    let Pair { east, west, .. } = &pair;
    for region in pair.both() {
        std::fs::write(link_password_file(region), PASSWORDS[0]).expect("the test's own file");
    }
    east.run("topic create shop.orders");
    east.produce("shop.orders", 0..10);
    make_every_mistake(&pair);

    set_password(east, "shop", PASSWORDS[2]);
    east.run("acl allow shop read --topic shop. --prefixed");
    west.run(&format!("{CREATE} --users shop"));
    assert_eq!(pair.await_equal("shop.orders"), 10);
    let as_shop = format!(
        "--user shop --password-file {} consume shop.orders --from earliest --until-end",
        password_file(west, PASSWORDS[2])
    );
    assert_eq!(west.run_soon(&as_shop).lines().count(), 10);
    east.run("acl remove shop read --topic shop. --prefixed");
    eventually("the right is gone at the mirror too", || west.try_run(&as_shop).map_or(Ok(()), Err));

    set_password(east, "link", PASSWORDS[1]);
    west.await_finding("link-refused");
    east.produce("shop.orders", 10..20);
    std::fs::write(link_password_file(west), PASSWORDS[1]).expect("the test's own file");
    assert_eq!(pair.await_equal("shop.orders"), 20);
    west.await_sound("mirroring");

    east.run("acl remove link read,describe --topic shop. --prefixed");
    west.await_report("cluster health", "the topic is not copied", |health| {
        health["findings"].to_string().contains("shop.orders")
    });
    assert_eq!(west.records("shop.orders").map(|records| records.len()), Ok(20), "the copy stays");
    allow_link(east);
    east.produce("shop.orders", 20..30);
    assert_eq!(pair.await_equal("shop.orders"), 30);
    west.await_sound("mirroring");

    let own = pair.both().map(link_password_file);
    let stored = files_in(pair.root()).into_iter().filter(|file| !own.contains(file)).collect::<Vec<_>>();
    assert!(
        stored.iter().any(|file| file.ends_with("process.log"))
            && stored.iter().any(|file| file.to_string_lossy().contains("/raft/"))
    );
    for file in stored {
        // A file may have been removed meanwhile.
        let bytes = std::fs::read(&file).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains("secret-of-the-"), "{} has a password", file.display());
    }
}
