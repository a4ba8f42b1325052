//! A cluster whose nodes know each other by name goes on while DNS is silent.

use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, script, sh};
use std::net::UdpSocket;
use std::path::Path;

/// The test holds port 53 of this address, and never answers.
const NAME_SERVER: &str = "127.0.53.1";

fn write(path: impl AsRef<Path>, text: &str) {
    std::fs::write(path, text).expect("the test's own file");
}

/// A script that runs the program with the folder's `hosts` file, and with the silent name server for all other names.
fn program_with_own_resolver(folder: &Path) -> String {
    write(folder.join("resolv.conf"), &format!("nameserver {NAME_SERVER}\noptions timeout:30\n"));
    write(folder.join("nsswitch.conf"), "hosts: files dns\n");
    let mount = |file| format!("mount --bind {}/{file} /etc/{file}", folder.display());
    let mounts = ["hosts", "resolv.conf", "nsswitch.conf"].map(mount).join(" && ");
    let body = format!("exec unshare --mount sh -c '{mounts} && exec \"$@\"' sh '{}' \"$@\"", program());
    script(&folder.join("seawall"), &body)
}

/// Formats a node again, with a host name in every address that other nodes dial.
fn use_names(cluster: &TestCluster, name: NodeName) {
    let named = |line: &str| {
        let mut line = format!("{line}\n");
        for node in cluster.nodes() {
            let port = node.internal_port.unwrap_or(node.port);
            if !line.contains("listen") {
                line = line.replace(&format!("127.0.0.1:{port}"), &format!("{}.test:{port}", node.name));
            }
        }
        line
    };
    let config = std::fs::read_to_string(cluster.config_file(name)).expect("every node has one");
    write(cluster.config_file(name), &config.lines().map(named).collect::<String>());
    cluster.delete_data(name);
    cluster.format(name, &[]);
}

#[test]
fn a_controller_and_leaders_are_elected_while_dns_is_silent() {
    if sh("unshare", &["--mount", "true"]).is_err() {
        eprintln!("SKIPPED: a name server of the test's own needs root and mount namespaces");
        return;
    }
    let _name_server =
        UdpSocket::bind((NAME_SERVER, 53)).expect("no resolver listens on all addresses of this machine");
    let cluster = TestCluster::formatted(program(), &Options::default());
    let (names, hosts) = (cluster.names(), cluster.folder().join("hosts"));
    write(&hosts, &names.iter().map(|name| format!("127.0.0.1 {name}.test\n")).collect::<String>());
    names.iter().for_each(|name| use_names(&cluster, *name));
    cluster.start_all_with(Path::new(&program_with_own_resolver(cluster.folder())));
    cluster.run("topic create orders --partitions 6");
    for partition in 0..6 {
        cluster.produce_lines("orders", &format!("{partition}\n"), &["--partition", &partition.to_string()]);
    }
    let active = cluster.active_controller();

    write(&hosts, "");
    cluster.in_dc(&cluster.node(active).dc).into_iter().for_each(|name| cluster.kill(name));

    for partition in 0..6 {
        cluster.produce_lines("orders", &format!("{}\n", 6 + partition), &["--partition", &partition.to_string()]);
    }
    assert_eq!(cluster.consume_all("orders"), Vec::from_iter(0..12));
    assert_ne!(cluster.active_controller(), active);
}
