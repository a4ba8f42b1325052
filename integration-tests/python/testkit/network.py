"""Machines in network namespaces, and a router between them that delays and drops packets.

Data centre N is 198.18.N.0/24. This process is the machine of the applications, in a site of its own with the number 0."""

import itertools
import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .checks import Failure, run, wait_for

SITES = range(4)
ONE_WAY_DELAY_MS = 5
APPLICATIONS = "198.18.0.2"
GATEWAY = "198.18.255.1"


def namespace() -> int:
    """Makes a network namespace, and returns the id of a process that keeps it alive."""
    pid = subprocess.Popen(["unshare", "--net", "sleep", "infinity"]).pid
    wait_for("a new namespace", 5, lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n", 0.005)
    return pid


def inside(pid: int) -> list[str]:
    return ["nsenter", "--net", "--target", str(pid)]


class Network:
    def __init__(self, wan: str) -> None:
        self.router = namespace()
        self.machines: dict[str, int] = {}
        run(*inside(self.router), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        self.filter("-N", "cuts")
        self.filter("-A", "FORWARD", "-j", "cuts")
        for site in SITES:
            self.filter("-A", "FORWARD", "-s", f"198.18.{site}.0/24", "!", "-d", f"198.18.{site}.0/24", "-j", "NFQUEUE")
        self.wan = subprocess.Popen([*inside(self.router), wan, "wan", "0"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.wan.stdin and self.wan.stdout
        if self.wan.stdout.readline() != "ready\n":
            raise Failure(f"{wan} does not start")
        for source, destination in itertools.permutations(SITES, 2):
            print("set", source, destination, 0, ONE_WAY_DELAY_MS, 0, 0, file=self.wan.stdin, flush=True)
            self.wan.stdout.readline()
        self.connect(APPLICATIONS, os.getpid())

    def filter(self, *words: str) -> None:
        run(*inside(self.router), "iptables-legacy", "--wait", *words)

    def connect(self, address: str, pid: int) -> None:
        device = f"to{len(self.machines)}"
        self.machines[address] = pid
        outer = [f"link add {device} type veth peer name eth0 netns {pid}", f"addr add {GATEWAY} peer {address} dev {device}"]
        run(*inside(self.router), "ip", "-batch", "-", stdin="\n".join([*outer, f"link set {device} up"]))
        inner = ["link set lo up", f"addr add {address} peer {GATEWAY} dev eth0", "link set eth0 up", f"route add default via {GATEWAY}"]
        run(*inside(pid), "ip", "-batch", "-", stdin="\n".join(inner))

    def on(self, address: str) -> list[str]:
        """The beginning of a command that runs on the machine with this address, which is made if it is new."""
        if address not in self.machines:
            self.connect(address, namespace())
        return inside(self.machines[address])

    def cut(self, these: Iterable[str], those: Iterable[str], both_ways: bool = True) -> None:
        """Drops packets from these addresses or networks to those, without telling the sender."""
        one, other = ",".join(these), ",".join(those)
        self.filter("-A", "cuts", "-s", one, "-d", other, "-j", "DROP")
        if both_ways:
            self.filter("-A", "cuts", "-s", other, "-d", one, "-j", "DROP")

    def heal(self) -> None:
        self.filter("-F", "cuts")
