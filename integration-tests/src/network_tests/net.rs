//! Three data centres made of network namespaces: a bridge in each, a namespace for every process, and a router between
//! them. The program in [`super::wan`] decides which packets the router forwards.
//!
//! The addresses are from 198.18.0.0/15, the range for benchmarks. Packets between two nodes are dropped by the
//! receiver, as in a real network; the kernel would report a drop by the sender at once.

use super::Failure;
use super::nodes::{address_of, namespace_of};
use crate::kit::{eventually, sh};
use deploy::dev::layout::NodeName;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

/// Number of data centres.
pub const DCS: u32 = 3;

/// Namespace of the clients.
pub const CLIENTS: &str = "cl";

/// Namespace of the router.
pub const ROUTER: &str = "wan";

/// Names of namespaces begin with it. Whatever has it is deleted once its runner has ended.
const PREFIX: &str = "seawallnet-";

/// The network of one run.
#[derive(Debug)]
pub struct Net {
    id: u32,
    owned: bool,
}

/// The address of a node.
pub fn address(dc: u32, slot: u32) -> String {
    format!("198.18.{dc}.{slot}")
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

impl Net {
    /// The network of the runner with this process number.
    pub fn of(id: u32) -> Self {
        Self { id, owned: false }
    }

    /// Makes the network with a node for each of `slots` in every data centre.
    ///
    /// # Errors
    /// The kernel or a tool refuses. What was made is removed.
    pub fn build(slots: &[(&str, u32)]) -> Result<Self, Failure> {
        sweep();
        let net = Self { id: std::process::id(), owned: true };
        net.namespace(ROUTER)?;
        net.inside(ROUTER, "sysctl -q -w net.ipv4.ip_forward=1").or_else(|_| net.forward())?;
        net.namespace(CLIENTS)?;
        net.link(ROUTER, CLIENTS, CLIENTS, "eth0")?;
        net.address(ROUTER, CLIENTS, "198.19.0.254/24")?;
        net.address(CLIENTS, "eth0", "198.19.0.2/24")?;
        net.ip(&format!("-n {} route add default via 198.19.0.254", net.name(CLIENTS)))?;
        for dc in 1..=DCS {
            net.data_centre(dc, slots)?;
        }
        // Kernels without nft's `queue` have this target.
        let forwarded = "-A FORWARD -s 198.18.0.0/16 -d 198.18.0.0/16 -j NFQUEUE --queue-num 0";
        net.inside(ROUTER, &format!("iptables-legacy {forwarded}"))?;
        Ok(net)
    }

    fn data_centre(&self, dc: u32, slots: &[(&str, u32)]) -> Result<(), Failure> {
        let namespace = format!("dc{dc}");
        self.namespace(&namespace)?;
        self.ip(&format!("-n {} link add br0 type bridge", self.name(&namespace)))?;
        self.ip(&format!("-n {} link set br0 up", self.name(&namespace)))?;
        self.link(&namespace, "rt", ROUTER, &namespace)?;
        self.bridged(&namespace, "rt")?;
        self.address(ROUTER, &namespace, &format!("198.18.{dc}.254/24"))?;
        for (letter, slot) in slots {
            let node = format!("{letter}{dc}");
            self.namespace(&node)?;
            self.link(&namespace, &node, &node, "eth0")?;
            self.bridged(&namespace, &node)?;
            self.address(&node, "eth0", &format!("{}/24", address(dc, *slot)))?;
            self.ip(&format!("-n {} route add default via 198.18.{dc}.254", self.name(&node)))?;
            self.inside(&node, "nft add table ip seawall")?;
            self.inside(&node, "nft add set ip seawall cut { type ipv4_addr ; }")?;
            self.inside(&node, "nft add chain ip seawall i { type filter hook input priority 0 ; }")?;
            self.inside(&node, "nft add rule ip seawall i ip saddr @cut counter drop")?;
        }
        Ok(())
    }

    /// The full name of a namespace.
    pub fn name(&self, which: &str) -> String {
        format!("{PREFIX}{}-{which}", self.id)
    }

    /// The process number in every name.
    pub fn id(&self) -> u32 {
        self.id
    }

    fn namespace(&self, which: &str) -> Result<(), Failure> {
        self.ip(&format!("netns add {}", self.name(which)))?;
        self.ip(&format!("-n {} link set lo up", self.name(which)))
    }

    fn link(&self, one: &str, end: &str, other: &str, other_end: &str) -> Result<(), Failure> {
        let (one, other) = (self.name(one), self.name(other));
        self.ip(&format!("link add name {end} netns {one} type veth peer name {other_end} netns {other}"))?;
        self.ip(&format!("-n {one} link set {end} up"))?;
        self.ip(&format!("-n {other} link set {other_end} up"))
    }

    fn bridged(&self, namespace: &str, end: &str) -> Result<(), Failure> {
        self.ip(&format!("-n {} link set {end} master br0", self.name(namespace)))
    }

    fn address(&self, which: &str, end: &str, address: &str) -> Result<(), Failure> {
        self.ip(&format!("-n {} addr add {address} dev {end}", self.name(which)))
    }

    fn forward(&self) -> Result<String, Failure> {
        let name = self.name(ROUTER);
        let line = "echo 1 > /proc/sys/net/ipv4/ip_forward";
        sh("ip", &["netns", "exec", &name, "sh", "-c", line])
    }

    fn ip(&self, line: &str) -> Result<(), Failure> {
        sh("ip", &words(line)).map(|_| ())
    }

    /// Runs a program in a namespace.
    ///
    /// # Errors
    /// Like [`sh`].
    pub fn inside(&self, which: &str, line: &str) -> Result<String, Failure> {
        let name = self.name(which);
        let mut arguments = vec!["netns", "exec", &name];
        arguments.extend(words(line));
        sh("ip", &arguments)
    }

    /// A command that runs in a namespace.
    pub fn command(&self, which: &str, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name(which), program]);
        command
    }

    /// Drops everything between two nodes.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn separate(&self, one: NodeName, other: NodeName) -> Result<(), Failure> {
        for (node, from) in [(one, other), (other, one)] {
            self.inside(&namespace_of(node), &format!("nft add element ip seawall cut {{ {} }}", address_of(from)))?;
        }
        Ok(())
    }

    /// Stops dropping packets at this node.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn drop_nothing(&self, node: NodeName) -> Result<(), Failure> {
        self.inside(&namespace_of(node), "nft flush set ip seawall cut").map(|_| ())
    }

    /// How many packets this node has dropped.
    ///
    /// # Errors
    /// The kernel refuses or prints no counter.
    pub fn dropped(&self, node: NodeName) -> Result<u64, Failure> {
        let text = self.inside(&namespace_of(node), "nft list chain ip seawall i")?;
        let mut words = text.split_whitespace().skip_while(|word| *word != "packets");
        let count = words.nth(1).and_then(|word| word.parse().ok());
        count.ok_or_else(|| format!("no counter in {text}"))
    }

    fn destroy(&self) {
        let prefix = self.name("");
        remove(&names().into_iter().filter(|name| name.starts_with(&prefix)).collect::<Vec<_>>());
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        if self.owned {
            self.destroy();
        }
    }
}

/// The namespaces of all runners.
fn names() -> Vec<String> {
    let listed = sh("ip", &["netns", "list"]).unwrap_or_default();
    let first = listed.lines().filter_map(|line| line.split_whitespace().next());
    first.filter(|name| name.starts_with(PREFIX)).map(str::to_owned).collect()
}

/// Removes namespaces and kills the processes in them.
///
/// It deletes the names first, so that nobody can enter. After that a namespace has only a number, which the kernel
/// does not reuse while its file is open.
fn remove(names: &[String]) {
    let held: Vec<_> = names.iter().filter_map(|name| File::open(Path::new("/run/netns").join(name)).ok()).collect();
    let numbers: Vec<_> = held.iter().filter_map(|file| file.metadata().ok()).map(|file| file.ino()).collect();
    for name in names {
        if let Err(why) = sh("ip", &["netns", "delete", name]) {
            eprintln!("{why}");
        }
    }
    eventually("all processes in the namespaces have ended", || {
        let inside = processes_in(&numbers);
        for pid in &inside {
            // The process may have ended.
            let _ = sh("kill", &["-9", pid]);
        }
        if inside.is_empty() { Ok(()) } else { Err(format!("{inside:?} still run")) }
    });
}

/// The processes in these namespaces. Zombies are in none.
fn processes_in(numbers: &[u64]) -> Vec<String> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let within = |path: &Path| {
        let number = std::fs::metadata(path.join("ns/net")).map(|file| file.ino());
        number.is_ok_and(|number| numbers.contains(&number))
    };
    let inside = processes.filter(|process| within(&process.path()));
    inside.map(|process| process.file_name().to_string_lossy().into_owned()).collect()
}

/// Removes the namespaces of runners that no longer run.
pub fn sweep() {
    let left = |name: &String| {
        let runner = name.split('-').nth(1).and_then(|word| word.parse::<u32>().ok());
        runner.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists())
    };
    remove(&names().into_iter().filter(left).collect::<Vec<_>>());
}
